//! Encrypted volumes after the restore of a state that has, or lacks, their keys.

use std::path::Path;

use novacron_raft::BackupDir;

use super::{decrypted, files_with, launch, run};
use crate::backup::fixture::{assert_same, back_up};
use crate::identity::tenants::split_args;
use crate::storage::writer::create_repository;
use crate::support::daemon::{Daemon, eventually};

fn restore_state(daemon: &mut Daemon, file: &Path) {
    daemon.kill();
    daemon.run(&["state", "restore", file.to_str().unwrap(), "--replace"]);
    daemon.up();
    daemon.until(&split_args("volume show data"), "the search", |volume| {
        volume["status"]["search_requested_at"].is_null()
    });
}

#[test]
fn the_newest_automatic_state_backup_has_the_rotated_key() {
    let mut daemon = Daemon::start();
    let disk = launch(&daemon);
    run(&daemon, "stop web");
    run(&daemon, "volume rotate-key data");
    let volume = daemon.json(&split_args("volume show data"));
    let rotated = format!(r#""rotation":{}"#, volume["status"]["key_rotation"]);
    let backups = BackupDir::new(daemon.data().join("backups"), 7);
    eventually("a backup with the new key", || {
        !files_with(&rotated, &[&backups.newest().unwrap()]).is_empty()
    });
    restore_state(&mut daemon, &backups.newest().unwrap());
    assert_same(&decrypted(&daemon, "data"), &disk.0, "after the state restore");
}

#[test]
fn without_the_key_a_backup_is_restored_only_as_an_encrypted_copy() {
    let mut daemon = Daemon::start();
    create_repository(&daemon);
    let disk = launch(&daemon);
    run(&daemon, "stop web");
    back_up(&daemon, "early");
    let state = daemon.data().with_file_name("state.backup");
    daemon.run(&["state", "backup", state.to_str().unwrap()]);
    run(&daemon, "volume rotate-key data");
    restore_state(&mut daemon, &state);
    let refusal = |line: &str| String::from_utf8(daemon.cli(&split_args(line)).stderr).unwrap();
    let message = refusal("backup restore early --in-place --yes");
    assert!(message.contains("key does not open it") && message.contains("unchanged"), "{message}");
    run(&daemon, "backup restore early --disk data --as copy");
    assert_same(&decrypted(&daemon, "copy"), &disk.0, "without the old volume's key");

    run(&daemon, "delete web --yes");
    run(&daemon, "volume delete data --yes");
    run(&daemon, "volume create data --size 32MiB");
    run(&daemon, "vm create web --memory 32MiB --volume data");
    let message = refusal("backup restore early --in-place --name web --yes");
    assert!(message.contains(r#"was encrypted, but volume "data" is not"#), "{message}");
}
