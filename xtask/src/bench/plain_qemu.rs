//! The plain QEMU baseline: the daemon's command line with separate files and sockets.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;

use super::create::{overlay, text};
use super::qmp::Qmp;

/// The files and sockets that replace the daemon's.
pub struct PlainQemu<'a> {
    pub dir: &'a Path,
    /// Replaces the guest's first disk, if it has one.
    pub disk: &'a Path,
}

pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Milliseconds for the overlay and QEMU, until QMP reports `running`. `args` is the daemon's
/// command line, whose files must still exist.
pub fn start(dir: &Path, base: &Path, args: &[String]) -> Result<f64> {
    let disk = dir.join("overlay.qcow2");
    let plain = PlainQemu { dir, disk: &disk };
    let started = Instant::now();
    overlay(&disk, base)?;
    let mut guest = plain.spawn(args, &[])?;
    let running = plain.qmp().and_then(|mut qmp| qmp.until_running());
    let time = started.elapsed().as_secs_f64() * 1e3;
    guest.kill()?;
    guest.wait()?;
    running.map(|()| time)
}

/// The arguments of a process.
pub fn command_line(pid: u64) -> Result<Vec<String>> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline"))?;
    let args = bytes.split(|byte| *byte == 0).filter(|arg| !arg.is_empty());
    args.map(|arg| Ok(String::from_utf8(arg.to_vec())?)).collect()
}

impl PlainQemu<'_> {
    /// Starts QEMU with the daemon's arguments and `extra_args`.
    pub fn spawn(&self, args: &[String], extra_args: &[&str]) -> Result<Child> {
        let mut command = Command::new(&args[0]);
        command.args(self.command(args)?).args(extra_args);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        Ok(command.spawn()?)
    }

    pub fn qmp(&self) -> Result<Qmp> {
        Qmp::connect(&self.socket("qmp"))
    }

    fn socket(&self, channel: &str) -> PathBuf {
        self.dir.join(format!("{channel}.sock"))
    }

    /// The daemon's arguments with the volume, pid file, serial log and inherited sockets replaced.
    fn command(&self, args: &[String]) -> Result<Vec<String>> {
        let pid_file = args.windows(2).find(|pair| pair[0] == "-pidfile").context("no -pidfile")?;
        let run = Path::new(&pid_file[1]).parent().context("a pid file without a folder")?;
        let rewrite = |arg: &String| -> Result<String> {
            let arg = arg.replace(text(run)?, text(self.dir)?);
            if let Some(rest) = arg.strip_prefix("socket,id=") {
                let (channel, rest) =
                    rest.split_once(",fd=").context("a socket of another kind")?;
                let (_fd, rest) = rest.split_once(',').context("a socket without options")?;
                let path = self.socket(channel.trim_end_matches('0'));
                let _absent = fs::remove_file(&path);
                return Ok(format!("socket,id={channel},path={},{rest}", text(&path)?));
            }
            if arg.contains("\"node-name\":\"disk0\"") {
                return with_file(&arg, self.disk);
            }
            Ok(arg)
        };
        args[1..].iter().map(rewrite).collect()
    }
}

/// Replaces the file of a `-blockdev` argument.
fn with_file(blockdev: &str, file: &Path) -> Result<String> {
    let mut device: Value = serde_json::from_str(blockdev)?;
    let disk = if device["driver"] == "blkdebug" { &mut device["image"] } else { &mut device };
    disk["file"]["filename"] = text(file)?.into();
    Ok(device.to_string())
}
