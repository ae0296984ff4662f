//! The same guest by hand: QEMU with the words that the daemon gave it, on files and sockets of one's own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;

use super::create::{overlay, text};
use super::qmp::Qmp;

/// The files and sockets of a guest by hand, which take the place of the daemon's.
pub struct Own<'a> {
    pub dir: &'a Path,
    /// Instead of its first one, if it has any.
    pub disk: &'a Path,
}

/// Milliseconds of overlay and QEMU until QMP says `running`. `words` is the daemon's own command
/// line, which must still have its files.
pub fn start(dir: &Path, base: &Path, words: &[String]) -> Result<f64> {
    let disk = dir.join("overlay.qcow2");
    let own = Own { dir, disk: &disk };
    let began = Instant::now();
    overlay(&disk, base)?;
    let mut guest = own.spawn(words, &[])?;
    let running = own.qmp().and_then(|mut qmp| qmp.until_running());
    let time = began.elapsed().as_secs_f64() * 1e3;
    guest.kill()?;
    guest.wait()?;
    running.map(|()| time)
}

/// The arguments of a process.
pub fn words(pid: u64) -> Result<Vec<String>> {
    let bytes = fs::read(format!("/proc/{pid}/cmdline"))?;
    let words = bytes.split(|byte| *byte == 0).filter(|word| !word.is_empty());
    words.map(|word| Ok(String::from_utf8(word.to_vec())?)).collect()
}

impl Own<'_> {
    /// QEMU with the daemon's words, and more of them.
    pub fn spawn(&self, words: &[String], more: &[&str]) -> Result<Child> {
        let mut command = Command::new(&words[0]);
        command.args(self.command(words)?).args(more);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        Ok(command.spawn()?)
    }

    pub fn qmp(&self) -> Result<Qmp> {
        Qmp::connect(&self.socket("qmp"))
    }

    fn socket(&self, channel: &str) -> PathBuf {
        self.dir.join(format!("{channel}.sock"))
    }

    /// The daemon's words with its volume, pid file, serial log and inherited sockets replaced.
    fn command(&self, words: &[String]) -> Result<Vec<String>> {
        let pid_file =
            words.windows(2).find(|pair| pair[0] == "-pidfile").context("no -pidfile")?;
        let run = Path::new(&pid_file[1]).parent().context("a pid file without a folder")?;
        let own = |word: &String| -> Result<String> {
            let word = word.replace(text(run)?, text(self.dir)?);
            if let Some(rest) = word.strip_prefix("socket,id=") {
                let (channel, rest) =
                    rest.split_once(",fd=").context("a socket of another kind")?;
                let (_fd, rest) = rest.split_once(',').context("a socket without options")?;
                let path = self.socket(channel.trim_end_matches('0'));
                let _absent = fs::remove_file(&path);
                return Ok(format!("socket,id={channel},path={},{rest}", text(&path)?));
            }
            if word.contains("\"node-name\":\"disk0\"") {
                return with_file(&word, self.disk);
            }
            Ok(word)
        };
        words[1..].iter().map(own).collect()
    }
}

/// The block device with another file below it.
fn with_file(blockdev: &str, file: &Path) -> Result<String> {
    let mut device: Value = serde_json::from_str(blockdev)?;
    device["file"]["filename"] = text(file)?.into();
    Ok(device.to_string())
}
