//! Lab processes. They outlive their parent and are identified by their data directory.

use std::fs::{self, File};
use std::io::{Error, Read, Result};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::Daemon;

/// Starts a program in the background and returns its pid.
pub fn start(mut command: Command, log: &Path) -> Result<u32> {
    let log = File::options().create(true).append(true).open(log)?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    // Use a separate process group, so that Ctrl-C reaches only the parent.
    let mut child = command.process_group(0).spawn()?;
    let pid = child.id();
    // Reap the child, so that it does not remain a zombie.
    std::thread::spawn(move || child.wait());
    Ok(pid)
}

/// Runs a program that must succeed; returns what it printed.
pub fn run_checked(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let text = String::from_utf8_lossy(&output.stderr);
    Err(Error::other(format!("{command:?}: {}", text.trim_end())))
}

/// Returns the state of a daemon; `Down` if the pid belongs to another process.
pub fn daemon_state(pid: u32, data: &Path) -> Daemon {
    let line = command_line(&pid.to_string());
    // The command line is briefly empty during exec.
    if !line.is_empty() && !line.split('\0').any(|arg| Path::new(arg) == data) {
        return Daemon::Down;
    }
    // The state follows the parenthesized program name; see proc_pid_stat(5).
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    match stat.rsplit(") ").next().and_then(|rest| rest.chars().next()) {
        Some('T' | 't') => Daemon::Paused,
        Some('Z' | 'X') | None => Daemon::Down,
        Some(_) => Daemon::Running,
    }
}

pub fn signal(pid: u32, signal: Signal) -> Result<()> {
    let pid = i32::try_from(pid).ok().and_then(Pid::from_raw);
    let pid = pid.ok_or_else(|| Error::other("invalid process id"))?;
    Ok(kill_process(pid, signal)?)
}

/// Kills the guests, fencing watchdogs and network processes whose command line contains this
/// directory, and the proxies that run from it.
pub fn kill_guests(data: &Path) {
    let data = data.to_string_lossy();
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Ok(pid) = name.parse() else { continue };
        let line = command_line(&name);
        let program = line.split('\0').next().unwrap_or_default();
        // An unpacked QEMU runs through its own loader, and RHEL's has another name.
        let is_qemu = program.contains("qemu-system") || line.contains("\0-name\0guest=");
        let is_guests = is_qemu || line.contains("\0keeper\0");
        let is_network = line.ends_with("/namespace-holder\0") || line.starts_with("dnsmasq\0");
        let is_proxy = line.starts_with("novacron-proxy\0")
            && fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd.starts_with(&*data));
        if is_proxy || (is_guests || is_network) && line.contains(&*data) {
            // The process may have exited already.
            let _ = signal(pid, Signal::KILL);
        }
    }
}

/// Returns the NUL-terminated arguments; empty if the process has exited.
fn command_line(pid: &str) -> String {
    // Use a single read: the process may exit or exec between two, and a partial command line would
    // look like another process's.
    let mut line = vec![0; 64 << 10];
    let read = File::open(format!("/proc/{pid}/cmdline")).and_then(|mut file| file.read(&mut line));
    String::from_utf8_lossy(&line[..read.unwrap_or(0)]).into_owned()
}
