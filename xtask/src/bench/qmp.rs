//! QEMU's control channel, where no daemon has it.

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
        let began = Instant::now();
        let stream = loop {
            match UnixStream::connect(socket) {
                Ok(stream) => break stream,
                Err(error) if began.elapsed() > TIMEOUT => {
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
            let mut said: Value = serde_json::from_str(&line)?;
            if said.get("error").is_some() {
                bail!("QMP: {line}");
            }
            if let Some(value) = said.get_mut("return") {
                return Ok(value.take());
            }
        }
    }

    pub fn until_running(&mut self) -> Result<()> {
        self.until("query-status", "running")
    }

    /// Asks until the answer's `status` is this one.
    pub fn until(&mut self, question: &str, status: &str) -> Result<()> {
        let began = Instant::now();
        while self.call(question, &json!({}))?["status"] != status {
            ensure!(began.elapsed() < TIMEOUT, "QEMU does not become \"{status}\"");
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}
