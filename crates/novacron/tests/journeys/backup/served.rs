//! Guests that read from the repository: instant restores and attached backups.

use std::fs;

use rustix::process::Signal;

use super::fixture::{
    ShadowDisk, assert_same, back_up, create_repository, device, restored_content, volume_content,
};
use crate::support::daemon::{Daemon, eventually, pid_of, processes, signal};

/// The pids of the NBD servers of a volume.
fn servers(daemon: &Daemon, volume: &str) -> impl Fn() -> Vec<u32> + use<> {
    let volume = daemon.json(&["volume", "show", volume]);
    let uid = volume["meta"]["uid"].as_str().unwrap().to_owned();
    move || processes(&["nbd-server", &uid])
}

/// The checksum of the first 8 MiB of a disk, as the guest reads them.
fn checksum(daemon: &Daemon, serial: &str) -> String {
    let read = format!("dd if=/dev/{} bs=1M count=8 iflag=direct", device(daemon, serial));
    daemon.sh("web", &format!("{read} 2>/dev/null | md5sum"))
}

fn wait_until_filled(daemon: &Daemon, volume: &str) {
    daemon.until(&["volume", "show", volume], "filled", |it| it["status"]["restoring"].is_null());
}

#[test]
fn an_instant_restore_survives_kills_of_the_daemon_the_server_and_the_guest() {
    let (mut daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "raw", &[]);
    disk.write(&daemon, 1000, 6000, Some("backed-up"));
    let expected = checksum(&daemon, "data");
    back_up(&daemon, "one");
    daemon.run(&["delete", "web", "--force", "--yes"]);

    daemon.run(&["backup", "restore", "one", "--instant", "--bandwidth", "64KiB"]);
    let servers = servers(&daemon, "web-data");
    let (first, guest) = (servers(), pid_of(&daemon.vm("web")));
    for refused in [
        &["backup", "delete", "one", "--yes"][..],
        &["backup", "create", "web"],
        &["snapshot", "create", "web", "early"],
        &["volume", "resize", "web-data", "1GiB"],
        &["volume", "detach", "web-data", "web"],
    ] {
        assert!(daemon.fails_with(4, refused).contains("backup \"one\""), "{refused:?}");
    }
    daemon.kill();
    daemon.up();
    assert_eq!(checksum(&daemon, "data"), expected);
    assert_eq!(servers(), first, "the new daemon adopts the server");
    signal(first[0], Signal::KILL);
    assert_eq!(checksum(&daemon, "data"), expected);
    assert_eq!(pid_of(&daemon.vm("web")), guest);

    disk.write(&daemon, 6500, 3, Some("written-meanwhile"));
    disk.write(&daemon, 4096, 512, None);
    signal(guest, Signal::KILL);
    daemon.vm_until("web", "restarted", |vm| {
        vm["status"]["state"] == "running" && pid_of(vm) != guest
    });
    disk.write(&daemon, 6000, 1, Some("after-the-crash"));
    daemon.run(&["stop", "web"]);
    wait_until_filled(&daemon, "web-data");
    daemon.run(&["backup", "delete", "one", "--yes"]);
    assert_same(&volume_content(&daemon, "web-data"), &disk.0, "filled while stopped");
    eventually("the server's exit", || servers().is_empty());
}

#[test]
fn an_instant_restore_completes_under_a_running_guest() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 0, 7000, Some("backed-up"));
    back_up(&daemon, "one");
    daemon.run(&["delete", "web", "--force", "--yes"]);
    daemon.run(&["volume", "delete", "data", "--yes"]);
    daemon.run(&["backup", "restore", "one", "--instant", "--bandwidth", "2MiB"]);
    let guest = pid_of(&daemon.vm("web"));
    disk.write(&daemon, 6900, 300, Some("written-meanwhile"));
    wait_until_filled(&daemon, "web-data");
    disk.write(&daemon, 0, 1, Some("afterwards"));
    assert_eq!(pid_of(&daemon.vm("web")), guest, "the guest kept running");
    daemon.run(&["backup", "delete", "one", "--yes"]);
    daemon.run(&["backup", "prune", "--grace", "0s"]);
    back_up(&daemon, "two");
    assert_same(&restored_content(&daemon, "two"), &disk.0, "without the first backup");
}

#[test]
fn an_attached_backup_is_read_only_and_stays_out_of_new_backups() {
    let (daemon, outside) = (Daemon::start(), tempfile::tempdir().unwrap());
    let (vault, away) = (outside.path().join("vault"), outside.path().join("away"));
    create_repository(&daemon, &vault);
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 10, 2000, Some("old"));
    let old = checksum(&daemon, "data");
    back_up(&daemon, "one");
    disk.write(&daemon, 10, 2000, Some("new"));

    fs::rename(&vault, &away).unwrap();
    let failed = daemon.cli(&["backup", "attach", "one", "--as", "broken"]);
    assert!(String::from_utf8_lossy(&failed.stderr).contains("not a backup repository"));
    daemon.run(&["backup", "detach", "broken"]);
    fs::rename(&away, &vault).unwrap();

    assert!(daemon.run(&["backup", "attach", "one"]).contains("volume \"web-backup\""));
    let servers = servers(&daemon, "web-backup");
    assert_eq!(checksum(&daemon, "backup"), old);
    let read_only = format!("cat /sys/block/{}/ro", device(&daemon, "backup"));
    assert_eq!(daemon.sh("web", &read_only).trim(), "1");
    assert_eq!(back_up(&daemon, "two")["disks"].as_array().unwrap().len(), 1);
    daemon.run(&["backup", "restore", "two", "--as", "copy"]);
    assert_same(&volume_content(&daemon, "copy-data"), &disk.0, "the VM's own disk");
    daemon.fails_with(4, &["backup", "delete", "one", "--yes"]);
    daemon.run(&["restart", "web"]);
    assert_eq!(checksum(&daemon, "backup"), old);

    daemon.fails_with(2, &["backup", "detach", "data"]);
    daemon.run(&["backup", "detach", "web-backup"]);
    eventually("the server's exit", || servers().is_empty());
    daemon.run(&["backup", "delete", "one", "--yes"]);
}

#[test]
fn damage_that_a_guest_reads_from_an_attached_backup_marks_the_backup() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 10, 2000, Some("old"));
    back_up(&daemon, "one");
    daemon.run(&["backup", "attach", "one"]);
    let show = ["backup", "show", "one"];
    assert_eq!(daemon.json(&show)["status"]["state"], "ready");

    for pack in super::recovery::packs(vault.path()) {
        let mut bytes = fs::read(&pack).unwrap();
        let half = bytes.len() / 2;
        bytes[..half].fill(0);
        fs::write(pack, bytes).unwrap();
    }
    checksum(&daemon, "backup");

    daemon.until(&show, "the mark", |backup| backup["status"]["state"] == "damaged");
    let volume = daemon.json(&["volume", "show", "web-backup"]);
    assert!(volume["status"]["reason"].as_str().unwrap().contains("is damaged"), "{volume}");
    daemon.run(&["backup", "detach", "web-backup"]);
}
