//! Runs Terraform or OpenTofu, Ansible and Python against a daemon.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::support::daemon::{Daemon, checkout, free_port};

const SOURCE: &str = "novacron.local/novacron/novacron";
const PROVIDER: &str = "terraform-provider-novacron";

pub fn data_file(name: &str) -> PathBuf {
    checkout().join("crates/novacron/tests/journeys/automation/data").join(name)
}

/// The output of a command that must succeed.
#[track_caller]
pub fn stdout_of(command: &mut Command) -> String {
    let output = command.stdin(Stdio::null()).output().unwrap();
    assert!(output.status.success(), "{command:?}\n{}", all_of(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn all_of(output: &Output) -> String {
    String::from_utf8_lossy(&[output.stdout.as_slice(), &output.stderr].concat()).into_owned()
}

/// A program of the environment that `setup/python-clients` builds.
pub fn python_tool(daemon: &Daemon, program: &str) -> Command {
    let missing = "set NOVACRON_PYTHON_CLIENTS to the output of setup/python-clients";
    let environment = PathBuf::from(std::env::var_os("NOVACRON_PYTHON_CLIENTS").expect(missing));
    let mut command = Command::new(environment.join("bin").join(program));
    command.env("ANSIBLE_COLLECTIONS_PATH", environment.join("collections"));
    command.env("ANSIBLE_HOME", daemon.data().join("ansible")).env("LC_ALL", "C.UTF-8");
    command.env("NOVACRON_DATA_DIR", daemon.data()).env("PYTHONDONTWRITEBYTECODE", "1");
    command
}

/// A directory with a configuration, in which the provider is installed from a local mirror.
pub struct Workspace {
    dir: TempDir,
    data: PathBuf,
}

impl Workspace {
    pub fn new(daemon: &Daemon, resources: &str) -> Self {
        let workspace = Self { dir: tempfile::tempdir().unwrap(), data: daemon.data().to_owned() };
        let mirror = workspace.path().join("mirror");
        let package = mirror.join(SOURCE).join("0.5.0/linux_amd64");
        fs::create_dir_all(&package).unwrap();
        let built = Path::new(env!("CARGO_BIN_EXE_novacron")).with_file_name(PROVIDER);
        fs::copy(built, package.join(PROVIDER)).unwrap();
        let mirror = format!("filesystem_mirror {{ path = \"{}\" }}", mirror.display());
        workspace.write("cli.tfrc", &format!("provider_installation {{\n{mirror}\n}}"));
        if !resources.contains("required_providers") {
            let required =
                format!("required_providers {{\nnovacron = {{ source = \"{SOURCE}\" }}\n}}");
            workspace.write("versions.tf", &format!("terraform {{\n{required}\n}}"));
        }
        workspace.write("main.tf", resources);
        workspace.run(&["init"]);
        workspace
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.path().join(file), text).unwrap();
    }

    /// Replaces text that the configuration must contain.
    pub fn edit(&self, old: &str, new: &str) {
        let text = fs::read_to_string(self.path().join("main.tf")).unwrap();
        assert!(text.contains(old), "{old}");
        self.write("main.tf", &text.replace(old, new));
    }

    /// `NOVACRON_TERRAFORM` chooses another program than `tofu`.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command =
            Command::new(std::env::var("NOVACRON_TERRAFORM").unwrap_or("tofu".into()));
        command.args(args).current_dir(self.path()).env("NOVACRON_DATA_DIR", &self.data);
        command.env("TF_CLI_CONFIG_FILE", self.path().join("cli.tfrc"));
        command.envs([
            ("CHECKPOINT_DISABLE", "1"),
            ("TF_INPUT", "0"),
            ("TF_CLI_ARGS", "-no-color"),
        ]);
        command
    }

    #[track_caller]
    pub fn run(&self, args: &[&str]) -> String {
        stdout_of(&mut self.command(args))
    }

    /// The output of a command that must fail, with its wrapped lines joined.
    #[track_caller]
    pub fn fails(&self, args: &[&str]) -> String {
        let output = self.command(args).output().unwrap();
        assert!(!output.status.success(), "{}", all_of(&output));
        unwrapped(&all_of(&output))
    }

    /// Applies the configuration, and requires that nothing is left to do.
    #[track_caller]
    pub fn converge(&self) -> String {
        let output = self.run(&["apply", "-auto-approve"]);
        self.run(&["plan", "-detailed-exitcode"]);
        unwrapped(&output)
    }

    /// The planned actions of each resource that changes, such as `update` or `delete create`.
    #[track_caller]
    pub fn changes(&self) -> BTreeMap<String, String> {
        self.run(&["plan", "-out=plan"]);
        let plan: Value = serde_json::from_str(&self.run(&["show", "-json", "plan"])).unwrap();
        let describe = |change: &Value| {
            let actions: Vec<String> =
                serde_json::from_value(change["change"]["actions"].clone()).unwrap();
            (change["address"].as_str().unwrap().to_owned(), actions.join(" "))
        };
        let changes = plan["resource_changes"].as_array().unwrap().iter().map(describe);
        changes.filter(|(_, actions)| actions != "no-op").collect()
    }

    /// The attributes of each resource and data source in the state.
    pub fn state(&self) -> BTreeMap<String, Value> {
        let state: Value = serde_json::from_str(&self.run(&["show", "-json"])).unwrap();
        let resources =
            state["values"]["root_module"]["resources"].as_array().into_iter().flatten();
        resources
            .map(|value| (value["address"].as_str().unwrap().to_owned(), value["values"].clone()))
            .collect()
    }
}

pub fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// A daemon with three simulated hosts.
pub fn simulated() -> Daemon {
    Daemon::start_with(&["--sim", "3"])
}

/// The same, for tests whose join tokens and sites open ports. Its settings are kept in `directory`.
pub fn simulated_with_own_ports(directory: &Path) -> Daemon {
    let settings = directory.join("novacron.toml");
    let listen = |section| format!("[{section}]\nlisten = \"127.0.0.1:{}\"\n", free_port());
    fs::write(&settings, ["cluster", "sites"].map(listen).concat()).unwrap();
    Daemon::start_with(&["--sim", "3", "--config", settings.to_str().unwrap()])
}
