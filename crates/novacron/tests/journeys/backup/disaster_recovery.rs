//! A policy replicates to a second repository, and another cluster tests, fails over and back.

use std::fs;
use std::path::Path;

use super::boot_tests::{bootable_disk, create_vm, names};
use super::fixture::{assert_same, create_repository, volume_content};
use crate::cluster::membership::{server, token};
use crate::support::daemon::{Daemon, list_dir};

fn connect(daemon: &Daemon, repository: &str, directory: &Path) {
    let path = directory.join(repository);
    daemon.run(&["repository", "create", repository, "--path", path.to_str().unwrap()]);
}

fn backups_in(daemon: &Daemon, repository: &str) -> usize {
    let backups = daemon.json(&["backup", "list"]);
    backups.as_array().unwrap().iter().filter(|it| it["spec"]["repository"] == repository).count()
}

/// Protects `db` on a voter and `web` on a worker, then loses that cluster. Returns the key.
fn replicate_and_lose_the_cluster(outside: &Path) -> String {
    let data = tempfile::tempdir().unwrap();
    let mut primary = server(data.path(), "a", &[]);
    primary.up();
    create_vm(&primary, outside, "db", &bootable_disk("db"), &[]);
    let join_token = token(&primary, &["--role", "worker"]);
    let mut worker = server(data.path(), "w", &["--join", &join_token]);
    worker.up();
    primary.until(&["node", "show", "w"], "ready", |node| node["status"]["state"] == "ready");
    primary.run(&["node", "set", "w", "--zone", "far"]);
    create_vm(&primary, outside, "web", &bootable_disk("web"), &["--zone", "far"]);
    create_repository(&primary, &outside.join("vault"));
    let create = ["backup", "policy", "create", "nightly", "--label", "tier=db", "--paused"];
    primary.run(&[&create[..], &["--keep-last", "1"]].concat());
    connect(&primary, "offsite", outside);
    primary.run(&["backup", "policy", "set", "nightly", "--replicate-to", "offsite"]);
    for _ in 0..2 {
        primary.run(&["backup", "policy", "run", "nightly"]);
        assert_eq!((backups_in(&primary, "vault"), backups_in(&primary, "offsite")), (2, 2));
    }
    let synced = primary.run(&["backup", "sync", "--from", "vault", "--to", "offsite"]);
    assert!(synced.contains("copied: 0, stored: 0 B"), "{synced}");
    let key = primary.run(&["backup", "key", "export"]);
    drop((worker, primary));
    fs::remove_dir_all(outside.join("vault")).unwrap();
    key
}

/// A new cluster with the key and the plan `shop`.
fn standby(outside: &Path, key: &str, more: &[&str]) -> Daemon {
    let (daemon, key_file) = (Daemon::start(), outside.join("key"));
    fs::write(&key_file, key).unwrap();
    connect(&daemon, "offsite", outside);
    daemon.run(&["backup", "key", "import", key_file.to_str().unwrap()]);
    daemon.run(&["network", "create", "standby"]);
    let plan = ["dr", "create", "shop", "--repository", "offsite", "--vm", "db", "--vm", "web"];
    daemon.run(&[&plan[..], &["--network", "user=standby"], more].concat());
    daemon.until(&["dr", "show", "shop"], "a scan", |plan| plan["status"]["state"] == "ready");
    daemon
}

#[test]
fn a_second_cluster_tests_and_fails_over_from_the_replica_and_a_third_takes_the_vms_back() {
    let outside = tempfile::tempdir().unwrap();
    let key = replicate_and_lose_the_cluster(outside.path());

    let second = standby(outside.path(), &key, &[]);
    let tested = second.json(&["dr", "test", "shop"]);
    let up_after = |n: usize| tested["status"]["last_test"]["vms"][n]["up_after_ms"].as_u64();
    assert!(up_after(0).unwrap() < up_after(1).unwrap());
    assert!(tested["status"]["rto"]["duration_ms"].as_u64() >= up_after(1));
    assert!(names(&second, &["list"]).is_empty());

    second.run(&["dr", "failover", "shop"]);
    assert_eq!(second.vm("web")["spec"]["nics"][0]["network"], "standby");
    second.run(&["stop", "db", "web", "--force", "--yes", "--timeout", "1s"]);
    assert_same(&volume_content(&second, "db-root"), &bootable_disk("db"), "after the failover");

    second.run(&["backup", "create", "db", "--name", "final"]);
    let third = standby(outside.path(), &key, &["--instant"]);
    let plan = third.json(&["dr", "failover", "shop"]);
    assert_eq!(plan["status"]["last_failover"]["vms"][0]["backup"], "final");
    assert_eq!(third.vm("db")["status"]["state"], "running");

    let identity = |daemon: &Daemon| {
        let spec = daemon.vm("db")["spec"].take();
        [spec["smbios_uuid"].clone(), spec["nics"][0]["mac"].clone()]
    };
    assert!(identity(&second).iter().all(serde_json::Value::is_string));
    assert_eq!(identity(&third), identity(&second));

    // The identity is taken now, which must not stop a failover.
    second.run(&["vm", "rename", "db", "earlier"]);
    second.run(&["dr", "create", "again", "--repository", "offsite", "--vm", "db"]);
    second.run(&["dr", "test", "again"]);
    second.run(&["dr", "failover", "again"]);
    assert!(identity(&second).iter().all(serde_json::Value::is_null));
}

#[test]
fn a_backup_that_vanishes_is_forgotten_by_other_clusters_and_damaged_on_its_own() {
    let (own, other, outside) = (Daemon::start(), Daemon::start(), tempfile::tempdir().unwrap());
    let (directory, key_file) = (outside.path(), outside.path().join("key"));
    connect(&own, "offsite", directory);
    connect(&other, "offsite", directory);
    create_vm(&own, directory, "db", &bootable_disk("db"), &[]);
    let backup = |name: &str| own.json(&["backup", "create", "db", "--name", name]);
    let (_, _, lost) = (backup("expired"), backup("kept"), backup("lost"));
    fs::write(&key_file, own.run(&["backup", "key", "export"])).unwrap();
    other.run(&["backup", "key", "import", key_file.to_str().unwrap()]);
    other.run(&["backup", "scan"]);
    assert_eq!(names(&other, &["backup", "list"]), ["expired", "kept", "lost"]);

    own.run(&["backup", "delete", "expired", "--yes"]);
    let namespaces = directory.join("offsite/namespaces");
    let manifests = namespaces.join(&list_dir(&namespaces)[0]).join("backups");
    fs::remove_file(manifests.join(lost["status"]["data"]["id"].as_str().unwrap())).unwrap();
    other.run(&["dr", "create", "shop", "--repository", "offsite", "--vm", "db"]);
    other.run(&["backup", "scan"]);
    assert_eq!(names(&other, &["backup", "list"]), ["kept"]);
    let message = own.fails_with(4, &["backup", "verify"]);
    assert!(message.contains("\"lost\"") && !message.contains("\"kept\""), "{message}");
}
