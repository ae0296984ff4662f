//! Running out of space during a resize, during an export in the pool, and at the client.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use serde_json::Value;

use crate::backup::fixture::{assert_same, back_up, create_repository, restored_content};
use crate::node::disk_full::SmallDisk;
use crate::storage::killed_in_steps::incompressible_bytes;
use crate::support::daemon::{Daemon, eventually, list_dir, pid_of, run_on_host, state_of};

/// A daemon whose default pool is on a separate small disk.
fn with_pool(dir: &Path, mib: u64) -> (SmallDisk, Daemon) {
    let data = dir.join("data");
    let disk = SmallDisk::mount(&data.join("pools/default"), mib);
    let mut daemon = Daemon::stopped(&data, &[]);
    daemon.up();
    (disk, daemon)
}

/// Creates the never-started VM `web` with two fully written disks of `mib` MiB.
fn full_disks(daemon: &Daemon, mib: u32) {
    for (number, name) in [(1, "one"), (2, "two")] {
        let file = daemon.data().join(name);
        fs::write(&file, incompressible_bytes(number, mib)).unwrap();
        daemon.run(&["image", "import", file.to_str().unwrap(), "--name", name]);
    }
    daemon.run(&["vm", "create", "web", "--image", "one"]);
    daemon.run(&["volume", "create", "data", "--image", "two"]);
    daemon.run(&["volume", "attach", "data", "web"]);
}

#[test]
fn a_resize_in_a_full_pool_is_reported_and_completes_when_space_is_free() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, daemon) = with_pool(dir.path(), 256);
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--disk", "64MiB"]);
    daemon.sh("web", "echo kept | dd of=/dev/vda conv=fsync 2>/dev/null");
    let pid = pid_of(&daemon.vm("web"));
    let show = ["volume", "show", "web-root"];
    // QEMU resizes while the guest runs, and qemu-img otherwise. The qcow2 table for several TiB
    // needs space immediately.
    for (running, tib) in [(true, 8_u64), (false, 16)] {
        if !running {
            daemon.run(&["stop", "web"]);
        }
        disk.fill(0);
        let before = daemon.json(&show)["status"]["data"]["size"].clone();
        let message = daemon.fails_with(4, &["volume", "resize", "web-root", &format!("{tib}TiB")]);
        assert!(
            message.contains("was not resized: the disk of the pool is full"),
            "{running}: {message}"
        );
        assert!(message.contains("remove volumes or images"), "{running}: {message}");
        let data = daemon.json(&show)["status"]["data"].clone();
        assert_eq!(data["grow_error"]["code"], "storage_full", "{running}: {data}");
        assert_eq!(data["size"], before, "{running}: {data}");
        let vm = daemon.vm("web");
        let state = if running { "running" } else { "stopped" };
        assert_eq!(state_of(&vm), state, "{vm:#}");
        disk.free_space();
        daemon.until(&show, "grown", |volume| {
            let data = &volume["status"]["data"];
            data["size"] == tib << 40 && data["grow_error"].is_null()
        });
        if running {
            assert_eq!(pid_of(&vm), pid);
            let sectors = daemon.sh("web", "cat /sys/block/vda/size");
            assert_eq!(sectors.trim().parse::<u64>().unwrap(), tib << 31, "seen by the guest");
        }
    }
    let volumes = disk.0.join("volumes");
    let file = volumes.join(&list_dir(&volumes)[0]);
    run_on_host("qemu-img", &["check", "-q", "-f", "qcow2", file.to_str().unwrap()]);
    daemon.run(&["start", "web"]);
    assert_eq!(daemon.sh("web", "head -n 1 /dev/vda"), "kept\n");
}

#[test]
fn an_export_in_a_full_pool_fails_and_leaves_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, daemon) = with_pool(dir.path(), 128);
    full_disks(&daemon, 16);
    let target = dir.path().join("out");
    fs::create_dir(&target).unwrap();
    let tar = target.join("web.tar").to_str().unwrap().to_owned();
    // Leave space for only the first of the two disks.
    disk.fill(24 << 20);
    let free = || {
        let stat = rustix::fs::statvfs(&disk.0).unwrap();
        stat.f_bavail * stat.f_frsize
    };
    let before = free();
    let volume = target.join("data.qcow2").to_str().unwrap().to_owned();
    let message = daemon.fails_with(4, &["export", "web", &tar]);
    assert!(message.contains("the disk of the pool is full"), "{message}");
    assert!(message.contains("remove volumes or images"), "{message}");
    let socket = daemon.data().join("api.sock");
    let url = "http://localhost/v1/projects/default/vms/web/export";
    let curl = ["-s", "-w", "\n%{http_code}", "--unix-socket", socket.to_str().unwrap(), url];
    let response = run_on_host("curl", &curl);
    let (problem, status) = response.rsplit_once('\n').unwrap();
    assert_eq!(status, "507");
    let problem: Value = serde_json::from_str(problem).unwrap();
    assert_eq!(problem["code"], "storage_full", "{problem}");
    daemon.run(&["volume", "export", "data", &volume]);
    assert_eq!(list_dir(&disk.0.join("incoming")), Vec::<String>::new());
    eventually("the temporary space to be freed", || free() == before);
    assert_eq!(list_dir(&target), ["data.qcow2"]);

    disk.fill(4 << 20);
    let message = daemon.fails_with(4, &["volume", "export", "data", &volume]);
    assert!(message.contains("the disk of the pool is full"), "{message}");
    disk.free_space();
    daemon.run(&["export", "web", &tar]);
    assert_eq!(
        run_on_host("tar", &["tf", &tar]).lines().count(),
        4,
        "{}",
        run_on_host("tar", &["tf", &tar])
    );
}

#[test]
fn a_client_with_a_full_disk_fails_and_keeps_the_existing_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &[]);
    daemon.up();
    full_disks(&daemon, 16);
    let disk = SmallDisk::mount(&dir.path().join("small"), 8);
    let target = |name: &str| disk.0.join(name).to_str().unwrap().to_owned();
    let (tar, volume) = (target("web.tar"), target("data.qcow2"));
    fs::write(&tar, "of last week").unwrap();
    for command in [&["export", "web", &tar][..], &["volume", "export", "data", &volume]] {
        let message = daemon.fails_with(1, command);
        assert!(message.contains("cannot be written: No space left on device"), "{message}");
        assert!(message.contains(disk.0.to_str().unwrap()), "{message}");
        assert_eq!(list_dir(&disk.0), ["web.tar"]);
    }
    assert_eq!(fs::read(&tar).unwrap(), b"of last week");
    for command in [&["export", "web", "-"][..], &["volume", "export", "data", "-"]] {
        let full = File::options().write(true).open("/dev/full").unwrap();
        let mut child = daemon.command();
        child.args(command).stdin(Stdio::null()).stdout(full).stderr(Stdio::piped());
        let ended = child.spawn().unwrap().wait_with_output().unwrap();
        let message = String::from_utf8_lossy(&ended.stderr);
        assert_eq!(ended.status.code(), Some(1), "{message}");
        assert!(message.contains("No space left on device"), "{message}");
    }
    let incoming = daemon.data().join("pools/default/incoming");
    eventually("nothing left", || list_dir(&incoming).is_empty());
}

#[test]
fn a_stopped_vm_is_backed_up_from_a_full_pool() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, daemon) = with_pool(dir.path(), 64);
    create_repository(&daemon, &dir.path().join("vault"));
    full_disks(&daemon, 2);
    back_up(&daemon, "first");

    for name in ["incremental", "full"] {
        disk.fill(0);
        back_up(&daemon, name);
        disk.free_space();
        assert_same(&restored_content(&daemon, name), &incompressible_bytes(2, 2), name);
    }
}
