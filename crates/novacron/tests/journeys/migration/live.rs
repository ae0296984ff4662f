//! A guest goes from node to node and counts on.

use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::membership::three;
use crate::storage::images::request;
use crate::support::cluster::curl;
use crate::support::daemon::{Daemon, eventually, state_of};

/// A disk whose guest counts on its serial line.
const TICKER: &[u8] = include_bytes!("ticker/ticker.bin");

/// Three nodes that share a pool, and a VM in it that counts on the first of them.
fn counting() -> (TempDir, [Daemon; 3]) {
    let (dir, nodes) = three();
    count(&nodes[0], dir.path(), "32MiB");
    (dir, nodes)
}

/// Gives three nodes a pool in `dir`, and has VM `web` count on node `a`.
pub fn count(node: &Daemon, dir: &Path, memory: &str) {
    let shared = dir.join("shared");
    std::fs::create_dir(&shared).unwrap();
    share(node, &shared);
    let disk = ["--size", "1MiB", "--format", "raw", "--pool", "shared"];
    node.run(&[&["volume", "create", "disk"], &disk[..]].concat());
    let uid = node.json(&["volume", "show", "disk"])["meta"]["uid"].as_str().unwrap().to_owned();
    let mut content = TICKER.to_vec();
    content.resize(1 << 20, 0);
    std::fs::write(shared.join("volumes").join(format!("{uid}.raw")), content).unwrap();
    node.run(&["vm", "create", "web", "--volume", "disk", "--memory", memory, "--cpus", "1"]);
    if node_of(node) != "a" {
        node.run(&["migrate", "web", "--to", "a"]);
    }
    node.run(&["start", "web"]);
    eventually("the first numbers", || ticks(node).len() > 2);
}

fn share(node: &Daemon, path: &Path) {
    let spec = json!({"kind": "dir", "path": path, "shared": true});
    let pool = json!({"meta": {"name": "shared"}, "spec": spec}).to_string();
    let socket = node.data().join("api.sock");
    let answer = request(&socket, "POST", "/v1/pools", pool.as_bytes(), pool.len());
    assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    node.until(&["pool", "show", "shared"], "reached by all", |pool| {
        let reaches = |node: &&Value| node["usage"]["error"].is_null();
        pool["status"]["nodes"].as_array().is_some_and(|it| it.iter().filter(reaches).count() == 3)
    });
}

pub fn node_of(through: &Daemon) -> String {
    through.vm("web")["status"]["placement"]["node"].as_str().unwrap().to_owned()
}

/// The numbers that the guest has counted so far.
pub fn ticks(through: &Daemon) -> Vec<u64> {
    counted(&through.run(&["logs", "web"]))
}

/// The numbers that a serial log tells.
pub fn counted(log: &str) -> Vec<u64> {
    let ticks = log.split("tick ").skip(1).filter_map(|rest| rest.split_once(':'));
    ticks.filter_map(|(number, _)| number.parse().ok()).collect()
}

/// It has counted from the beginning without a gap, and goes on.
pub fn counts_on(through: &Daemon, what: &str) {
    assert_eq!(ticks(through).first(), Some(&0), "{what}");
    counts_beyond(through, 0, what);
}

/// It is the same guest that had come this far, and has left nothing out since. What it had said before
/// may be lost with the daemon to which it came.
pub fn counts_beyond(through: &Daemon, reached: u64, what: &str) {
    let before = ticks(through);
    let steady = before.windows(2).all(|pair| pair[1] == pair[0] + 1);
    assert!(steady && before.last() >= Some(&reached), "{what}, at {reached}: {before:?}");
    eventually(&format!("{what}: another number"), || ticks(through).len() > before.len() + 3);
}

/// QEMU's processes of the VM, on all nodes: they share a machine here.
pub fn processes(vm: &Value) -> usize {
    let uid = vm["meta"]["uid"].as_str().unwrap();
    let lines = std::fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| {
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        Some(String::from_utf8_lossy(&line).into_owned())
    });
    lines.filter(|line| line.starts_with("qemu-system") && line.contains(uid)).count()
}

#[test]
fn a_guest_counts_on_while_it_goes_to_another_node_and_back() {
    let (_dir, [a, b, c]) = counting();
    let said = a.run(&["migrate", "web", "--to", "b"]);
    assert!(said.contains("VM \"web\" is on node \"b\"; ") && said.contains("downtime"), "{said}");
    assert_eq!(node_of(&c), "b");
    for node in [&a, &b, &c] {
        counts_on(node, "after the first move");
    }
    let said = b.refused(4, &["migrate", "web", "--to", "b"]);
    assert!(said.contains("it is there already"), "{said}");
    a.refused(3, &["migrate", "web", "--to", "x"]);

    let said = c.refused(4, &["migrate", "web", "--to", "c", "--max-downtime", "5ms"]);
    assert!(said.contains("downtime would be") && said.contains("try `--max-downtime"), "{said}");
    assert_eq!(node_of(&c), "b");
    counts_on(&c, "not as wished");

    c.run(&["migrate", "web"]);
    assert_ne!(node_of(&c), "b", "the scheduler chooses another one");
    counts_on(&c, "after the second move");
    eventually("one process", || processes(&c.vm("web")) == 1);

    c.run(&["pause", "web"]);
    c.run(&["migrate", "web", "--to", "b"]);
    assert_eq!(state_of(&c.vm("web")), "paused");
    c.run(&["resume", "web"]);
    counts_on(&c, "paused on its way");
    c.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
    c.run(&["migrate", "web", "--to", "a"]);
    c.run(&["start", "web"]);
    assert_eq!(node_of(&c), "a");
}

#[test]
fn a_guest_goes_only_where_its_cpu_is_to_be_had() {
    let (dir, [a, mut b, c]) = counting();
    let weak = dir.path().join("weak.toml");
    std::fs::write(&weak, "[qemu]\ncpu_without = [\"avx2\"]\n").unwrap();
    b.stop();
    b.say(&["--config", weak.to_str().unwrap()]);
    b.up();
    let level = |node: &Value| node["status"]["report"]["hypervisors"][0]["cpu"]["level"].clone();
    assert_eq!(level(&a.json(&["node", "show", "a"])), 3);
    a.until(&["node", "show", "b"], "what its CPU lacks", |node| level(node) == 2);
    let said = a.refused(4, &["migrate", "web", "--to", "b"]);
    assert!(said.contains("its CPUs lack avx2"), "{said}");
    a.run(&["migrate", "web", "--to", "c"]);
    counts_on(&a, "where nothing lacks");

    // What starts from now on can go everywhere,
    let again = || {
        a.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
        a.run(&["start", "web"]);
    };
    again();
    a.run(&["migrate", "web", "--to", "b"]);
    assert_eq!(node_of(&c), "b");
    // unless it is to have all that its host has.
    a.run(&["set", "web", "--cpu-model", "host"]);
    again();
    let said = a.refused(4, &["migrate", "web", "--to", "c"]);
    assert!(said.contains("its CPU model differs from the guest's"), "{said}");
}

#[test]
fn a_migration_that_is_cancelled_leaves_the_guest_in_one_place() {
    let (_dir, [_a, _b, c]) = counting();
    let task = c.run(&["migrate", "web", "--to", "b", "--no-wait"]).trim().to_owned();
    let cancelled = c.cli(&["task", "cancel", &task]).status.success();
    let ended = |task: &Value| task["status"]["state"] != "running";
    let ended = c.until(&["task", "show", &task], "over", ended);
    let arrived = ended["status"]["state"] == "succeeded";
    assert!(arrived || cancelled, "{ended}");
    assert_eq!(node_of(&c), if arrived { "b" } else { "a" });
    eventually("one process", || processes(&c.vm("web")) == 1);
    counts_on(&c, "cancelled");
}

#[test]
fn graphql_moves_a_guest_and_drains_its_node() {
    let (_dir, [a, _b, _c]) = counting();
    let order = |mutation: &str| {
        let query =
            json!({"query": format!("mutation {{ task: {mutation} {{ meta {{ name }} }} }}")});
        let answer = curl(&a, "/graphql").args(["--json", &query.to_string()]).output().unwrap();
        let answer: Value = serde_json::from_slice(&answer.stdout).unwrap();
        let task = answer["data"]["task"]["meta"]["name"].as_str();
        a.run(&["task", "wait", task.unwrap_or_else(|| panic!("{answer}"))]);
    };
    order("migrateVm(name: \"web\", input: {to: \"b\"})");
    assert_eq!(node_of(&a), "b");
    order("drainNode(name: \"b\")");
    assert_ne!(node_of(&a), "b");
    counts_on(&a, "after both");
}
