//! Boots QEMU as an instant restore does: from a new qcow2 disk that an NBD server backs.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{ChildStdin, ChildStdout, Command};

use crate::Result;

pub const SOCKET: &str = "nbd.sock";
const BOOT_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Debug)]
pub struct Boot {
    /// From the start of QEMU until the login prompt.
    pub seconds: f64,
    /// The sum of the durations of the guest's reads, as QEMU counts it.
    pub wait_seconds: f64,
}

struct Monitor {
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Monitor {
    async fn call(&mut self, command: &str, arguments: Value) -> Result<Value> {
        let request = json!({"execute": command, "arguments": arguments});
        self.input.write_all(format!("{request}\n").as_bytes()).await?;
        while let Some(line) = self.output.next_line().await? {
            let mut reply: Value = serde_json::from_str(&line)?;
            if let Some(error) = reply.get("error") {
                return Err(format!("{command} failed: {error}").into());
            }
            if let Some(result) = reply.get_mut("return") {
                return Ok(result.take());
            }
        }
        Err(format!("QEMU exited during {command}").into())
    }
}

/// `directory` holds the server's socket, and receives the guest's files.
pub async fn boot(directory: &Path, with_copy: bool) -> Result<Boot> {
    let mut create = Command::new("qemu-img");
    create.args(["create", "-q", "-f", "qcow2", "-F", "raw", "-b"]);
    create.arg(format!("nbd+unix://?socket={SOCKET}")).arg("disk.qcow2");
    if !create.current_dir(directory).status().await?.success() {
        return Err("qemu-img cannot create the disk".into());
    }
    let started = Instant::now();
    let mut qemu = Command::new("qemu-system-x86_64")
        .args(["-accel", "tcg", "-m", "512", "-display", "none", "-nic", "none"])
        .args(["-serial", "file:serial", "-qmp", "stdio"])
        .args(["-drive", "file=disk.qcow2,format=qcow2,if=virtio,id=root"])
        .current_dir(directory)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let (input, output) = qemu.stdin.take().zip(qemu.stdout.take()).ok_or("QEMU has no pipes")?;
    let mut monitor = Monitor { input, output: BufReader::new(output).lines() };
    monitor.call("qmp_capabilities", json!({})).await?;
    if with_copy {
        monitor.call("block-stream", json!({"device": "root"})).await?;
    }
    let serial = directory.join("serial");
    while !String::from_utf8_lossy(&tokio::fs::read(&serial).await?).contains("login:") {
        if started.elapsed() > BOOT_TIMEOUT || qemu.try_wait()?.is_some() {
            return Err("the guest reached no login prompt".into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let seconds = started.elapsed().as_secs_f64();
    let disks = monitor.call("query-blockstats", json!({})).await?;
    let root = disks.as_array().into_iter().flatten().find(|disk| disk["device"] == "root");
    let nanoseconds = root.and_then(|disk| disk["stats"]["rd_total_time_ns"].as_f64());
    qemu.kill().await?;
    Ok(Boot { seconds, wait_seconds: nanoseconds.ok_or("QEMU reports no read time")? / 1e9 })
}
