//! Hosts with several sockets or too little memory. Files that are mounted over the kernel's stand
//! in for them.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::run;
use crate::support::daemon::{Daemon, novacron};

/// Starts a daemon that sees `directory` in the place of `target`.
fn daemon_with_mount(directory: &Path, target: &str) -> Daemon {
    let script = format!("ip link set lo up && mount --bind \"$0\" {target} && exec \"$@\"");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net", "sh", "-c", &script]);
    command.arg(directory).arg(novacron().get_program());

    let mut daemon = Daemon::stopped(&directory.join("data"), &[]).with_command(command);
    daemon.up();
    daemon
}

/// The CPUs of each NUMA node of the guest, and the socket of each CPU.
fn topology(daemon: &Daemon) -> String {
    let files = "node/node*/cpulist cpu/cpu*/topology/physical_package_id";
    daemon.sh("web", &format!("cd /sys/devices/system; echo -n $(cat {files})"))
}

#[test]
fn a_guest_that_spans_sockets_sees_them_from_hardware_version_2() {
    let cells = tempfile::tempdir().unwrap();
    for number in 0..2 {
        let cell = cells.path().join(format!("node{number}"));
        fs::create_dir(&cell).unwrap();
        fs::write(cell.join("cpulist"), number.to_string()).unwrap();
        fs::write(cell.join("meminfo"), format!("Node {number} MemTotal: 2097152 kB")).unwrap();
    }
    let daemon = daemon_with_mount(cells.path(), "/sys/devices/system/node");
    daemon.import_micro();

    run(&daemon, "launch micro web --cpus 2 --memory 3GiB --hardware-version 1");
    assert_eq!(topology(&daemon), "0-1 0 0");

    run(&daemon, "set web --hardware-version 2");
    assert!(run(&daemon, "show web").contains("hardware version 1 → 2"));
    run(&daemon, "restart web --timeout 0s --force --yes");
    assert_eq!(topology(&daemon), "0 1 0 1");
}

#[test]
fn lasting_memory_pressure_fires_an_alert() {
    let pressure = tempfile::tempdir().unwrap();
    let daemon = daemon_with_mount(pressure.path(), "/proc/pressure");

    let started = Instant::now();
    let is_firing = |line: &str| line.contains("memory-pressure") && line.contains("firing");
    while !run(&daemon, "alert list").lines().any(is_firing) {
        assert!(started.elapsed() < Duration::from_mins(4), "no alert fires");
        let stalled = started.elapsed().as_micros() * 9 / 10;
        let text = format!("some avg10=90.00 avg60=90.00 avg300=90.00 total={stalled}\n");
        fs::write(pressure.path().join("memory"), text).unwrap();
        std::thread::sleep(Duration::from_secs(1));
    }
}
