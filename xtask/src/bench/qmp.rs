//! A direct QMP client, for use while no daemon is connected.

use std::io::{BufRead, BufReader, Lines, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

pub struct Qmp {
    stream: UnixStream,
    lines: Lines<BufReader<UnixStream>>,
}

impl Qmp {
    /// Waits for a process that is just starting.
    pub fn connect(socket: &Path) -> Result<Self> {
        let started = Instant::now();
        let stream = loop {
            match UnixStream::connect(socket) {
                Ok(stream) => break stream,
                Err(error) if started.elapsed() > TIMEOUT => {
                    return Err(error).with_context(|| format!("{}", socket.display()));
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        };
        let lines = BufReader::new(stream.try_clone()?).lines();
        let mut qmp = Self { stream, lines };
        qmp.call("qmp_capabilities", &json!({}))?;
        Ok(qmp)
    }

    pub fn call(&mut self, command: &str, arguments: &Value) -> Result<Value> {
        let command = json!({"execute": command, "arguments": arguments});
        self.stream.write_all(format!("{command}\n").as_bytes())?;
        loop {
            let line = self.lines.next().context("QMP ended")??;
            let mut response: Value = serde_json::from_str(&line)?;
            if response.get("error").is_some() {
                bail!("QMP: {line}");
            }
            if let Some(value) = response.get_mut("return") {
                return Ok(value.take());
            }
        }
    }

    pub fn until_running(&mut self) -> Result<()> {
        self.until("query-status", "running")
    }

    /// Repeats `query` until the response has this `status`.
    pub fn until(&mut self, query: &str, status: &str) -> Result<()> {
        let started = Instant::now();
        while self.call(query, &json!({}))?["status"] != status {
            ensure!(started.elapsed() < TIMEOUT, "QEMU does not become \"{status}\"");
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
