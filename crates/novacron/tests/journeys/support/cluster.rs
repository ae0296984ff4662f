//! Test clusters whose nodes run in separate network namespaces, and HTTP helpers.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};

use novacron_lab::Lab;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::daemon::{Daemon, novacron, run_on_host};

/// Removed when it is dropped.
pub struct TestCluster {
    lab: Option<Lab>,
    pub dir: TempDir,
}

impl TestCluster {
    /// The voters `a`, `b` and `c`.
    pub fn three_voters() -> Self {
        Self::empty().formed()
    }

    /// Three voters that use these settings.
    pub fn with_settings(settings: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (file, program) = (dir.path().join("settings.toml"), dir.path().join("novacron"));
        std::fs::write(&file, settings).unwrap();
        let real = novacron().get_program().to_owned();
        let script = format!(
            "#!/bin/sh\n[ \"$1\" = server ] && set -- \"$@\" --config {}\nexec {} \"$@\"\n",
            file.display(),
            real.display()
        );
        std::fs::write(&program, script).unwrap();
        std::fs::set_permissions(&program, Permissions::from_mode(0o755)).unwrap();
        Self::of(dir, &program).formed()
    }

    /// A network without nodes.
    pub fn empty() -> Self {
        let program = novacron().get_program().to_owned();
        Self::of(tempfile::tempdir().unwrap(), program.as_ref())
    }

    /// A network without nodes, whose daemons will run this program.
    pub fn of(dir: TempDir, program: &Path) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("novacron-{}-lab{number}", std::process::id());
        let lab = Lab::create(&dir.path().join("lab"), &name, program, false).unwrap();
        Self { lab: Some(lab), dir }
    }

    fn formed(mut self) -> Self {
        self.lab().form(3).unwrap();
        self.wait_for_voters();
        self
    }

    /// Waits until three nodes vote.
    pub fn wait_for_voters(&self) {
        let a = self.node("a");
        a.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    }

    pub fn lab(&mut self) -> &mut Lab {
        self.lab.as_mut().unwrap()
    }

    /// A CLI handle for a node.
    pub fn node(&self, name: &str) -> Daemon {
        Daemon::attach(&self.lab.as_ref().unwrap().data(name))
    }

    /// Runs a command in the mount namespace of a node's daemon.
    pub fn mount(&self, node: &str, args: &[&str]) {
        let pid = self.lab.as_ref().unwrap().pid(node).unwrap().to_string();
        run_on_host("nsenter", &[&["--target", &pid, "--mount"], args].concat());
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        if let Some(lab) = self.lab.take() {
            lab.down().unwrap();
        }
    }
}

/// Sends a GET to a node's API and returns the status and body.
pub fn read(node: &Daemon, path: &str) -> (u16, Value) {
    let format = ["--write-out", "\n%{http_code}"];
    let output =
        curl(node, path).args(["--silent", "--max-time", "20"]).args(format).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (body, status) = text.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
}

/// A watch stream that is written to a file until it is dropped.
pub struct Watch {
    process: Child,
    file: std::path::PathBuf,
}

impl Watch {
    pub fn start(cluster: &TestCluster, node: &Daemon, path: &str) -> Self {
        Self::of(cluster.dir.path(), &mut curl(node, path))
    }

    /// Starts a prepared `curl` command, with its output file in `dir`.
    pub fn of(dir: &Path, curl: &mut Command) -> Self {
        let file = dir.join("watch");
        let output = std::fs::File::create(&file).unwrap();
        let process = curl
            .args(["--silent", "--no-buffer", "--header", "accept: text/event-stream"])
            .stdout(output)
            .spawn()
            .unwrap();
        Self { process, file }
    }

    /// Waits for the stream to end and returns its output.
    pub fn wait_for_exit(mut self) -> String {
        self.process.wait().unwrap();
        self.output()
    }

    pub fn output(&self) -> String {
        std::fs::read_to_string(&self.file).unwrap()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _killed = self.process.kill();
        let _status = self.process.wait();
    }
}

pub fn curl(node: &Daemon, path: &str) -> Command {
    let mut command = Command::new("curl");
    command.arg("--unix-socket").arg(node.data().join("api.sock"));
    command.arg(format!("http://localhost{path}")).stdin(Stdio::null());
    command
}
