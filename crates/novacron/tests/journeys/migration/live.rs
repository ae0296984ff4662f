//! Live migration on shared storage, with a guest that prints a counter.

use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::membership::three_voters;
use crate::storage::images::request;
use crate::support::daemon::{Daemon, eventually, state_of};

/// A boot sector that prints a counter on the serial console.
const TICKER: &[u8] = include_bytes!("ticker/ticker.bin");

/// Three nodes with a shared pool, and the ticker VM running on the first.
fn cluster_with_ticker() -> (TempDir, [Daemon; 3]) {
    let (dir, nodes) = three_voters();
    count(&nodes[0], dir.path(), "32MiB");
    (dir, nodes)
}

/// Creates a shared pool in `dir` and starts the ticker as VM `web` on node `a`.
pub fn count(node: &Daemon, dir: &Path, memory: &str) {
    let shared = dir.join("shared");
    std::fs::create_dir(&shared).unwrap();
    create_shared_pool(node, &shared);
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
    eventually("the first ticks", || ticks(node).len() > 2);
}

fn create_shared_pool(node: &Daemon, path: &Path) {
    let spec = json!({"kind": "dir", "path": path, "shared": true});
    let pool = json!({"meta": {"name": "shared"}, "spec": spec}).to_string();
    let socket = node.data().join("api.sock");
    let response = request(&socket, "POST", "/v1/pools", pool.as_bytes(), pool.len());
    assert!(response.starts_with("HTTP/1.1 201"), "{response}");
    node.until(&["pool", "show", "shared"], "reachable from all nodes", |pool| {
        let reaches = |node: &&Value| node["usage"]["error"].is_null();
        pool["status"]["nodes"].as_array().is_some_and(|it| it.iter().filter(reaches).count() == 3)
    });
}

pub fn node_of(client: &Daemon) -> String {
    client.vm("web")["status"]["placement"]["node"].as_str().unwrap().to_owned()
}

/// The ticks that the guest has printed so far.
pub fn ticks(client: &Daemon) -> Vec<u64> {
    parse_ticks(&client.run(&["logs", "web"]))
}

/// Extracts the ticks from a serial log.
pub fn parse_ticks(log: &str) -> Vec<u64> {
    let ticks = log.split("tick ").skip(1).filter_map(|rest| rest.split_once(':'));
    ticks.filter_map(|(number, _)| number.parse().ok()).collect()
}

/// Asserts that the guest has counted from zero without a gap and is still counting.
pub fn assert_still_counting(client: &Daemon, what: &str) {
    assert_eq!(ticks(client).first(), Some(&0), "{what}");
    assert_counts_beyond(client, 0, what);
}

/// Asserts that the guest has passed `reached` without a gap and is still counting. Earlier output
/// may have been lost with a killed daemon.
pub fn assert_counts_beyond(client: &Daemon, reached: u64, what: &str) {
    let before = ticks(client);
    let consecutive = before.windows(2).all(|pair| pair[1] == pair[0] + 1);
    assert!(consecutive && before.last() >= Some(&reached), "{what}, at {reached}: {before:?}");
    eventually(&format!("{what}: another tick"), || ticks(client).len() > before.len() + 3);
}

/// The number of QEMU processes of the VM on all nodes, which share this machine.
pub fn processes(vm: &Value) -> usize {
    let uid = vm["meta"]["uid"].as_str().unwrap();
    let lines = std::fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| {
        let line = std::fs::read(entry.path().join("cmdline")).ok()?;
        Some(String::from_utf8_lossy(&line).into_owned())
    });
    lines.filter(|line| line.contains("/qemu-system") && line.contains(uid)).count()
}

#[test]
fn a_guest_keeps_running_while_it_migrates_to_another_node_and_back() {
    let (_dir, [a, b, c]) = cluster_with_ticker();
    let message = a.run(&["migrate", "web", "--to", "b"]);
    assert!(
        message.contains("VM \"web\" is on node \"b\"; ") && message.contains("downtime"),
        "{message}"
    );
    assert_eq!(node_of(&c), "b");
    for node in [&a, &b, &c] {
        assert_still_counting(node, "after the first move");
    }
    let message = b.fails_with(4, &["migrate", "web", "--to", "b"]);
    assert!(message.contains("it is there already"), "{message}");
    a.fails_with(3, &["migrate", "web", "--to", "x"]);

    let message = c.fails_with(4, &["migrate", "web", "--to", "c", "--max-downtime", "5ms"]);
    assert!(
        message.contains("downtime would be") && message.contains("CLI: `--max-downtime"),
        "{message}"
    );
    assert_eq!(node_of(&c), "b");
    assert_still_counting(&c, "after a refused migration");

    c.run(&["migrate", "web"]);
    assert_ne!(node_of(&c), "b", "the scheduler chooses another one");
    assert_still_counting(&c, "after the second move");
    eventually("one process", || processes(&c.vm("web")) == 1);

    c.run(&["pause", "web"]);
    c.run(&["migrate", "web", "--to", "b"]);
    assert_eq!(state_of(&c.vm("web")), "paused");
    c.run(&["resume", "web"]);
    assert_still_counting(&c, "after a paused migration");
    c.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
    c.run(&["migrate", "web", "--to", "a"]);
    c.run(&["start", "web"]);
    assert_eq!(node_of(&c), "a");
}

#[test]
fn a_guest_migrates_only_to_a_node_with_a_compatible_cpu() {
    let (dir, [a, mut b, c]) = cluster_with_ticker();
    let weak = dir.path().join("weak.toml");
    std::fs::write(&weak, "[qemu]\ncpu_without = [\"avx2\"]\n").unwrap();
    b.stop();
    b.add_args(&["--config", weak.to_str().unwrap()]);
    b.up();
    let level = |node: &Value| node["status"]["report"]["hypervisors"][0]["cpu"]["level"].clone();
    assert_eq!(level(&a.json(&["node", "show", "a"])), 3);
    a.until(&["node", "show", "b"], "its reduced CPU level", |node| level(node) == 2);
    let message = a.fails_with(4, &["migrate", "web", "--to", "b"]);
    assert!(message.contains("its CPUs lack avx2"), "{message}");
    a.run(&["migrate", "web", "--to", "c"]);
    assert_still_counting(&a, "on a compatible node");

    // A VM that starts from now on can migrate to any node,
    let restart = || {
        a.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
        a.run(&["start", "web"]);
    };
    restart();
    a.run(&["migrate", "web", "--to", "b"]);
    assert_eq!(node_of(&c), "b");
    // unless it uses the host CPU model.
    a.run(&["set", "web", "--cpu-model", "host"]);
    restart();
    let message = a.fails_with(4, &["migrate", "web", "--to", "c"]);
    assert!(message.contains("its CPU model differs from the guest's"), "{message}");
}

#[test]
fn a_migration_that_is_cancelled_leaves_the_guest_in_one_place() {
    let (_dir, [_a, _b, c]) = cluster_with_ticker();
    let task = c.run(&["migrate", "web", "--to", "b", "--no-wait"]).trim().to_owned();
    let cancelled = c.cli(&["task", "cancel", &task]).status.success();
    let ended = |task: &Value| task["status"]["state"] != "running";
    let ended = c.until(&["task", "show", &task], "finished", ended);
    let arrived = ended["status"]["state"] == "succeeded";
    assert!(arrived || cancelled, "{ended}");
    assert_eq!(node_of(&c), if arrived { "b" } else { "a" });
    eventually("one process", || processes(&c.vm("web")) == 1);
    assert_still_counting(&c, "cancelled");
}

#[test]
fn graphql_moves_a_guest_and_drains_its_node() {
    let (_dir, [a, _b, _c]) = cluster_with_ticker();
    let mutate = |mutation: &str| {
        let data = a.graphql(&format!("mutation {{ task: {mutation} {{ meta {{ name }} }} }}"));
        a.run(&["task", "wait", data["task"]["meta"]["name"].as_str().unwrap()]);
    };
    mutate("migrateVm(name: \"web\", input: {to: \"b\"})");
    assert_eq!(node_of(&a), "b");
    mutate("drainNode(name: \"b\")");
    assert_ne!(node_of(&a), "b");
    assert_still_counting(&a, "after both");
}
