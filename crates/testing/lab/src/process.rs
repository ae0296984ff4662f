//! Processes of a lab: they outlive whoever started them, and are known by their data directory.

use std::fs::{self, File};
use std::io::{Error, Read, Result};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::Daemon;

/// Starts a program that goes on without us; returns its process id.
pub fn start(mut command: Command, log: &Path) -> Result<u32> {
    let log = File::options().create(true).append(true).open(log)?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // Ctrl-C is for whoever started it.
    let mut child = command.process_group(0).spawn()?;
    let pid = child.id();
    // As long as we are its parent, somebody must take note of its end.
    std::thread::spawn(move || child.wait());
    Ok(pid)
}

/// Runs a program that must succeed; returns what it printed.
pub fn succeed(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(Error::other(format!("{command:?}: {}", said.trim_end())))
}

/// Whether a process is still the daemon of a data directory, and runs.
pub fn look(pid: u32, data: &Path) -> Daemon {
    let line = command_line(&pid.to_string());
    // It is empty for a moment while a process becomes another program.
    if !line.is_empty() && !line.split('\0').any(|word| Path::new(word) == data) {
        return Daemon::Down;
    }
    // The state follows the name, which stands in brackets: proc_pid_stat(5).
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    match stat.rsplit(") ").next().and_then(|rest| rest.chars().next()) {
        Some('T' | 't') => Daemon::Paused,
        Some('Z' | 'X') | None => Daemon::Down,
        Some(_) => Daemon::Runs,
    }
}

pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| Error::other("that is no process id"))?;
    Ok(kill_process(pid, signal)?)
}

/// Ends the guests whose command line names a directory, and their keepers.
pub fn end_guests(data: &Path) {
    let data = data.to_string_lossy();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Ok(pid) = name.parse() else { continue };
        let line = command_line(&name);
        let is_guests = line.starts_with("qemu-system") || line.contains("\0keeper\0");
        if is_guests && line.contains(&*data) {
            // It may have ended by itself.
            let _ = signal(pid, Signal::KILL);
        }
    }
}

/// Words end with a zero; empty when the process has ended.
fn command_line(pid: &str) -> String {
    // In one read: between two the process may end or become another, and half a line looks like a stranger's.
    let mut line = vec![0; 64 << 10];
    let read = File::open(format!("/proc/{pid}/cmdline")).and_then(|mut file| file.read(&mut line));
    String::from_utf8_lossy(&line[..read.unwrap_or(0)]).into_owned()
}
