//! A Debian guest is backed up to S3 under load, its cluster is destroyed, and a new one restores
//! it.

use std::fs;
use std::path::Path;
use std::time::Instant;

use super::fixture::{back_up, rescan_reason};
use super::s3::S3Server;
use crate::cluster::membership::three_voters;
use crate::compute::debian::BOOT;
use crate::support::daemon::{Daemon, guest, run_on_host};

/// Keeps rewriting files, each named by its checksum once it is complete.
const LOAD: &str = "mkdir -p /srv/load; cd /srv/load; while :; do \
    head -c 256K /dev/urandom > new; sync new; mv new sum-$(md5sum < new | cut -c1-32); \
    ls -t | tail -n +40 | xargs -r rm; sleep 1; done";
const CHECK_LOAD: &str = "for file in sum-*; do \
    [ $file = sum-$(md5sum < $file | cut -c1-32) ] || exit 1; done";

fn start_load(daemon: &Daemon) {
    daemon.wait_for_agent(BOOT, "web");
    daemon.sh("web", "touch /run/load-started");
    daemon.sh("web", &format!("({LOAD}) </dev/null >/dev/null 2>&1 &"));
    let has_written = "find /srv/load -name 'sum-*' -newer /run/load-started | grep -q .";
    daemon.wait_in_guest_within(BOOT, "web", has_written);
}

/// Reads the superblock's flag, which ext4 clears only while it is unmounted or frozen.
fn needs_recovery(daemon: &Daemon, device: &str) -> bool {
    let features = daemon.sh("web", &format!("od -An -tu1 -j1120 -N1 {device}"));
    features.trim().parse::<u8>().unwrap() & 4 != 0
}

/// Mounts a backup in the guest, as for restoring single files.
fn assert_taken_frozen(daemon: &Daemon, backup: &str) {
    let device = "/dev/disk/by-id/virtio-backup-part1";
    daemon.run(&["backup", "attach", backup]);
    daemon.wait_in_guest_within(BOOT, "web", &format!("test -b {device}"));
    assert!(needs_recovery(daemon, "/dev/disk/by-id/virtio-root-part1"));
    assert!(!needs_recovery(daemon, device), "the file system was not frozen");
    let mount = format!("mount -o ro,norecovery {device} /mnt");
    daemon.sh("web", &format!("{mount} && cd /mnt/srv/load && {CHECK_LOAD}"));
}

fn back_up_changes(daemon: &Daemon, name: &str) {
    let data = back_up(daemon, name);
    println!("{name}: read {} bytes in {} ms", data["read"], data["duration_ms"]);
    assert_eq!((rescan_reason(&data), &data["consistency"]), ("", &"filesystem".into()), "{data}");
}

#[test]
#[ignore = "needs MinIO on PATH; `make nightly AREA=backup` installs it"]
fn a_new_cluster_restores_a_debian_guest_from_s3() {
    let outside = tempfile::tempdir().unwrap();
    let path = |name: &str| outside.path().join(name).to_str().unwrap().to_owned();
    let server = S3Server::start(outside.path(), None);
    let (dir, nodes) = three_voters();
    let old = &nodes[0];
    assert!(server.connect(old, "backups", &[]).status.success());
    let image = path("debian.raw");
    novacron_lab::debian_without_cloud_init(&guest("debian"), Path::new(&image)).unwrap();
    old.run(&["image", "import", &image, "--name", "debian"]);
    old.run(&["launch", "debian", "web", "--memory", "384MiB", "--cpus", "1", "--disk", "2GiB"]);
    back_up(old, "first");
    start_load(old);
    back_up_changes(old, "loaded");
    old.run(&["stop", "web", "--timeout", "180s"]);
    let started = Instant::now();
    old.run(&["start", "web"]);
    old.wait_for_agent(BOOT, "web");
    println!("the guest was up {:?} after a normal start", started.elapsed());
    start_load(old);
    back_up_changes(old, "rebooted");
    old.run(&["migrate", "web"]);
    back_up_changes(old, "migrated");
    // The last backup adds only the changes since then to those that were taken under load.
    old.run(&["stop", "web", "--force"]);
    assert_eq!(rescan_reason(&back_up(old, "last")), "");
    old.run(&["volume", "export", "web-root", &path("original.qcow2")]);
    fs::write(path("key"), old.run(&["backup", "key", "export"])).unwrap();
    drop(nodes);
    drop(dir);

    let new = Daemon::start();
    assert!(server.connect(&new, "backups", &[]).status.success());
    new.run(&["backup", "key", "import", &path("key"), "--repository", "vault"]);
    let started = Instant::now();
    new.run(&["backup", "restore", "migrated", "--instant"]);
    new.wait_for_agent(BOOT, "web");
    println!("the guest was up {:?} after the instant restore began", started.elapsed());
    new.sh("web", &format!("cd /srv/load && {CHECK_LOAD}"));
    assert_taken_frozen(&new, "loaded");
    new.run(&["stop", "web", "--force"]);
    new.run(&["backup", "restore", "last", "--as", "copy"]);
    new.run(&["volume", "export", "copy-root", &path("restored.qcow2")]);
    run_on_host("qemu-img", &["compare", &path("original.qcow2"), &path("restored.qcow2")]);
}
