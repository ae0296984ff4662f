//! Moving a VM with an encrypted overlay, a snapshot and a backup to another project.

use std::fs;

use crate::backup::fixture::{MIB, assert_same, back_up, create_repository, rescan_reason};
use crate::identity::tenants::split_args;
use crate::support::daemon::Daemon;

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&split_args(line))
}

fn write_disk(daemon: &Daemon, text: &str) {
    daemon.sh("web", &format!("printf {text} | dd of=/dev/vda conv=notrunc,fsync 2>/dev/null"));
}

/// Boots the VM, and checks that its disk has `text` on top of the base image.
fn assert_guest_reads(daemon: &Daemon, base: &str, text: &str) {
    run(daemon, "--project shop start web");
    let read = daemon.in_project("shop").sh("web", "head -c 131072 /dev/vda");
    let expected = format!("{text}{}", &base[text.len()..131_072]);
    assert_same(read.as_bytes(), expected.as_bytes(), "the disk");
    run(daemon, "--project shop stop web --force --timeout 1s");
}

#[test]
fn a_moved_vm_keeps_its_data_after_a_restart_and_without_its_old_images() {
    let mut daemon = Daemon::start();
    let outside = tempfile::tempdir().unwrap();
    create_repository(&daemon, &outside.path().join("vault"));
    let base = "base".repeat(MIB / 4);
    let file = outside.path().join("base.raw");
    fs::write(&file, &base).unwrap();
    daemon.run(&["image", "import", file.to_str().unwrap(), "--name", "base"]);
    daemon.import_micro();

    run(&daemon, "project create shop");
    run(&daemon, "volume create data --image base --size 8MiB --encrypted");
    run(&daemon, "launch micro web --cpus 1 --memory 192MiB --volume data");
    write_disk(&daemon, "early");
    run(&daemon, "snapshot create web early");
    write_disk(&daemon, "later");
    back_up(&daemon, "old");
    run(&daemon, "stop web --force --timeout 1s");

    let preview = split_args("move web --target-project shop --dry-run");
    assert!(daemon.fails_with(4, &preview).contains("has no ready copy"));
    for image in ["micro", "base"] {
        run(&daemon, &format!("image share {image} --with shop"));
        run(&daemon, &format!("--project shop image accept default/{image}"));
    }
    assert!(daemon.run(&preview).contains("keeps its encryption key"));
    run(&daemon, "move web --target-project shop --yes");

    daemon.fails_with(3, &split_args("backup restore old --in-place --yes"));
    run(&daemon, "image delete base --yes");
    run(&daemon, "image delete micro --yes");
    daemon.kill();
    daemon.up();

    let backup = daemon.json(&split_args("--project shop backup create web --name new"));
    assert!(rescan_reason(&backup["status"]["data"]).contains("first backup"));
    assert_guest_reads(&daemon, &base, "later");
    run(&daemon, "--project shop snapshot restore web early --yes");
    assert_guest_reads(&daemon, &base, "early");
}
