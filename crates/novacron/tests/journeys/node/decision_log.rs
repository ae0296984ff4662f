//! The default log tells an operator what happened to an object, and nothing while the node is idle.

use std::time::Duration;

use crate::cluster::failover::wait_for_failover;
use crate::cluster::membership::three_voters;
use crate::migration::live;
use crate::support::daemon::{Daemon, eventually};

/// The lines of all nodes that contain `text`, in the order of their timestamps.
fn lines_with(nodes: &[Daemon], text: &str) -> Vec<String> {
    let logs: String = nodes.iter().map(Daemon::log).collect();
    let mut lines: Vec<_> =
        logs.lines().filter(|line| line.contains(text)).map(String::from).collect();
    lines.sort();
    lines
}

/// Waits until the lines about `subject` have these messages, in this order.
fn expect_messages(nodes: &[Daemon], subject: &str, messages: &[&str]) {
    eventually(&format!("{messages:?} for {subject}"), || {
        let mut lines = lines_with(nodes, subject).into_iter();
        messages.iter().all(|message| lines.any(|line| line.contains(message)))
    });
}

/// The field `task=ID` of the newest line about `object`.
fn task_of(nodes: &[Daemon], object: &str) -> String {
    let lines = lines_with(nodes, object);
    let (_, rest) = lines.iter().rev().find_map(|line| line.split_once("task=")).unwrap();
    format!("task={}", &rest[..uuid::fmt::Hyphenated::LENGTH])
}

#[test]
fn a_migration_a_backup_and_a_failover_can_be_followed_in_the_log() {
    let (dir, mut nodes) = three_voters();
    let vault = dir.path().join("vault");
    std::fs::create_dir(&vault).unwrap();
    nodes[0].run(&["repository", "create", "vault", "--path", vault.to_str().unwrap()]);
    live::count(&nodes[0], dir.path(), "32MiB");
    nodes[0].run(&["set", "web", "--ha", "restart"]);

    nodes[0].run(&["migrate", "web", "--to", "b"]);
    let task = task_of(&nodes, "vm/default/web");
    expect_messages(&nodes, &task, &["task started", "migration phase", "task succeeded"]);
    expect_messages(&nodes[1..2], &task, &["the guest has switched over to this node"]);

    nodes[0].run(&["backup", "create", "web", "--name", "monday"]);
    let task = task_of(&nodes, "backup/default/monday");
    expect_messages(&nodes, &task, &["starting a backup", "chose a full backup", "task succeeded"]);

    // This lasts for several rounds of leases, reports and metrics.
    std::thread::sleep(Duration::from_secs(5));
    let logged = lines_with(&nodes, "");
    std::thread::sleep(Duration::from_secs(20));
    let mut while_idle = lines_with(&nodes, "");
    // Alerts depend on the test machine, such as on its free space.
    while_idle.retain(|line| !logged.contains(line) && !line.contains("kind=\"alert."));
    assert!(while_idle.is_empty(), "{while_idle:#?}");

    let before = nodes[0].vm("web");
    nodes[1].lose_power();
    wait_for_failover(&nodes[0], &before);
    expect_messages(&nodes, "node/b", &["node.lost"]);
    expect_messages(&nodes, "vm/default/web", &["switched over", "vm.placed"]);
    expect_messages(&nodes, "vm/default/web", &["switched over", "starting the guest"]);
}
