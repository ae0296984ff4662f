//! Workers with simulated hosts in separate processes. Their certificates, connections, stores,
//! leases and agents are real.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::TempDir;

use super::daemon::Daemon;
use super::http::Client;

const WORKERS_PER_PROCESS: usize = 125;

/// A process that simulates many workers. It exits when its stdin is closed.
pub struct WorkerProcess {
    process: Child,
    stdin: Option<ChildStdin>,
    _keys: TempDir,
}

impl WorkerProcess {
    /// Starts the workers `wNUMBER-0`, `wNUMBER-1` and so on, and returns once they have joined.
    /// `command` runs the binary.
    pub fn spawn(
        mut client: Client,
        mut command: Command,
        number: usize,
        workers: usize,
    ) -> Result<Self> {
        let keys = tempfile::tempdir()?;
        let mut tokens = String::new();
        for index in 0..workers {
            let meta = json!({"name": format!("worker-{number}-{index}")});
            let spec = json!({"role": "worker", "loopback": true});
            let token = client.post("/v1/join-tokens", &json!({"meta": meta, "spec": spec}))?;
            tokens += token["secret"].as_str().context("a token without a secret")?;
            tokens.push('\n');
        }
        let file = keys.path().join("tokens");
        fs::write(&file, tokens)?;
        command.arg("fleet").arg("--tokens").arg(&file).arg("--dir").arg(keys.path());
        command.args(["--number", &number.to_string()]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = process.stdout.take().context("the process has no stdout")?;
        let process = Self { stdin: process.stdin.take(), process, _keys: keys };
        let length = BufReader::new(stdout).read_line(&mut String::new())?;
        ensure!(length > 0, "the workers have not joined");
        Ok(process)
    }

    pub fn kill(&mut self) -> Result<()> {
        Ok(self.process.kill()?)
    }

    pub fn set_change_rate(&mut self, per_second: f64) -> Result<()> {
        let stdin = self.stdin.as_mut().context("the process has no stdin")?;
        Ok(writeln!(stdin, "{per_second}")?)
    }
}

impl Drop for WorkerProcess {
    fn drop(&mut self) {
        self.stdin = None;
        let _ended = self.process.wait();
    }
}

/// Starts a daemon that workers can join.
pub fn start_voter(program: &Path) -> Result<Daemon> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    Daemon::start_program(program, &["--cluster-listen", &address])
}

/// Returns once all workers have joined.
pub fn spawn(daemon: &Daemon, workers: usize) -> Result<Vec<WorkerProcess>> {
    let firsts = (0..workers).step_by(WORKERS_PER_PROCESS);
    let counts = firsts.map(|first| WORKERS_PER_PROCESS.min(workers - first));
    counts.enumerate().map(|(number, count)| spawn_process(daemon, number, count)).collect()
}

pub fn spawn_process(daemon: &Daemon, number: usize, workers: usize) -> Result<WorkerProcess> {
    WorkerProcess::spawn(daemon.client()?, Command::new(daemon.program()), number, workers)
}
