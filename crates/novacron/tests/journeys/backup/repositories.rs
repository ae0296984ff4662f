//! Full repositories, wrong keys, and the separation of projects.

use std::fs;

use super::fixture::{assert_same, back_up, create_repository, volume_content};
use super::recovery::{create_vm, packs};
use crate::identity::tenants::split_args;
use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{Daemon, list_dir};

#[test]
fn a_full_repository_fails_the_backup_and_can_still_be_pruned() {
    let (daemon, outside) = (Daemon::start(), tempfile::tempdir().unwrap());
    let small = SmallDisk::mount(&outside.path().join("small"), 8);
    create_repository(&daemon, &small.0.join("vault"));
    let content = create_vm(&daemon, outside.path(), &[]);
    back_up(&daemon, "one");
    back_up(&daemon, "two");
    small.fill(0);
    let failed = daemon.cli(&["backup", "create", "web", "--name", "three"]);
    let message = String::from_utf8_lossy(&failed.stderr);
    assert!(message.contains("the repository is full"), "{message}");
    daemon.run(&["backup", "restore", "one", "--as", "copy"]);
    assert_same(&volume_content(&daemon, "copy-root"), &content, "from a full repository");
    daemon.run(&["backup", "delete", "one", "two", "three", "--yes"]);
    daemon.run(&["backup", "prune", "--grace", "0s"]);
    assert!(packs(&small.0.join("vault")).is_empty());
    small.free_space();
    back_up(&daemon, "four");
}

#[test]
fn a_project_finds_only_the_backups_of_its_own_keys() {
    let (daemon, outside) = (Daemon::start(), tempfile::tempdir().unwrap());
    let (vault, key) = (outside.path().join("vault"), outside.path().join("key"));
    create_repository(&daemon, &vault);
    create_vm(&daemon, outside.path(), &[]);
    back_up(&daemon, "secret");
    let other = |line: &str| daemon.run(&split_args(&format!("--project other {line}")));
    daemon.run(&["project", "create", "other"]);
    other("create web --disk 8MiB --memory 64MiB");
    other("backup create web --name own");
    assert_eq!(list_dir(&vault.join("namespaces")).len(), 2);
    assert!(other("backup scan").contains("found: 1, new to the project: 0"));
    daemon.fails_with(3, &split_args("--project other backup restore secret --as copy"));
    daemon.fails_with(3, &split_args("--project other backup attach secret"));

    let exported = daemon.run(&["backup", "key", "export"]);
    let import = format!("--project other backup key import {} --name given", key.display());
    fs::write(&key, &exported[..exported.len() - 5]).unwrap();
    let truncated = daemon.cli(&split_args(&import));
    assert!(String::from_utf8_lossy(&truncated.stderr).contains("copy the whole key"));
    fs::write(&key, &exported).unwrap();
    daemon.run(&split_args(&import));
    assert!(other("backup scan").contains("found: 2, new to the project: 1"));
    assert!(!daemon.log().contains(exported.trim()));
}
