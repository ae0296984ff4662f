//! Snapshots with memory: a real guest continues where it was, on the hardware that it had.

use std::os::unix::fs::FileExt;

use crate::support::daemon::{Daemon, eventually, state_of};

/// Keeps `word` in memory and on the disk.
fn write(daemon: &Daemon, word: &str) {
    daemon.sh("web", &format!("echo {word} >/tmp/word; dd if=/tmp/word of=/dev/vda conv=fsync"));
}

/// The word in memory, and the one on the disk.
fn words(daemon: &Daemon) -> String {
    daemon.sh("web", "cat /tmp/word 2>/dev/null; head -n 1 /dev/vda")
}

fn launch() -> Daemon {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB", "--disk", "64MiB"]);
    write(&daemon, "one");
    daemon.run(&["snapshot", "create", "web", "live", "--memory", "--description", "Before"]);
    write(&daemon, "two");
    daemon
}

#[test]
fn a_guest_continues_from_its_saved_memory() {
    let mut daemon = launch();
    let restore = ["snapshot", "restore", "web", "live", "--yes", "--stop"];
    daemon.run(&restore);
    assert_eq!(words(&daemon), "one\none\n");

    write(&daemon, "three");
    daemon.run(&["stop", "web"]);
    daemon.run(&["set", "web", "--memory", "384MiB", "--cpus", "2"]);
    daemon.run(&["rename", "web", "old"]);
    daemon.run(&["rename", "old", "web"]);
    daemon.kill();
    daemon.up();
    daemon.run(&restore);
    assert_eq!(words(&daemon), "one\none\n");
    assert_eq!(daemon.json(&["show", "web"])["spec"]["memory"], 256 << 20);

    // Later starts never load the memory over the disk that the guest has changed since.
    write(&daemon, "four");
    daemon.run(&["restart", "web"]);
    assert_eq!(words(&daemon), "four\n");
    daemon.run(&[&restore[..], &["--no-memory"]].concat());
    assert_eq!(words(&daemon), "one\n");

    daemon.run(&["set", "web", "--cpus", "2"]);
    daemon.run(&[&restore[..], &["--no-memory", "--hardware"]].concat());
    assert_eq!(daemon.sh("web", "nproc"), "1\n");

    daemon.run(&["set", "web", "--add-disk", "16MiB"]);
    assert!(daemon.fails_with(4, &restore).contains("detach the disks that were added"));
    daemon.run(&["delete", "web", "--force", "--yes"]);
    eventually("no volume is left", || daemon.json(&["volume", "list"]) == serde_json::json!([]));
}

#[test]
fn snapshots_with_memory_and_without_are_restored_in_any_order() {
    let daemon = launch();
    let restore = |name| daemon.run(&["snapshot", "restore", "web", name, "--yes", "--stop"]);
    daemon.run(&["snapshot", "create", "web", "disks"]);
    restore("live");
    write(&daemon, "three");
    daemon.run(&["volume", "resize", "web-root", "96MiB"]);
    daemon.run(&["snapshot", "create", "web", "second", "--memory"]);
    for (name, expected) in
        [("disks", "two\n"), ("live", "one\none\n"), ("second", "three\nthree\n")]
    {
        restore(name);
        assert_eq!(words(&daemon), expected, "{name}");
    }
}

#[test]
fn damaged_memory_is_refused_before_the_disks_change() {
    let daemon = launch();
    let snapshot = daemon.json(&["snapshot", "show", "web", "live"]);
    assert_eq!(snapshot["spec"]["description"], "Before");
    let uid = snapshot["spec"]["memory_volume"].as_str().unwrap();
    let path = daemon.data().join(format!("pools/default/volumes/{uid}.raw"));
    std::fs::File::options()
        .write(true)
        .open(&path)
        .unwrap()
        .write_all_at(b"damage", 4096)
        .unwrap();

    let message = daemon.fails_with(4, &["snapshot", "restore", "web", "live", "--yes", "--stop"]);
    assert!(message.contains("the saved memory is damaged"), "{message}");
    assert_eq!(state_of(&daemon.json(&["show", "web"])), "failed");
    daemon.run(&["start", "web"]);
    assert_eq!(words(&daemon), "two\n");
    daemon.run(&["snapshot", "delete", "web", "live", "--yes"]);
    eventually("the memory is deleted", || !path.exists());
}

#[test]
fn a_paused_uefi_guest_with_a_tpm_and_an_added_disk_is_saved_and_restored() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let machine = ["--memory", "256MiB", "--disk", "64MiB", "--firmware", "uefi", "--tpm=true"];
    daemon.run(&[&["launch", "micro", "web"], &machine[..]].concat());
    write(&daemon, "one");
    daemon.run(&["set", "web", "--add-disk", "16MiB"]);
    daemon.run(&["pause", "web"]);
    daemon.run(&["snapshot", "create", "web", "live", "--memory"]);
    assert_eq!(state_of(&daemon.json(&["show", "web"])), "paused");
    daemon.run(&["resume", "web"]);
    write(&daemon, "two");
    daemon.run(&["snapshot", "restore", "web", "live", "--yes", "--stop"]);
    assert_eq!(words(&daemon), "one\none\n");
}
