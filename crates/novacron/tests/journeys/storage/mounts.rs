//! A pool or repository whose disk is not mounted says so, and is not created again.

use std::fs;

use serde_json::Value;

use crate::support::daemon::{Daemon, FAKETIME, list_dir};

fn has_state(state: &str) -> impl Fn(&Value) -> bool {
    move |object| object["status"]["state"] == state
}

#[test]
fn a_local_pool_is_not_created_again_on_its_bare_mount_point() {
    let (mut daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let (mount_point, disk) = (dir.path().join("cold"), dir.path().join("disk"));
    daemon.run(&["pool", "create", "cold", "--path", mount_point.to_str().unwrap()]);
    daemon.until(&["pool", "show", "cold"], "a ready pool", has_state("ready"));
    fs::rename(&mount_point, &disk).unwrap();
    fs::create_dir(&mount_point).unwrap();
    // A change of a pool makes the node check at once.
    daemon.run(&["pool", "set", "cold", "--tier", "cold"]);
    let pool = daemon.until(&["pool", "show", "cold"], "a failed pool", has_state("failed"));
    assert!(
        pool["status"]["reason"].as_str().unwrap().contains("marker file is missing"),
        "{pool}"
    );

    daemon.stop();
    daemon.up();
    let created = daemon.cli(&[
        "volume",
        "create",
        "data",
        "--size",
        "1MiB",
        "--pool",
        "cold",
        "--timeout",
        "3s",
    ]);
    assert!(!created.status.success());
    assert_eq!(list_dir(&mount_point), [""; 0]);

    fs::rename(&disk, &mount_point).unwrap();
    daemon.run(&["pool", "set", "cold", "--tier", "warm"]);
    daemon.until(&["pool", "show", "cold"], "a ready pool", has_state("ready"));
}

#[test]
fn a_restored_state_waits_for_the_pool_that_may_have_an_archived_volume() {
    let (mut daemon, dir) = (Daemon::start(), tempfile::tempdir().unwrap());
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    daemon.run(&["pool", "create", "cold", "--path", &path("cold")]);
    daemon.until(&["pool", "show", "cold"], "a ready pool", has_state("ready"));
    daemon.run(&["repository", "create", "vault", "--path", &path("vault")]);
    daemon.run(&["backup", "key", "create", "default"]);
    daemon.run(&["volume", "create", "data", "--size", "1MiB"]);
    daemon.run(&["volume", "archive", "data"]);
    daemon.run(&["state", "backup", &path("state")]);
    daemon.run(&["volume", "recall", "data"]);
    let show = ["volume", "show", "data"];
    daemon.until(&show, "a deleted archive", |volume| volume["status"]["archive"].is_null());
    daemon.run(&["volume", "move", "data", "--pool", "cold"]);
    daemon.stop();

    fs::rename(path("cold"), path("disk")).unwrap();
    daemon.run(&["state", "restore", &path("state"), "--replace"]);
    daemon.up();
    let volume = daemon.until(&show, "a failed search", has_state("failed"));
    assert!(volume["status"]["reason"].as_str().unwrap().contains("pool \"cold\""), "{volume}");
    fs::rename(path("disk"), path("cold")).unwrap();
    let volume = daemon.until(&show, "a found volume", has_state("ready"));
    assert_eq!(volume["spec"]["pool"], "cold");
}

#[test]
fn a_repository_that_has_vanished_fails_its_periodic_check() {
    let dir = tempfile::tempdir().unwrap();
    let (data, vault, disk) =
        (dir.path().join("data"), dir.path().join("vault"), dir.path().join("disk"));
    let mut daemon = Daemon::stopped(&data, &[]);
    daemon.up();
    daemon.run(&["repository", "create", "vault", "--path", vault.to_str().unwrap()]);
    daemon.stop();
    fs::rename(&vault, &disk).unwrap();

    let later = daemon.env("LD_PRELOAD", FAKETIME).env("FAKETIME", "+11m");
    let mut daemon = later.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("NO_FAKE_STAT", "1");
    daemon.up();
    daemon.until(&["repository", "show", "vault"], "a failed repository", has_state("failed"));
    crate::support::daemon::eventually("a retry", || daemon.log().matches("retrying").count() > 1);
    assert!(!vault.exists());
    fs::rename(&disk, &vault).unwrap();
    daemon.until(&["repository", "show", "vault"], "a ready repository", has_state("ready"));
}
