//! Tests with the binary of the last release, which `setup/previous-release` builds.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use novacron_store::version::KNOWN;

use crate::cluster::membership::{server, token};
use crate::migration::live::{assert_counts_beyond, count, node_of, ticks};
use crate::release::compatibility::fixture;
use crate::release::interface;
use crate::support::daemon::{Daemon, pid_of, state_of};

const NODES: [&str; 3] = ["a", "b", "c"];

fn previous_binary() -> PathBuf {
    let path = std::env::var_os("NOVACRON_PREVIOUS_BIN");
    path.expect("`make nightly AREA=release` sets NOVACRON_PREVIOUS_BIN").into()
}

#[test]
fn the_recorded_interface_is_that_of_the_release() {
    let items = interface::of(&previous_binary());
    let actual: String = items.into_iter().map(|item| item + "\n").collect();
    let Ok(recorded) = fs::read_to_string(fixture("interface.txt")) else {
        fs::write(fixture("interface.txt"), actual).unwrap();
        panic!("interface.txt was missing and has been written");
    };
    assert!(recorded == actual, "interface.txt was edited; delete it to have it written again");
}

#[test]
fn a_cluster_is_upgraded_one_node_at_a_time_under_running_guests() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes: Vec<Daemon> = Vec::new();
    for name in NODES {
        let token = nodes.first().map(|first| token(first, &[]));
        let join: Vec<&str> = token.iter().flat_map(|token| ["--join", token]).collect();
        let mut node =
            server(dir.path(), name, &join).with_command(Command::new(previous_binary()));
        node.up();
        nodes.push(node);
    }
    nodes[0].until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    count(&nodes[0], dir.path(), "32MiB");
    let pids = NODES.map(|name| start_guest_on(&nodes[0], name));

    for (index, name) in NODES.into_iter().enumerate() {
        let reached = *ticks(&nodes[0]).last().unwrap();
        nodes[index].stop();
        nodes[index].up();
        for (node, name) in nodes.iter().zip(NODES) {
            node.run(&["project", "create", &format!("step-{index}-by-{name}")]);
        }
        let guest = nodes[index].vm_until(name, "adopted", |vm| state_of(vm) == "running");
        assert_eq!(pid_of(&guest), pids[index], "the guest on {name} was restarted");
        assert_counts_beyond(&nodes[0], reached, &format!("after the upgrade of {name}"));
        if index == 0 {
            check_mixed_cluster(&nodes[0]);
        }
    }

    nodes[0].until(&["cluster", "status"], "all nodes ready", |status| {
        status["version"]["behind"].as_array().is_none_or(Vec::is_empty)
    });
    nodes[0].run(&["cluster", "activate"]);
    assert_eq!(nodes[0].json(&["cluster", "status"])["version"]["active"], KNOWN);
    token(&nodes[0], &["--uses", "2"]);
    for (name, pid) in NODES.into_iter().zip(pids) {
        nodes[0].run(&["pause", name]);
        assert_eq!(pid_of(&nodes[0].vm(name)), pid);
    }
}

/// Starts a VM that is named after its node, and returns its QEMU's pid.
fn start_guest_on(daemon: &Daemon, node: &str) -> u32 {
    daemon.run(&["node", "set", node, "--zone", node]);
    daemon.run(&["volume", "create", node, "--size", "1MiB", "--pool", "shared"]);
    daemon.run(&["vm", "create", node, "--volume", node, "--memory", "32MiB", "--zone", node]);
    daemon.run(&["start", node]);
    pid_of(&daemon.vm(node))
}

/// While only node `a` is upgraded, guests migrate between the versions and new features wait.
fn check_mixed_cluster(upgraded: &Daemon) {
    for target in ["b", "a"] {
        let reached = *ticks(upgraded).last().unwrap();
        upgraded.run(&["migrate", "web", "--to", target]);
        assert_eq!(node_of(upgraded), target);
        assert_counts_beyond(upgraded, reached, &format!("after the migration to {target}"));
    }
    upgraded.fails_with(4, &["cluster", "activate"]);
    let message =
        upgraded.fails_with(4, &["cluster", "token", "create", "--loopback", "--uses", "2"]);
    assert!(message.contains("cluster activate"), "{message}");
}
