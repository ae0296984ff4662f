//! The cluster of the soak test: three voters and a worker in network namespaces, and workers with
//! simulated hosts.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::Lab;
use serde_json::Value;

use super::host;
use crate::bench::daemon::binary;
use crate::bench::http::Client;
use crate::bench::workers::WorkerProcess;
use crate::guest::{self, Guest};

/// The nodes with real guests; the last is the worker.
pub const NODES: [&str; 4] = ["a", "b", "c", "w"];
/// The voter that is never killed, and that receives the commands.
pub const SPARED: &str = "a";
/// The namespace of the simulated workers and of the clients.
pub const OUTSIDE: &str = "outside";
pub const WEBHOOK_ADDRESS: &str = "10.89.0.5:9000";
const SIMULATED_WORKERS: usize = 8;
pub const TIMEOUT: Duration = Duration::from_mins(2);
const KINDS: &str = "vm volume snapshot image network port security-group lb template scaling-group \
                     backup alert-rule alert-route";
/// The parts of a data directory that hold something for each object.
const DIRECTORIES: &str = "run cidata vms nbd networks load-balancers pools/default/volumes \
                           pools/default/records ../shared/volumes ../shared/records";

pub struct Cluster {
    pub lab: Lab,
    lab_dir: PathBuf,
    /// Receives the notifications of alerts.
    pub webhook: TcpListener,
    _simulated: WorkerProcess,
}

impl Cluster {
    pub fn start(lab: &mut Lab, lab_dir: &Path) -> Result<Self> {
        lab.form(3)?;
        lab.add("w")?;
        let token = lab.run(SPARED, &["cluster", "token", "create", "--role", "worker"])?;
        lab.start_with("w", &["--join".to_owned(), token])?;
        let [shared, vault] = ["shared", "vault"].map(|name| lab.data(name).display().to_string());
        fs::create_dir(&shared)?;
        let micro = guest::path(Guest::Micro, false)?.display().to_string();
        lab.run(SPARED, &["pool", "create", "shared", "--shared", "--path", &shared])?;
        lab.run(SPARED, &["image", "import", &micro, "--name", "micro", "--pool", "shared"])?;
        lab.run(SPARED, &["repository", "create", "vault", "--path", &vault])?;

        lab.add(OUTSIDE)?;
        let webhook = lab.enter(OUTSIDE, || TcpListener::bind(WEBHOOK_ADDRESS))?;
        webhook.set_nonblocking(true)?;
        let mut novacron = lab.exec(OUTSIDE)?;
        novacron.arg(binary());
        let client = Client::connect(&lab.data(SPARED).join("api.sock"))?;
        let cluster = Self {
            _simulated: WorkerProcess::spawn(client, novacron, 0, SIMULATED_WORKERS)?,
            lab: Lab::open(lab_dir)?,
            lab_dir: lab_dir.to_owned(),
            webhook,
        };
        let simulated =
            (0..SIMULATED_WORKERS).map(|index| format!("w0-{index} --label host=simulated"));
        for node in simulated.chain(NODES.map(|node| format!("{node} --label host=real"))) {
            wait_until(|| cluster.run(&format!("node set {node} --cpu-overcommit 16")))?;
        }
        Ok(cluster)
    }

    /// Runs each line as a command.
    pub fn run(&self, lines: &str) -> Result<()> {
        lines.lines().try_for_each(|line| self.output(line).map(drop))
    }

    pub fn json(&self, line: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.output(&format!("{line} -o json"))?)?)
    }

    /// The names of the objects that a command lists.
    pub fn list(&self, line: &str) -> Result<Vec<String>> {
        let objects = self.json(line)?;
        let names =
            objects.as_array().context("no list")?.iter().map(|object| &object["meta"]["name"]);
        Ok(names.filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// Deletes the objects of a kind whose names start with `prefix`.
    pub fn delete(&self, kind: &str, prefix: &str) -> Result<()> {
        let mut names = self.list(&format!("{kind} list"))?;
        names.retain(|name| name.starts_with(prefix));
        if names.is_empty() {
            return Ok(());
        }
        let force = if kind == "vm" { "--force" } else { "" };
        self.run(&format!("{kind} delete {} --yes {force}", names.join(" ")))
    }

    pub fn wait_for_tasks(&self) -> Result<()> {
        wait_until(|| {
            let running = self.list("task list --running")?;
            ensure!(running.is_empty(), "tasks do not finish: {running:?}");
            Ok(())
        })
    }

    pub fn client(&self, node: &str) -> Result<Client> {
        Client::connect(&self.lab.data(node).join("api.sock"))
    }

    /// A line for each object, and for everything that the nodes hold on the host.
    pub fn inventory(&self) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for kind in KINDS.split_whitespace() {
            lines.extend(
                self.list(&format!("{kind} list"))?.iter().map(|name| format!("{kind} {name}")),
            );
        }
        // It knows the daemons that were started since.
        let lab = Lab::open(&self.lab_dir)?;
        for node in NODES {
            let data = lab.data(node);
            let processes = host::processes(&data, lab.pid(node)?);
            let files =
                DIRECTORIES.split_whitespace().flat_map(|path| host::entries(&data.join(path)));
            lines.extend(files.map(|file| format!("file {}", file.display())));
            lines.extend(
                processes.iter().map(|process| format!("{node}: process {}", process.name)),
            );
            lines.extend(host::links(&processes).iter().map(|link| format!("{node}: link {link}")));
            lines.extend(
                host::nftables_rules(&processes).iter().map(|rule| format!("{node}: {rule}")),
            );
        }
        Ok(lines)
    }

    /// A daemon survives the panic of a task, so only its log shows one.
    pub fn check_logs(&self) -> Result<()> {
        for node in NODES {
            let log = fs::read_to_string(self.lab.log(node))?;
            ensure!(!log.contains("panicked"), "node \"{node}\" has logged a panic");
        }
        Ok(())
    }

    /// A command that hangs is stopped, and fails.
    fn output(&self, line: &str) -> Result<String> {
        let mut command = std::process::Command::new("timeout");
        command.arg(TIMEOUT.as_secs().to_string()).arg(binary());
        command.arg("--data-dir").arg(self.lab.data(SPARED)).args(line.split_whitespace());
        let output = command.output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {}: {}", line.trim(), output.status, errors.trim());
        Ok(String::from_utf8(output.stdout)?)
    }
}

/// Repeats a check until it passes, or returns its last error after a timeout.
pub fn wait_until<T>(mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_secs(1)),
            result => return result,
        }
    }
}
