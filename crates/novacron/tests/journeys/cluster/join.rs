//! `novacron cluster join` without the service. `release::first_run` has it with the package.

use std::fs;

use super::membership::{free_address, server, token};
use crate::support::daemon::Daemon;

#[test]
fn only_a_host_without_user_objects_joins() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = server(dir.path(), "a", &[]);
    first.up();
    let settings = dir.path().join("b.toml");
    let network = "allow_loopback = true\nmanage_firewall = false";
    fs::write(
        &settings,
        format!("name = 'b'\ncluster.listen = '{}'\n[network]\n{network}\n", free_address()),
    )
    .unwrap();
    let config = ["--config", settings.to_str().unwrap()];
    let mut second = Daemon::stopped(&dir.path().join("b"), &config);
    let token = token(&first, &[]);
    let join = [&["cluster", "join", &token][..], &config].concat();

    second.up();
    second.run(&["web"]);
    second.run(&["create", "web", "--cpus", "1", "--memory", "32MiB"]);
    second.run(&["user", "create", "ana"]);
    assert!(second.fails_with(4, &join).contains("VM \"web\""));
    second.run(&["delete", "web", "--yes"]);
    second.stop();
    let refused = second.fails_with(4, &join);
    assert!(refused.contains("user \"ana\""), "{refused}");

    second.up();
    second.run(&["user", "delete", "ana", "--yes"]);
    second.stop();
    assert!(second.run(&join).contains("node \"b\" has joined"));
    second.up();
    first.until(&["node", "list"], "two nodes", |nodes| nodes[1]["status"]["state"] == "ready");
    assert!(second.fails_with(4, &join).contains("already joined"));
}
