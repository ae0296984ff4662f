//! Storage migration of a guest that writes to a local disk, including daemon crashes.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;

use crate::cluster::membership::three_voters;
use crate::migration::live::{
    assert_counts_beyond, assert_still_counting, node_of, processes, ticks,
};
use crate::support::daemon::{Daemon, eventually, list_dir, run_on_host, state_of};
use crate::support::qmp::Qmp;

/// A boot sector that writes each tick to its disk and then prints it on the serial console.
const TALLY: &[u8] = include_bytes!("tally/tally.bin");
/// How many of the latest ticks the disk holds.
const SLOTS: u64 = 2048;

/// Three nodes, and a VM on the first whose disk is backed by an image.
fn cluster_with_writer() -> (TempDir, [Daemon; 3]) {
    let (dir, nodes) = three_voters();
    let image = dir.path().join("tally.img");
    let mut content = TALLY.to_vec();
    content.resize(2 << 20, 0);
    fs::write(&image, content).unwrap();
    let node = &nodes[0];
    node.run(&["image", "import", image.to_str().unwrap(), "--name", "tally"]);
    node.run(&["launch", "tally", "web", "--memory", "32MiB", "--cpus", "1"]);
    if node_of(node) != "a" {
        node.run(&["migrate", "web", "--to", "a"]);
    }
    eventually("the first ticks", || ticks(node).len() > 2);
    (dir, nodes)
}

/// The number of volume files in a node's pool.
fn volume_file_count(node: &Daemon, pool: &str) -> usize {
    let dir = node.data().join("pools").join(pool).join("volumes");
    if dir.exists() { list_dir(&dir).len() } else { 0 }
}

/// Waits until only the node at `position` has a file for the disk.
fn assert_disk_only_on(nodes: &[Daemon; 3], position: usize, what: &str) {
    for (number, node) in nodes.iter().enumerate() {
        let expected = usize::from(number == position);
        let condition =
            || volume_file_count(node, "default") + volume_file_count(node, "fast") == expected;
        eventually(&format!("{what}: {expected} file on node {number}"), condition);
    }
}

/// Stops the VM and returns its last tick.
fn stop_vm(client: &Daemon) -> u64 {
    client.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
    *ticks(client).last().unwrap()
}

/// Asserts that the stopped VM's disk holds every tick that the guest printed.
fn assert_disk_has_ticks(dir: &Path, client: &Daemon, last: u64, what: &str) {
    let [file, head] = ["disk.qcow2", "head.raw"].map(|name| dir.join(name).display().to_string());
    client.run(&["volume", "export", "web-root", &file]);
    let (from, to) = (format!("if={file}"), format!("of={head}"));
    run_on_host("qemu-img", &["dd", "-f", "qcow2", "-O", "raw", "bs=1M", "count=2", &from, &to]);
    let disk = fs::read(&head).unwrap();
    fs::remove_file(&file).unwrap();
    for number in last.saturating_sub(SLOTS - 2)..=last {
        let position = usize::try_from(1 + number % SLOTS).unwrap() * 512;
        let found = u32::from_le_bytes(disk[position..position + 4].try_into().unwrap());
        assert_eq!(u64::from(found), number, "{what}, the last being {last}");
    }
}

#[test]
fn a_local_disk_migrates_with_its_guest_and_keeps_all_writes() {
    let (dir, nodes) = cluster_with_writer();
    let [a, b, _] = &nodes;
    let message = a.run(&["migrate", "web", "--to", "b"]);
    assert!(
        message.contains("VM \"web\" is on node \"b\"; ") && message.contains("downtime"),
        "{message}"
    );
    assert_still_counting(b, "with its disk");
    assert_disk_only_on(&nodes, 1, "after the first move");
    a.fails_with(2, &["migrate", "web", "--to", "a", "--pool", "fast"]);
    a.run(&["pool", "create", "fast"]);
    a.until(&["pool", "show", "fast"], "on all nodes", |pool| {
        pool["status"]["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3)
    });
    a.run(&["migrate", "web", "--to", "a", "--pool", "fast"]);
    assert_still_counting(a, "in another pool");
    assert_disk_only_on(&nodes, 0, "after the second move");
    assert_eq!(volume_file_count(a, "fast"), 1);

    // Snapshots are stored in the disk file. They are sent before a live migration, and with the
    // file of a stopped VM.
    let taken = *ticks(a).last().unwrap();
    a.run(&["snapshot", "create", "web", "here"]);
    a.run(&["migrate", "web", "--to", "b"]);
    assert_disk_only_on(&nodes, 1, "with a snapshot");
    let throttled = ["--mode", "post-copy", "--bandwidth", "256KiB"];
    let message = a.run(&[&["migrate", "web", "--to", "a"], &throttled[..]].concat());
    assert!(message.contains("by post-copy"), "{message}");
    assert_still_counting(a, "by post-copy");
    assert_disk_only_on(&nodes, 0, "by post-copy");
    let last = stop_vm(a);
    assert_disk_has_ticks(dir.path(), a, last, "before it is copied");
    a.run(&["migrate", "web", "--to", "b"]);
    assert_disk_only_on(&nodes, 1, "stopped");
    assert_disk_has_ticks(dir.path(), b, last, "after it was copied");
    b.run(&["snapshot", "restore", "web", "here", "--yes"]);
    assert_disk_has_ticks(dir.path(), b, taken, "in the snapshot");
    b.run(&["start", "web"]);
    eventually("a start from the snapshot", || ticks(b).len() > 2);
    b.run(&["node", "drain", "b"]);
    assert_ne!(node_of(b), "b");
}

#[test]
fn a_dirty_bitmap_migrates_with_its_disk() {
    let (_dir, [a, b, _c]) = cluster_with_writer();
    let disk = |node: &Daemon| {
        let dir = node.data().join("pools/default/volumes");
        dir.join(&list_dir(&dir)[0]).display().to_string()
    };
    stop_vm(&a);
    run_on_host("qemu-img", &["bitmap", "--add", "-f", "qcow2", &disk(&a), "since"]);
    a.run(&["start", "web"]);
    a.run(&["snapshot", "create", "web", "here"]);
    a.run(&["migrate", "web", "--to", "b"]);
    stop_vm(&b);
    let info = run_on_host("qemu-img", &["info", "-f", "qcow2", &disk(&b)]);
    assert!(info.contains("name: since") && !info.contains("in-use"), "{info}");
    run_on_host("qemu-img", &["check", "-f", "qcow2", &disk(&b)]);
}

/// The daemon to kill (0: source, 1: target) and the delay in milliseconds after the request. The
/// delays hit different steps.
const CRASH_POINTS: [(usize, u64); 8] =
    [(0, 150), (1, 250), (0, 350), (1, 100), (0, 250), (1, 350), (0, 50), (1, 175)];

#[test]
fn a_disk_ends_up_on_one_node_whichever_daemon_dies_during_migration() {
    let (dir, mut nodes) = cluster_with_writer();
    for (role, after) in &CRASH_POINTS {
        let from = node_of(&nodes[2]);
        let (source, to) = if from == "a" { (0, "b") } else { (1, "a") };
        let victim = (source + role) % 2;
        let what = format!("{} killed {after} ms after", ["the source", "the target"][*role]);
        println!("{what}");
        let reached = ticks(&nodes[2]).last().copied().unwrap_or_default();
        let mut migrate = nodes[2].command();
        let migrate = migrate.args(["migrate", "web", "--to", to]).stderr(Stdio::null()).spawn();
        sleep(Duration::from_millis(*after));
        nodes[victim].kill();
        nodes[victim].up();
        migrate.unwrap().wait().unwrap();
        nodes[2].until(&["vm", "show", "web"], "migration finished", |vm| {
            vm["status"]["migration"].is_null() && state_of(vm) == "running"
        });
        eventually("one process", || processes(&nodes[2].vm("web")) == 1);
        assert_counts_beyond(&nodes[2], reached, &what);
        let position = usize::from(node_of(&nodes[2]) == "b");
        assert_disk_only_on(&nodes, position, &what);
    }
    assert_disk_has_ticks(dir.path(), &nodes[2], stop_vm(&nodes[2]), "in the end");
}

#[test]
fn the_mirror_node_of_an_interrupted_migration_does_not_fail_the_next() {
    let (dir, mut nodes) = cluster_with_writer();
    let vm = nodes[0].vm("web");

    nodes[0].kill();
    let leftover = json!({"driver": "null-co", "node-name": "mirror-disk0"});
    Qmp::of(&nodes[0], &vm).call("blockdev-add", &leftover);
    nodes[0].up();

    nodes[0].run(&["migrate", "web", "--to", "b"]);
    let last = stop_vm(&nodes[1]);
    assert_disk_has_ticks(dir.path(), &nodes[1], last, "after the migration");
}
