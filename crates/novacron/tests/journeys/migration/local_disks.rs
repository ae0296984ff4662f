//! A guest writes to a disk of its node's own while it goes from node to node, whoever dies meanwhile.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::thread::sleep;
use std::time::Duration;

use tempfile::TempDir;

use crate::cluster::membership::three;
use crate::migration::live::{counts_beyond, counts_on, node_of, processes, ticks};
use crate::support::daemon::{Daemon, eventually, host, listed, state_of};

/// A disk whose guest counts on its serial line, and writes each number to the disk before.
const TALLY: &[u8] = include_bytes!("tally/tally.bin");
/// Numbers that the disk holds.
const HELD: u64 = 2048;

/// Three nodes, and a VM on the first of them whose disk lies over an image.
fn writing() -> (TempDir, [Daemon; 3]) {
    let (dir, nodes) = three();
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
    eventually("the first numbers", || ticks(node).len() > 2);
    (dir, nodes)
}

/// Files of volumes in a pool of a node.
fn files(node: &Daemon, pool: &str) -> usize {
    let dir = node.data().join("pools").join(pool).join("volumes");
    if dir.exists() { listed(&dir).len() } else { 0 }
}

/// Only the node that has the VM has files of its disk.
fn lies_on(nodes: &[Daemon; 3], at: usize, what: &str) {
    for (number, node) in nodes.iter().enumerate() {
        let wanted = usize::from(number == at);
        let holds = || files(node, "default") + files(node, "fast") == wanted;
        eventually(&format!("{what}: {wanted} file on node {number}"), holds);
    }
}

/// Stops the VM; the last number that its guest has said.
fn halt(through: &Daemon) -> u64 {
    through.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
    *ticks(through).last().unwrap()
}

/// The disk of the stopped VM has all that the guest has said it has written.
fn has_written(dir: &Path, through: &Daemon, last: u64, what: &str) {
    let [file, head] = ["disk.qcow2", "head.raw"].map(|name| dir.join(name).display().to_string());
    through.run(&["volume", "export", "web-root", &file]);
    let (from, to) = (format!("if={file}"), format!("of={head}"));
    host("qemu-img", &["dd", "-f", "qcow2", "-O", "raw", "bs=1M", "count=2", &from, &to]);
    let disk = fs::read(&head).unwrap();
    fs::remove_file(&file).unwrap();
    for number in last.saturating_sub(HELD - 2)..=last {
        let at = usize::try_from(1 + number % HELD).unwrap() * 512;
        let found = u32::from_le_bytes(disk[at..at + 4].try_into().unwrap());
        assert_eq!(u64::from(found), number, "{what}, the last being {last}");
    }
}

#[test]
fn a_guest_takes_its_disk_along_and_finds_on_it_what_it_wrote() {
    let (dir, nodes) = writing();
    let [a, b, _] = &nodes;
    let said = a.run(&["migrate", "web", "--to", "b"]);
    assert!(said.contains("VM \"web\" is on node \"b\"; ") && said.contains("downtime"), "{said}");
    counts_on(b, "with its disk");
    lies_on(&nodes, 1, "after the first move");
    a.refused(2, &["migrate", "web", "--to", "a", "--pool", "fast"]);
    a.run(&["pool", "create", "fast"]);
    a.until(&["pool", "show", "fast"], "on all nodes", |pool| {
        pool["status"]["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3)
    });
    a.run(&["migrate", "web", "--to", "a", "--pool", "fast"]);
    counts_on(a, "in another pool");
    lies_on(&nodes, 0, "after the second move");
    assert_eq!(files(a, "fast"), 1);

    // Snapshots lie in the disk: they go ahead of a guest, and with the file of a stopped VM.
    let taken = *ticks(a).last().unwrap();
    a.run(&["snapshot", "create", "web", "here"]);
    a.run(&["migrate", "web", "--to", "b"]);
    lies_on(&nodes, 1, "with a snapshot");
    let slowly = ["--mode", "post-copy", "--bandwidth", "256KiB"];
    let said = a.run(&[&["migrate", "web", "--to", "a"], &slowly[..]].concat());
    assert!(said.contains("by post-copy"), "{said}");
    counts_on(a, "by post-copy");
    lies_on(&nodes, 0, "by post-copy");
    let last = halt(a);
    has_written(dir.path(), a, last, "before it is copied");
    a.run(&["migrate", "web", "--to", "b"]);
    lies_on(&nodes, 1, "stopped");
    has_written(dir.path(), b, last, "after it was copied");
    b.run(&["snapshot", "restore", "web", "here", "--yes"]);
    has_written(dir.path(), b, taken, "in the snapshot");
    b.run(&["start", "web"]);
    eventually("a start from the snapshot", || ticks(b).len() > 2);
    b.run(&["node", "drain", "b"]);
    assert_ne!(node_of(b), "b");
}

#[test]
fn a_dirty_bitmap_comes_along_with_its_disk() {
    let (_dir, [a, b, _c]) = writing();
    let disk = |node: &Daemon| {
        let dir = node.data().join("pools/default/volumes");
        dir.join(&listed(&dir)[0]).display().to_string()
    };
    halt(&a);
    host("qemu-img", &["bitmap", "--add", "-f", "qcow2", &disk(&a), "since"]);
    a.run(&["start", "web"]);
    a.run(&["snapshot", "create", "web", "here"]);
    a.run(&["migrate", "web", "--to", "b"]);
    halt(&b);
    let told = host("qemu-img", &["info", "-f", "qcow2", &disk(&b)]);
    assert!(told.contains("name: since") && !told.contains("in-use"), "{told}");
    host("qemu-img", &["check", "-f", "qcow2", &disk(&b)]);
}

/// Who is killed, and how long after the wish: each falls into another step.
const MOMENTS: [(usize, u64); 8] =
    [(0, 150), (1, 250), (0, 350), (1, 100), (0, 250), (1, 350), (0, 50), (1, 175)];

#[test]
fn a_disk_lies_in_one_place_whichever_daemon_dies_on_its_way() {
    let (dir, mut nodes) = writing();
    for (who, after) in &MOMENTS {
        let from = node_of(&nodes[2]);
        let (source, to) = if from == "a" { (0, "b") } else { (1, "a") };
        let dies = (source + who) % 2;
        let what = format!("{} killed {after} ms after", ["the source", "the target"][*who]);
        println!("{what}");
        let reached = ticks(&nodes[2]).last().copied().unwrap_or_default();
        let mut wish = nodes[2].command();
        let wish = wish.args(["migrate", "web", "--to", to]).stderr(Stdio::null()).spawn();
        sleep(Duration::from_millis(*after));
        nodes[dies].kill();
        nodes[dies].up();
        wish.unwrap().wait().unwrap();
        nodes[2].until(&["vm", "show", "web"], "settled", |vm| {
            vm["status"]["migration"].is_null() && state_of(vm) == "running"
        });
        eventually("one process", || processes(&nodes[2].vm("web")) == 1);
        counts_beyond(&nodes[2], reached, &what);
        let at = usize::from(node_of(&nodes[2]) == "b");
        lies_on(&nodes, at, &what);
    }
    has_written(dir.path(), &nodes[2], halt(&nodes[2]), "in the end");
}
