//! Workers with simulated hosts in separate processes. Their certificates, connections, stores,
//! leases and agents are real.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, ChildStdin, Command, Stdio};

use anyhow::{Context, Result};
use serde_json::json;
use tempfile::TempDir;

use super::daemon::{Daemon, binary};

const WORKERS_PER_PROCESS: usize = 125;

/// A process that simulates many workers. It exits when its stdin is closed.
pub struct WorkerProcess {
    process: Child,
    stdin: Option<ChildStdin>,
    _keys: TempDir,
}

impl WorkerProcess {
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
pub fn start_voter() -> Result<Daemon> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    Daemon::start_with(vec!["--cluster-listen", address.leak()].leak())
}

/// Returns once all workers have joined.
pub fn spawn(daemon: &Daemon, workers: usize) -> Result<Vec<WorkerProcess>> {
    let mut processes = Vec::new();
    for first in (0..workers).step_by(WORKERS_PER_PROCESS) {
        let mut client = daemon.client()?;
        let keys = tempfile::tempdir()?;
        let mut tokens = String::new();
        for number in first..workers.min(first + WORKERS_PER_PROCESS) {
            let meta = json!({"name": format!("worker-{number}")});
            let spec = json!({"role": "worker", "loopback": true});
            let token = client.post("/v1/join-tokens", &json!({"meta": meta, "spec": spec}))?;
            tokens += token["secret"].as_str().context("a token without a secret")?;
            tokens.push('\n');
        }
        let file = keys.path().join("tokens");
        fs::write(&file, tokens)?;
        let mut process = Command::new(binary())
            .arg("fleet")
            .arg("--tokens")
            .arg(&file)
            .arg("--dir")
            .arg(keys.path())
            .args(["--number", &(first / WORKERS_PER_PROCESS).to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdin = process.stdin.take();
        let stdout = process.stdout.take().context("the process has no stdout")?;
        processes.push(WorkerProcess { process, stdin, _keys: keys });
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line)?;
        println!("{first} + {}", line.trim());
    }
    Ok(processes)
}
