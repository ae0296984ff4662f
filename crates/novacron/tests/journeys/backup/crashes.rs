//! Backups that are interrupted by writes, stops, starts, cancellation and `kill -9`.

use serde_json::Value;

use super::fixture::{
    ShadowDisk, assert_same, back_up, create_repository, rescan_reason, restored_content,
    volume_content,
};
use crate::support::daemon::{Daemon, pid_of, signal, state_of};

/// Fills the disk with data that neither compresses nor deduplicates.
fn scramble(daemon: &Daemon) {
    daemon.sh("web", "dd if=/dev/urandom of=/dev/vda bs=1M count=32 conv=fsync 2>/dev/null");
}

/// Starts a slow backup and returns its task once it is uploading.
fn start_slow(daemon: &Daemon, name: &str, more: &[&str]) -> String {
    let create = ["backup", "create", "web", "--name", name, "--bandwidth", "2MiB", "--no-wait"];
    let task = daemon.run(&[&create[..], more].concat()).trim().to_owned();
    daemon.until(&["task", "show", &task], "uploading", |task| {
        task["status"]["live"]["step"] == "backing up"
    });
    task
}

fn wait_for(daemon: &Daemon, backup: &str) -> Value {
    let is_finished = |backup: &Value| {
        backup["status"]["state"] != "creating" && backup["status"]["location"].is_null()
    };
    daemon.until(&["backup", "show", backup], "finished", is_finished)["status"].clone()
}

fn current_content(daemon: &Daemon) -> Vec<u8> {
    daemon.run(&["snapshot", "create", "web", "now"]);
    let export = ["volume", "export", "data", "-", "--format", "raw", "--snapshot", "now"];
    let content = daemon.cli(&export).stdout;
    daemon.run(&["snapshot", "delete", "web", "now", "--yes"]);
    content
}

#[test]
fn writes_during_a_backup_are_not_in_it_and_full_scratch_space_fails_only_the_backup() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    daemon.run(&["volume", "resize", "data", "128MiB"]);
    daemon.sh("web", "dd if=/dev/urandom of=/dev/vda bs=1M count=96 conv=fsync 2>/dev/null");
    let overwrite = |text: &str| {
        let output = "dd of=/dev/vda bs=1M seek=64 conv=notrunc,fsync";
        daemon.sh("web", &format!("(yes {text} | head -c 33554432 | {output}) 2>/dev/null"));
    };
    start_slow(&daemon, "starved", &["--scratch-limit", "4MiB"]);
    daemon.fails_with(4, &["backup", "create", "web"]);
    overwrite("one");
    let status = wait_for(&daemon, "starved");
    assert!(status["reason"].as_str().unwrap().contains("scratch space is full"), "{status}");
    assert_eq!(state_of(&daemon.vm("web")), "running");

    daemon.sh("web", "dd if=/dev/urandom of=/dev/vda bs=1M count=64 conv=fsync 2>/dev/null");
    let before = current_content(&daemon);
    start_slow(&daemon, "during", &[]);
    overwrite("two");
    disk.write(&daemon, 0, 512, None);
    assert_eq!(wait_for(&daemon, "during")["state"], "ready");
    assert_same(&restored_content(&daemon, "during"), &before, "the instant");
    assert_eq!(rescan_reason(&back_up(&daemon, "after")), "");
    assert_same(&restored_content(&daemon, "after"), &current_content(&daemon), "afterwards");
}

#[test]
fn a_backup_completes_after_kills_a_stop_and_a_start() {
    let (mut daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    ShadowDisk::launch(&daemon, "qcow2", &[]);
    back_up(&daemon, "empty");

    scramble(&daemon);
    let task = start_slow(&daemon, "cancelled", &[]);
    daemon.run(&["task", "cancel", &task]);
    daemon.until(&["task", "show", &task], "cancelled", |it| it["status"]["state"] == "cancelled");
    start_slow(&daemon, "daemon", &[]);
    daemon.kill();
    daemon.up();
    let status = wait_for(&daemon, "daemon");
    assert_eq!((&status["state"], rescan_reason(&status["data"])), (&"ready".into(), ""));
    assert_same(&restored_content(&daemon, "daemon"), &current_content(&daemon), "daemon killed");

    scramble(&daemon);
    start_slow(&daemon, "qemu", &[]);
    signal(pid_of(&daemon.vm("web")), rustix::process::Signal::KILL);
    let status = wait_for(&daemon, "qemu");
    assert!(rescan_reason(&status["data"]).contains("crash"), "{status}");
    daemon.vm_until("web", "restarted", |vm| state_of(vm) == "running");
    assert_same(&restored_content(&daemon, "qemu"), &current_content(&daemon), "QEMU killed");

    scramble(&daemon);
    start_slow(&daemon, "power", &[]);
    daemon.run(&["stop", "web"]);
    daemon.run(&["start", "web"]);
    assert_eq!(wait_for(&daemon, "power")["state"], "ready");
    let content = current_content(&daemon);
    assert_same(&restored_content(&daemon, "power"), &content, "stopped and started");

    daemon.run(&["backup", "restore", "power", "--as", "copy", "--no-wait"]);
    daemon.kill();
    daemon.up();
    daemon.vm_until("copy", "restored", |vm| state_of(vm) == "stopped");
    assert_same(&volume_content(&daemon, "copy-data"), &content, "restore killed");
}

#[test]
fn a_disk_can_grow_after_a_crash_left_its_bitmap_inconsistent() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    ShadowDisk::launch(&daemon, "qcow2", &[]);
    back_up(&daemon, "one");
    // A restart stores the bitmap in the file, where the crash leaves it marked as in use.
    daemon.run(&["restart", "web"]);
    let pid = pid_of(&daemon.vm("web"));
    signal(pid, rustix::process::Signal::KILL);
    daemon.vm_until("web", "restarted", |vm| state_of(vm) == "running" && pid_of(vm) != pid);
    daemon.run(&["volume", "resize", "data", "64MiB"]);
    assert!(rescan_reason(&back_up(&daemon, "two")).contains("crash"));
}
