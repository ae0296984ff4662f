//! What a node holds on the host: processes, links, nftables rules and files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

pub struct Process {
    pub pid: u32,
    pub name: String,
}

/// The daemon of a data directory, its children, and the processes that name the directory or run
/// in it. A process may exit at any moment, so errors leave it out.
pub fn processes(data: &Path, daemon: u32) -> Vec<Process> {
    let read = |entry: PathBuf| {
        let pid = entry.file_name()?.to_str()?.parse::<u32>().ok()?;
        let status = fs::read_to_string(entry.join("status")).ok()?;
        let command_line = fs::read_to_string(entry.join("cmdline")).ok()?;
        let is_own = pid == daemon
            || status.contains(&format!("\nPPid:\t{daemon}\n"))
            || command_line.contains(data.join("").to_str()?)
            || fs::read_link(entry.join("cwd")).is_ok_and(|cwd| cwd.starts_with(data));
        let name = status.lines().next()?.strip_prefix("Name:\t")?.to_owned();
        is_own.then_some(Process { pid, name })
    };
    entries(Path::new("/proc")).into_iter().filter_map(read).collect()
}

/// The names of the links in the network namespaces of these processes.
pub fn links(processes: &[Process]) -> Vec<String> {
    let lines = in_namespaces(processes, "ip -brief link");
    lines.iter().filter_map(|line| Some(line.split([' ', '@']).next()?.to_owned())).collect()
}

/// The tables, chains, sets and rules in the network namespaces of these processes.
pub fn nftables_rules(processes: &[Process]) -> Vec<String> {
    let lines = in_namespaces(processes, "nft --handle --stateless list ruleset");
    lines.iter().filter_map(|line| Some(line.split_once("# handle")?.0.trim().to_owned())).collect()
}

/// The content of a directory; empty if it does not exist.
pub fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Runs a command once in each namespace, and returns all lines of output.
fn in_namespaces(processes: &[Process], command: &str) -> Vec<String> {
    let namespace = |pid: u32| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let pids = processes.iter().map(|process| process.pid);
    let namespaces: BTreeMap<_, _> = pids.filter_map(|pid| Some((namespace(pid)?, pid))).collect();
    let mut lines = Vec::new();
    for pid in namespaces.values() {
        let mut nsenter = Command::new("nsenter");
        if let Ok(output) =
            nsenter.args(["--net", "--target", &pid.to_string()]).args(command.split(' ')).output()
        {
            lines.extend(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned));
        }
    }
    lines
}
