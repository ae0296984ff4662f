//! Tests with the binaries of the releases, which `setup/previous-release` builds.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use novacron_store::version::KNOWN;

use crate::cluster::membership::{server, token};
use crate::migration::live::{assert_counts_beyond, count, node_of, ticks};
use crate::release::compatibility::{Release, V0_1, V0_2, V0_3, V0_4};
use crate::release::interface;
use crate::support::daemon::{Daemon, checkout, pid_of, state_of};

const NODES: [&str; 3] = ["a", "b", "c"];

pub fn binary_of(release: Release) -> PathBuf {
    let mut build = Command::new(checkout().join("setup/previous-release"));
    let output = build.arg(release.0).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end().into()
}

fn check_recorded_interface(release: Release) {
    let items = interface::of(&binary_of(release));
    let actual: String = items.into_iter().map(|item| item + "\n").collect();
    let Ok(recorded) = fs::read_to_string(release.fixture("interface.txt")) else {
        fs::write(release.fixture("interface.txt"), actual).unwrap();
        panic!("interface.txt was missing and has been written");
    };
    assert!(recorded == actual, "interface.txt was edited; delete it to have it written again");
}

#[test]
fn the_recorded_interface_is_that_of_release_0_1() {
    check_recorded_interface(V0_1);
}

#[test]
fn the_recorded_interface_is_that_of_release_0_2() {
    check_recorded_interface(V0_2);
}

#[test]
fn the_recorded_interface_is_that_of_release_0_3() {
    check_recorded_interface(V0_3);
}

#[test]
fn the_recorded_interface_is_that_of_release_0_4() {
    check_recorded_interface(V0_4);
}

#[test]
fn a_cluster_of_release_0_1_is_upgraded_under_running_guests() {
    upgrade_one_node_at_a_time(V0_1, |upgraded| {
        let message =
            upgraded.fails_with(4, &["cluster", "token", "create", "--loopback", "--uses", "2"]);
        assert!(message.contains("cluster activate"), "{message}");
    });
}

#[test]
fn a_cluster_of_release_0_2_is_upgraded_under_running_guests() {
    upgrade_one_node_at_a_time(V0_2, |upgraded| {
        let path = upgraded.data().with_file_name("vault");
        let created =
            upgraded.json(&["repository", "create", "vault", "--path", path.to_str().unwrap()]);
        assert!(created["status"]["check"]["succeeded_at"].is_null(), "a field of version 5");
    });
}

#[test]
fn a_cluster_of_release_0_4_is_upgraded_under_running_guests() {
    upgrade_one_node_at_a_time(V0_4, |upgraded| {
        assert_eq!(upgraded.json(&["cluster", "status"])["version"]["active"], 6);
    });
}

/// `check_features_wait` runs while only the first node is upgraded.
fn upgrade_one_node_at_a_time(release: Release, check_features_wait: fn(&Daemon)) {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes: Vec<Daemon> = Vec::new();
    for name in NODES {
        let token = nodes.first().map(|first| token(first, &[]));
        let join: Vec<&str> = token.iter().flat_map(|token| ["--join", token]).collect();
        let mut node =
            server(dir.path(), name, &join).with_command(Command::new(binary_of(release)));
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
            check_features_wait(&nodes[0]);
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

/// While only node `a` is upgraded, guests migrate between the versions.
fn check_mixed_cluster(upgraded: &Daemon) {
    for target in ["b", "a"] {
        let reached = *ticks(upgraded).last().unwrap();
        upgraded.run(&["migrate", "web", "--to", target]);
        assert_eq!(node_of(upgraded), target);
        assert_counts_beyond(upgraded, reached, &format!("after the migration to {target}"));
    }
    upgraded.fails_with(4, &["cluster", "activate"]);
}
