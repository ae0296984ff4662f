//! Operations that delete or replace the only copy of a disk, a snapshot or a key.

use std::path::Path;

use super::writer::{create_pool, create_repository};
use crate::backup::fixture::{assert_same, volume_content};
use crate::cluster::membership::{server, token};
use crate::identity::tenants::split_args;
use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{Daemon, eventually, list_dir, pid_of, run_on_host};

/// A guest without a system starts in a second.
const CREATE_VM: &str = "create web --cpus 1 --memory 64MiB --disk 4MiB --no-ssh-key";

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&split_args(line))
}

fn volume_file(daemon: &Daemon, volume: &str) -> String {
    let uid = daemon.json(&["volume", "show", volume])["meta"]["uid"].take();
    format!("{}/pools/default/volumes/{}.qcow2", daemon.data().display(), uid.as_str().unwrap())
}

/// Fills one MiB of a volume that is not in use, and returns the volume's content.
fn write_at(daemon: &Daemon, volume: &str, mib: u8) -> Vec<u8> {
    let command = format!("write -P {} {mib}M 1M", mib + 1);
    run_on_host("qemu-io", &["-f", "qcow2", "-c", &command, &volume_file(daemon, volume)]);
    volume_content(daemon, volume)
}

/// Returns what the restore has printed, once the volume `data` has been found.
fn restore_state(daemon: &mut Daemon, file: &Path) -> String {
    daemon.stop();
    let printed = daemon.run(&["state", "restore", file.to_str().unwrap(), "--replace"]);
    daemon.up();
    daemon.until(&split_args("volume show data"), "the search", |volume| {
        volume["status"]["search_requested_at"].is_null()
    });
    printed
}

#[test]
fn a_backed_up_vm_keeps_its_snapshot_through_a_live_migration_and_a_live_move() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    create_repository(&a);
    run(&a, CREATE_VM);
    let content = write_at(&a, "web-root", 0);
    run(&a, "snapshot create web before");
    write_at(&a, "web-root", 1);

    create_pool(&a, "other", &["--path", dir.path().join("other").to_str().unwrap()]);
    let mut b = server(dir.path(), "b", &["--join", &token(&a, &[])]);
    b.up();
    a.until(&split_args("node show b"), "ready", |node| node["status"]["state"] == "ready");

    for command in ["volume move web-root --pool other", "migrate web --to b --pool default"] {
        run(&a, "backup create web");
        run(&a, "start web");
        run(&a, command);
        run(&a, "stop web --force --timeout 0s --yes");
    }
    run(&a, "snapshot restore web before --yes");
    assert_same(&volume_content(&a, "web-root"), &content, "the snapshot");
}

#[test]
fn a_volume_that_grew_after_the_restored_state_returns_whole_from_its_archive() {
    let mut daemon = Daemon::start();
    create_repository(&daemon);
    run(&daemon, "volume create data --size 8MiB");
    run(&daemon, "backup key create");
    let state = daemon.data().with_file_name("state");
    daemon.run(&["state", "backup", state.to_str().unwrap()]);
    run(&daemon, "volume resize data 16MiB");
    let content = write_at(&daemon, "data", 14);

    restore_state(&mut daemon, &state);
    assert_eq!(daemon.json(&split_args("volume show data"))["spec"]["size"], 16 << 20);
    daemon.until(&split_args("volume show data"), "ready", |volume| {
        volume["status"]["state"] == "ready"
    });
    run(&daemon, "volume archive data");

    // Now only the archive knows the size.
    restore_state(&mut daemon, &state);
    run(&daemon, "volume recall data");
    assert_same(&volume_content(&daemon, "data"), &content, "after the recall");
}

#[test]
fn a_restored_state_finds_a_volume_that_was_archived_from_a_full_pool() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SmallDisk::mount(&dir.path().join("data/pools/default"), 32);
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]);
    daemon.up();
    create_repository(&daemon);
    run(&daemon, "volume create data --size 8MiB");
    run(&daemon, "backup key create");
    let content = write_at(&daemon, "data", 1);
    let state = dir.path().join("state");
    daemon.run(&["state", "backup", state.to_str().unwrap()]);

    disk.fill(0);
    run(&daemon, "volume archive data");
    disk.free_space();

    restore_state(&mut daemon, &state);
    run(&daemon, "volume recall data");
    assert_same(&volume_content(&daemon, "data"), &content, "after the recall");
}

#[test]
fn an_older_state_does_not_replace_the_backup_with_the_newest_key() {
    let mut daemon = Daemon::start();
    run(&daemon, "volume create plain --size 4MiB");
    let content = write_at(&daemon, "plain", 0);
    run(&daemon, "volume clone plain data --encrypted");
    let old_state = daemon.data().with_file_name("state");
    daemon.run(&["state", "backup", old_state.to_str().unwrap()]);
    run(&daemon, "volume rotate-key data");

    // A daemon backs up the keys when it starts.
    daemon.stop();
    let interim = daemon.data().join("backups/state-interim.backup");
    let _ = std::fs::remove_file(&interim);
    daemon.up();
    eventually("a backup with the new key", || interim.exists());

    let printed = restore_state(&mut daemon, &old_state);
    assert!(printed.contains(interim.to_str().unwrap()), "{printed}");
    let kept = daemon.data().join("backups/kept");
    eventually("the kept backup", || !list_dir(&kept).is_empty());

    restore_state(&mut daemon, &kept.join(&list_dir(&kept)[0]));
    run(&daemon, "volume clone data copy --encrypted=false");
    assert_same(&volume_content(&daemon, "copy"), &content, "with the kept key");
}

#[test]
fn a_new_cluster_gives_the_plain_name_to_the_newest_archive() {
    let old = Daemon::start();
    let offsite = old.data().with_file_name("offsite");
    let add_offsite = ["repository", "create", "offsite", "--path", offsite.to_str().unwrap()];
    create_repository(&old);
    old.run(&add_offsite);
    run(&old, "volume create data --size 4MiB");
    for mib in 0..2 {
        write_at(&old, "data", mib);
        run(&old, "volume archive data --repository vault");
        run(&old, "backup sync --from vault --to offsite");
        run(&old, "volume recall data");
    }
    let key = old.data().with_file_name("key");
    std::fs::write(&key, run(&old, "backup key export")).unwrap();

    let new = Daemon::start();
    new.run(&add_offsite);
    new.run(&["backup", "key", "import", key.to_str().unwrap(), "--repository", "offsite"]);
    run(&new, "backup restore data-archive");
    assert_same(&volume_content(&new, "data"), &volume_content(&old, "data"), "the archive");

    let listed = run(&new, "backup list");
    let outdated =
        listed.split_whitespace().find(|word| word.starts_with("data-archive-")).unwrap();
    let output = new.cli(&["backup", "restore", outdated, "--name", "outdated"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("is a newer archive"), "{output:?}");
}

#[test]
fn a_lost_snapshot_stops_no_guest_and_is_marked_by_the_next_daemon() {
    let mut daemon = Daemon::start();
    run(&daemon, CREATE_VM);
    run(&daemon, "snapshot create web intact");
    run(&daemon, "snapshot create web lost");
    let show = split_args("snapshot show web lost");
    let tag = daemon.json(&show)["meta"]["uid"].take();
    run_on_host(
        "qemu-img",
        &["snapshot", "-d", tag.as_str().unwrap(), &volume_file(&daemon, "web-root")],
    );

    run(&daemon, "start web");
    let pid = pid_of(&daemon.vm("web"));
    let refused = daemon.cli(&split_args("snapshot restore web lost --stop --yes"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains(r#"disk "root""#), "{refused:?}");
    assert_eq!(pid_of(&daemon.vm("web")), pid);

    daemon.kill();
    daemon.up();
    daemon.until(&show, "the mark", |snapshot| snapshot["status"]["state"] == "failed");
    assert_eq!(daemon.json(&split_args("snapshot show web intact"))["status"]["state"], "ready");
    run(&daemon, "snapshot delete web lost --yes");
}

#[test]
fn a_snapshot_that_waits_for_a_clone_is_taken_when_the_clone_ends() {
    let dir = tempfile::tempdir().unwrap();
    let path = std::env::var("PATH").unwrap();
    let gate = dir.path().join("gate");
    let script = format!(
        "#!/bin/sh\nwhile [ -e {} ]; do sleep 0.05; done\nPATH='{path}' exec qemu-img \"$@\"\n",
        gate.display()
    );
    std::fs::write(dir.path().join("qemu-img"), script).unwrap();
    run_on_host("chmod", &["+x", dir.path().join("qemu-img").to_str().unwrap()]);

    let path = format!("{}:{path}", dir.path().display());
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]).env("PATH", &path);
    daemon.up();
    run(&daemon, CREATE_VM);

    std::fs::write(&gate, "").unwrap();
    run(&daemon, "clone web copy --no-wait");
    let task = run(&daemon, "snapshot create web before --no-wait");
    std::fs::remove_file(&gate).unwrap();

    run(&daemon, &format!("task wait {} --timeout 30s", task.trim()));
    daemon.until(&["snapshot", "list", "web"], "a ready snapshot", |snapshots| {
        snapshots[0]["status"]["state"] == "ready"
    });
}
