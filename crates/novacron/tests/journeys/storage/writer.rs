//! A guest that writes to its disk all the time and reports each completed write, and the checks
//! that none of them was lost. The VM is `web`, and its disk is the volume `data`.

use std::fs;

use novacron_lab::writer::{boot_sector, sectors};
use serde_json::Value;

use super::killed_in_steps::incompressible_bytes;
use crate::support::daemon::{Daemon, eventually};

/// The disk has the guest's records first, and from here on data that never changes.
pub const PAYLOAD_AT: usize = 56 << 20;
pub const PAYLOAD_MIB: u32 = 8;
pub const VOLUME: [&str; 3] = ["volume", "show", "data"];

/// At full speed, the guest would take most of the CPU of the nested test host.
fn ticks() -> u8 {
    if super::lvm::is_on_test_host() { 18 } else { 1 }
}

/// The guest's raw disk, with this many timer ticks between two writes.
pub fn disk(ticks: u8) -> Vec<u8> {
    let mut disk = boot_sector(ticks);
    disk.resize(PAYLOAD_AT, 0);
    disk.extend(incompressible_bytes(1, PAYLOAD_MIB));
    disk
}

/// Starts the guest on a raw volume in `pool`. `more` are flags of `vm create`.
pub fn start(daemon: &Daemon, pool: &str, more: &[&str]) {
    let file = daemon.data().join("writer.raw");
    fs::write(&file, disk(ticks())).unwrap();
    daemon.run(&["image", "import", file.to_str().unwrap(), "--name", "writer"]);
    daemon
        .run(&["volume", "create", "data", "--image", "writer", "--format", "raw", "--pool", pool]);
    let create = ["vm", "create", "web", "--cpus", "1", "--memory", "32MiB", "--volume", "data"];
    daemon.run(&[&create[..], more].concat());
    daemon.run(&["start", "web"]);
    wait_for_writes(daemon);
}

/// Creates a pool and waits until every node that has reported can use it.
pub fn create_pool(daemon: &Daemon, name: &str, flags: &[&str]) {
    daemon.run(&[&["pool", "create", name][..], flags].concat());
    let nodes = daemon.json(&["node", "list"]).as_array().unwrap().len();
    daemon.until(&["pool", "show", name], "ready everywhere", |pool| {
        pool["status"]["reason"].is_null()
            && pool["status"]["nodes"].as_array().unwrap().len() == nodes
    });
}

/// The sectors of the completed writes, one list for each boot.
pub fn boots(daemon: &Daemon) -> Vec<Vec<u32>> {
    let log = daemon.run(&["logs", "web"]).replace('\r', "");
    log.split("\nB\n").skip(1).map(sectors).collect()
}

/// A boot continues after the last record that it finds, so it repeats a write that was lost.
pub fn first_lost_write(boots: &[Vec<u32>]) -> Option<u32> {
    boots.concat().windows(2).find(|pair| pair[1] <= pair[0]).map(|pair| pair[1])
}

pub fn wait_for_writes(daemon: &Daemon) {
    let count = || boots(daemon).concat().len();
    let before = count();
    eventually("more writes of the guest", || count() > before + 3);
}

/// The guest ignores the power button.
pub fn power_off(daemon: &Daemon) {
    daemon.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
}

/// Stops the guest, checks the constant data, and boots it again to check its records.
pub fn verify(daemon: &Daemon) {
    let before = boots(daemon).len();
    power_off(daemon);
    assert_payload(daemon, "data");
    daemon.run(&["start", "web"]);
    eventually("a new boot", || boots(daemon).get(before).is_some_and(|boot| !boot.is_empty()));
    assert_eq!(first_lost_write(&boots(daemon)), None);
}

/// Checks the constant data of a volume that is not in use, and returns the volume's size.
pub fn assert_payload(daemon: &Daemon, volume: &str) -> usize {
    let output = daemon.cli(&["volume", "export", volume, "-", "--format", "raw"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let is_intact = output.stdout[PAYLOAD_AT..].starts_with(&incompressible_bytes(1, PAYLOAD_MIB));
    let is_bootable = output.stdout.starts_with(&boot_sector(ticks()));
    assert!(is_intact && is_bootable, "volume {volume} is damaged");
    output.stdout.len()
}

pub fn pool_of(daemon: &Daemon) -> String {
    daemon.json(&VOLUME)["spec"]["pool"].as_str().unwrap().to_owned()
}

/// Starts a slow move, waits until it has copied some data, and returns its task.
pub fn start_move(daemon: &Daemon, pool: &str, bandwidth: &str) -> String {
    daemon.run(&["volume", "move", "data", "--pool", pool, "--bandwidth", bandwidth, "--no-wait"]);
    let task = daemon.json(&VOLUME)["status"]["moving"]["task"].as_str().unwrap().to_owned();
    daemon.until(&["task", "show", &task], "progress", |task| {
        task["status"]["live"]["done"].as_u64().is_some_and(|done| done > 0)
    });
    task
}

/// Kills the daemon in the middle of a move, which the next daemon must finish.
pub fn move_with_a_crash(daemon: &mut Daemon, pool: &str) {
    let task = start_move(daemon, pool, "1MiB");
    daemon.kill();
    daemon.up();
    let result = outcome(daemon, &task);
    assert_eq!(result["state"], "succeeded", "{result}");
    assert_eq!(pool_of(daemon), pool);
}

/// Waits for a task to end, and returns its outcome.
pub fn outcome(daemon: &Daemon, task: &str) -> Value {
    let has_ended = |task: &Value| task["status"]["state"] != "running";
    daemon.until(&["task", "show", task], "its end", has_ended)["status"]["outcome"].clone()
}

/// Backs up the VM into the repository `vault`, and returns whether only changes were read.
pub fn backup_is_incremental(daemon: &Daemon, name: &str) -> bool {
    let backup = daemon.json(&["backup", "create", "web", "--name", name]);
    let data = &backup["status"]["data"];
    data["disks"][0]["rescan_reason"].is_null() && data["read"].as_u64().unwrap() < 8 << 20
}

pub fn create_repository(daemon: &Daemon) {
    let path = daemon.data().with_file_name("vault");
    daemon.run(&["repository", "create", "vault", "--path", path.to_str().unwrap()]);
}
