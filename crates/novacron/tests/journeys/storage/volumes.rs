//! Volumes: create, attach, resize, detach, I/O limits and delete.

use std::time::{Duration, Instant};

use crate::support::daemon::{Daemon, eventually, list_dir, pid_of};

#[test]
fn a_volume_keeps_its_content_when_attached_to_another_vm() {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "64MiB"]);
    for vm in ["first", "second"] {
        daemon.run(&["vm", "create", vm, "--image", "micro", "--memory", "256MiB"]);
    }
    daemon.run(&["volume", "attach", "data", "first"]);
    let message = daemon.fails_with(4, &["volume", "attach", "data", "second"]);
    assert!(message.contains("volume \"data\"") && message.contains("VM \"first\""), "{message}");
    let message = daemon.fails_with(4, &["volume", "delete", "data", "--yes"]);
    assert!(message.contains("VM \"first\""), "{message}");

    daemon.run(&["start", "first"]);
    assert_eq!(daemon.sh("first", "cat /sys/block/vda/serial"), "data");
    assert_eq!(daemon.sh("first", "cat /sys/block/vda/size").trim(), "131072", "64 MiB in sectors");
    daemon.sh("first", "echo kept | dd of=/dev/vda conv=fsync");
    daemon.run(&["stop", "first"]);
    daemon.run(&["volume", "detach", "data", "first"]);

    daemon.run(&["volume", "attach", "data", "second"]);
    daemon.run(&["start", "second"]);
    assert_eq!(daemon.sh("second", "head -n 1 /dev/vda"), "kept\n");
    daemon.run(&["stop", "second"]);
    daemon.run(&["volume", "detach", "data", "second"]);
    daemon.run(&["volume", "delete", "data", "--yes"]);
    daemon.fails_with(3, &["volume", "show", "data"]);
    assert!(list_dir(&daemon.data().join("pools/default/volumes")).is_empty());
}

#[test]
fn deleting_a_vm_deletes_only_the_volumes_created_with_it() {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "16MiB"]);
    let launch = ["launch", "micro", "web", "--memory", "256MiB", "--disk", "32MiB"];
    daemon.run(&[&launch[..], &["--volume", "data"]].concat());
    assert_eq!(daemon.sh("web", "cat /sys/block/vda/serial /sys/block/vdb/serial"), "rootdata");
    let output = daemon.cli(&["delete", "web", "--yes", "--force"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{message}");
    let preview =
        "VM \"web\" will be deleted, along with volume \"web-root\"; volume \"data\" is kept";
    assert!(message.contains(preview), "{message}");
    let volumes = daemon.json(&["volume", "list"]);
    assert_eq!(volumes.as_array().unwrap().len(), 1);
    assert_eq!(volumes[0]["meta"]["name"], "data");
    assert_eq!(list_dir(&daemon.data().join("pools/default/volumes")).len(), 1);
}

#[test]
fn an_existing_volume_is_all_that_a_bundle_needs() {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "16MiB"]);
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--volume", "data"]);
    assert_eq!(daemon.sh("web", "cat /sys/block/vda/serial"), "data");
    assert_eq!(daemon.json(&["volume", "list"]).as_array().unwrap().len(), 1, "no root disk");
}

#[test]
fn online_resize_works_and_survives_a_daemon_crash() {
    let mut daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--disk", "64MiB"]);
    let sectors = |daemon: &Daemon| daemon.sh("web", "cat /sys/block/vda/size").trim().to_owned();
    assert_eq!(sectors(&daemon), "131072");
    daemon.run(&["snapshot", "create", "web", "small"]);
    let message = daemon.run(&["volume", "resize", "web-root", "1GiB"]);
    assert!(message.contains("resized to 1 GiB"), "{message}");
    assert_eq!(sectors(&daemon), "2097152", "seen by the guest at once");
    let message = daemon.fails_with(2, &["volume", "resize", "web-root", "64MiB"]);
    assert!(message.contains("cannot shrink"), "{message}");

    // The restarted daemon completes an interrupted resize.
    daemon.run(&["volume", "resize", "web-root", "2GiB", "--no-wait"]);
    daemon.kill();
    daemon.up();
    let size = |volume: &serde_json::Value| volume["status"]["data"]["size"].clone();
    let show = ["volume", "show", "web-root"];
    daemon.until(&show, "2 GiB", |volume| size(volume) == 2_u64 << 30);
    assert_eq!(sectors(&daemon), "4194304");

    // Resize while stopped, then restore a snapshot of the smaller disk.
    daemon.run(&["stop", "web", "--force"]);
    daemon.run(&["volume", "resize", "web-root", "3GiB"]);
    daemon.run(&["snapshot", "restore", "web", "small", "--yes"]);
    daemon.run(&["start", "web"]);
    assert_eq!(sectors(&daemon), "6291456");
}

#[test]
fn disk_hot_plug_works_and_survives_a_daemon_crash() {
    let mut daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["volume", "create", "data", "--size", "64MiB"]);
    for vm in ["first", "second"] {
        daemon.run(&["launch", "micro", vm, "--memory", "256MiB", "--disk", "32MiB"]);
    }
    let disks = |daemon: &Daemon, vm| daemon.sh(vm, "cat /sys/block/vd*/serial");
    assert_eq!(disks(&daemon, "first"), "rootcidata");
    let pid = pid_of(&daemon.vm("first"));
    let message = daemon.run(&["volume", "attach", "data", "first"]);
    assert!(message.contains("attached to VM \"first\""), "{message}");
    eventually("the disk in the guest", || disks(&daemon, "first") == "rootcidatadata");
    daemon.sh("first", "echo kept | dd of=/dev/vdc conv=fsync");

    // The daemon is killed while the guest is asked to release the disk.
    daemon.run(&["volume", "detach", "data", "first", "--no-wait"]);
    daemon.kill();
    daemon.up();
    let free = |volume: &serde_json::Value| volume["status"]["attachment"].is_null();
    daemon.until(&["volume", "show", "data"], "free", free);
    assert_eq!(disks(&daemon, "first"), "rootcidata");
    daemon.run(&["volume", "attach", "data", "second", "--no-wait"]);
    daemon.kill();
    daemon.up();
    eventually("the disk in the other guest", || disks(&daemon, "second") == "rootcidatadata");
    assert_eq!(daemon.sh("second", "head -n 1 /dev/vdc"), "kept\n");
    assert_eq!(pid_of(&daemon.vm("first")), pid, "the same guest");

    // The first disk is not hot-pluggable, so its removal is reported as pending.
    let message = daemon.fails_with(1, &["volume", "detach", "first-root", "first"]);
    assert!(message.contains("next start"), "{message}");
    let message = daemon.fails_with(4, &["volume", "attach", "first-root", "second"]);
    assert!(message.contains("still being detached from VM \"first\""), "{message}");
    let info = daemon.run(&["info", "first"]);
    assert!(info.contains("disk \"root\" removed after restart"), "{info}");
    daemon.run(&["stop", "first", "--force"]);
    daemon.until(&["volume", "show", "first-root"], "free", free);
}

#[test]
fn an_iops_limit_throttles_a_volume_until_it_is_removed() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let message =
        daemon.fails_with(2, &["volume", "create", "data", "--size", "64MiB", "--iops", "1"]);
    assert!(message.contains("between 10 and"), "{message}");
    daemon.run(&["volume", "create", "data", "--size", "64MiB", "--iops", "20"]);
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--volume", "data"]);
    let write = "dd if=/dev/zero of=/dev/vda bs=4k count=80 oflag=direct";
    daemon.sh("web", "true");
    let started = Instant::now();
    daemon.sh("web", write);
    assert!(started.elapsed() > Duration::from_secs(2), "{:?} for 80 writes", started.elapsed());
    daemon.run(&["volume", "set", "data", "--iops", "0", "--bandwidth", "100MiB"]);
    let info = daemon.run(&["volume", "show", "data"]);
    assert!(info.contains("100 MiB/s") && !info.contains("IO/s"), "{info}");
    let applied = |volume: &serde_json::Value| {
        volume["status"]["data"]["observed_generation"] == volume["meta"]["generation"]
    };
    daemon.until(&["volume", "show", "data"], "applied", applied);
    let started = Instant::now();
    daemon.sh("web", "dd if=/dev/zero of=/dev/vda bs=4k count=1000 oflag=direct");
    assert!(started.elapsed() < Duration::from_secs(40), "20 a second would take 50 s");
}
