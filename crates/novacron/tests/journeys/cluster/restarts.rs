//! Nodes that start again after their host name, address or membership has changed.

use std::path::Path;
use std::process::Command;

use super::membership::{free_address, server, three_voters, token};
use crate::support::daemon::{Daemon, eventually, novacron};

/// Starts a daemon that sees this host name.
fn start_on_host(data: &Path, host: &str) -> Daemon {
    let mut command = Command::new("unshare");
    command.args(["--uts", "sh", "-c", r#"hostname "$0" && exec "$@""#, host]);
    command.arg(novacron().get_program());
    let mut daemon = Daemon::stopped(data, &[]).with_command(command);
    daemon.up();
    daemon
}

/// Starts a stopped daemon again with another cluster address, which it returns.
fn spawn_moved(daemon: &mut Daemon) -> String {
    let address = free_address();
    *daemon = Daemon::stopped(daemon.data(), &["--cluster-listen", &address]);
    daemon.spawn();
    address
}

#[test]
fn a_node_keeps_its_name_when_the_host_is_renamed() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    start_on_host(&data, "first").stop();
    let assert_name_is_kept = |host| {
        let mut daemon = start_on_host(&data, host);
        assert_eq!(daemon.json(&["cluster", "status"])["members"][0]["name"], "first");
        daemon.stop();
    };
    assert_name_is_kept("second");
    // Older releases did not store the name.
    std::fs::remove_file(data.join("cluster/name.json")).unwrap();
    assert_name_is_kept("third");
}

#[test]
fn voters_rejoin_at_new_addresses_even_without_quorum() {
    let (_dir, [mut a, mut b, c]) = three_voters();
    a.kill();
    b.kill();
    let addresses = [spawn_moved(&mut a), spawn_moved(&mut b)];
    a.ready();
    b.ready();
    c.until(&["cluster", "status"], "the new addresses", |status| {
        addresses.iter().enumerate().all(|(n, address)| {
            let member = &status["members"][n];
            member["address"] == **address && member["reachable"] == true
        })
    });
    b.run(&["project", "create", "moved"]);
}

#[test]
fn a_worker_finds_its_only_voter_at_a_new_address() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let mut worker = server(dir.path(), "w", &["--join", &token(&a, &["--role", "worker"])]);
    worker.up();
    a.stop();
    spawn_moved(&mut a);
    a.ready();
    eventually("the worker follows the voter again", || {
        worker.log().matches("following the state of this replica").count() > 1
    });
}

#[test]
fn a_voter_that_was_removed_while_down_stops_with_the_reason() {
    let (_dir, [a, _b, mut c]) = three_voters();
    c.stop();
    a.run(&["cluster", "remove", "c", "--yes"]);
    c.spawn();
    let log = c.wait_for_exit();
    assert!(log.contains("was removed") && !log.contains("no quorum"), "{log}");
    assert!(c.fails_with(6, &["list"]).contains("was removed from its cluster"));
}

#[test]
fn a_node_that_starts_without_quorum_names_the_missing_voters() {
    let (_dir, [mut a, mut b, mut c]) = three_voters();
    for daemon in [&mut a, &mut b, &mut c] {
        daemon.kill();
    }
    c.spawn();
    eventually("the reason is reported", || {
        let message = c.fails_with(6, &["cluster", "status"]);
        message.contains("only 1 of 3 voters") && message.contains("\"a\" at 127.0.0.1:")
    });
    a.spawn();
    c.ready();
}

#[test]
fn a_removal_is_refused_before_the_confirmation() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let message = a.fails_with(4, &["cluster", "remove", "a"]);
    assert!(
        message.contains("only member that can vote") && !message.contains("--yes"),
        "{message}"
    );
}
