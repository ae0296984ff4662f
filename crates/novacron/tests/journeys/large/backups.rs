//! Backups and restores whose cost must follow the data, with rate limits in place of size.

use super::{daemon_with_repository, qemu_io, run};
use crate::backup::fixture::{back_up, create_repository, device};
use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{Daemon, eventually, run_on_host};

/// Fills the start of a volume with data that neither compresses nor deduplicates.
fn scramble(daemon: &Daemon, volume: &str, mib: u32) {
    qemu_io(daemon, volume, &format!("write -s /dev/urandom 0 {mib}M"));
}

#[test]
fn scratch_space_is_shared_and_holds_only_what_the_backup_reads() {
    // The backup claims half of this file system.
    let directory = tempfile::tempdir().unwrap();
    let scratch = SmallDisk::mount(&directory.path().join("scratch"), 100);
    let settings = directory.path().join("settings.toml");
    std::fs::write(&settings, format!("qemu.backup_scratch_dir = '{}'", scratch.0.display()))
        .unwrap();
    let daemon = Daemon::start_with(&["--config", settings.to_str().unwrap()]);
    daemon.import_micro();
    create_repository(&daemon, &directory.path().join("vault"));

    run(&daemon, "volume create idle --size 1TiB");
    run(&daemon, "volume create data --size 256MiB");
    qemu_io(&daemon, "data", "write -P 7 0 256M");
    run(
        &daemon,
        "vm create web --image micro --cpus 2 --memory 256MiB --volume idle --volume data",
    );
    back_up(&daemon, "full");
    scramble(&daemon, "data", 64);
    qemu_io(&daemon, "data", "write -P 8 64M 32M");
    run(&daemon, "start web");
    let disk = device(&daemon, "data");

    // The guest overwrites 32 MiB that the backup has yet to read, and 160 MiB that it never will.
    let task = run(&daemon, "backup create web --name next --bandwidth 2MiB --no-wait");
    daemon.until(&["task", "show", task.trim()], "uploading", |task| {
        task["status"]["live"]["done"].as_u64() > Some(0)
    });
    daemon
        .sh("web", &format!("dd if=/dev/zero of=/dev/{disk} bs=1M seek=96 count=160 oflag=direct"));
    let write = format!("dd if=/dev/zero of=/dev/{disk} bs=1M seek=$mib count=1 oflag=direct");
    daemon.sh("web", &format!("for mib in $(seq 64 95); do {write}; sleep 0.2; done"));
    daemon.run(&["task", "wait", task.trim()]);

    run(&daemon, "backup restore next --disk data --name restored");
    qemu_io(&daemon, "restored", "read -P 8 64M 32M");
    qemu_io(&daemon, "restored", "read -P 7 96M 160M");
}

#[test]
fn an_instant_restore_skips_the_holes_of_all_disks() {
    let (daemon, _vault) = daemon_with_repository();
    run(&daemon, "volume create logs --size 1GiB --encrypted");
    run(&daemon, "vm create web --cpus 1 --memory 64MiB --disk 15TiB --volume logs");
    qemu_io(&daemon, "web-root", "write -P 7 14T 1M");
    back_up(&daemon, "one");

    run(&daemon, "backup restore one --name copy --instant");
    for volume in ["copy-root", "copy-logs"] {
        daemon.until(&["volume", "show", volume], "filled", |volume| {
            volume["status"]["restoring"].is_null()
        });
    }
    assert!(!run(&daemon, "events").contains("cannot read"));

    run(&daemon, "stop copy --force --timeout 0s --yes");
    qemu_io(&daemon, "copy-root", "read -P 7 14T 1M");
}

#[test]
fn a_guest_has_its_freeze_timeout_and_a_late_freeze_is_a_warning() {
    let (daemon, _vault) = daemon_with_repository();
    let image = format!("{}/fs.raw", daemon.data().display());
    run_on_host("mkfs.ext4", &["-q", &image, "32M"]);
    daemon.run(&["image", "import", &image, "--name", "fs"]);
    run(&daemon, "volume create data --image fs");
    run(&daemon, "launch micro web --cpus 1 --memory 256MiB --volume data");

    // The guest agent restarts with a hook that takes 12 s to freeze.
    daemon.sh(
        "web",
        r#"mount -t ext4 /dev/vda /mnt
        printf '#!/bin/sh\n[ $1 = thaw ] || sleep 12\n' >/hook; chmod +x /hook
        sed -i "s|qemu-ga -m|qemu-ga -F/hook -m|" /etc/agent
        (sleep 2; kill $(pidof qemu-ga)) >/dev/null 2>&1 &"#,
    );
    let has_hook =
        ["exec", "web", "-n", "--", "sh", "-c", "grep -q hook /proc/$(pidof qemu-ga)/cmdline"];
    eventually("the new agent", || daemon.cli(&has_hook).status.success());
    assert_eq!(back_up(&daemon, "slow")["consistency"], "filesystem");

    run(&daemon, "set web --freeze-timeout 2s");
    assert_eq!(back_up(&daemon, "late")["consistency"], "crash");
    assert!(run(&daemon, "events").contains("\"late\" is only crash-consistent"));
}

#[test]
fn a_long_scrub_delays_no_backup_and_resumes_after_a_kill() {
    let (mut daemon, _vault) = daemon_with_repository();
    run(&daemon, "vm create web --cpus 1 --memory 64MiB --disk 256MiB");
    scramble(&daemon, "web-root", 200);
    back_up(&daemon, "first");

    run(
        &daemon,
        "backup policy create often --vm web --every 1m --bandwidth 1MiB --parallel 1 --boot-test false",
    );
    // The schedule may have started a run already.
    daemon.cli(&["backup", "policy", "run", "often", "--no-wait"]);
    daemon.until(&["backup", "list"], "two runs", |list| list.as_array().unwrap().len() >= 3);

    let policy = daemon.json(&["backup", "policy", "show", "often"]);
    let scrub = &policy["status"]["maintenance"]["background_steps"][0];
    assert_eq!(scrub["step"], "scrub");

    let show = ["task", "show", scrub["task"].as_str().unwrap()];
    let bytes_to_read = |daemon: &Daemon| {
        let task = daemon
            .until(&show, "reading", |task| task["status"]["live"]["done"].as_u64() > Some(0));
        task["status"]["live"]["total"].as_u64().unwrap()
    };
    let before = bytes_to_read(&daemon);
    daemon.kill();
    daemon.up();
    assert!(bytes_to_read(&daemon) < before);
}

/// Once the file `qemu-nbd.slow` exists, this reads a disk's file 100 times per second.
const SLOW_QEMU_NBD: &str = r#"#!/bin/bash
PATH=${PATH#*:}
[[ -e $0.slow ]] || exec qemu-nbd "$@"
set -- "${@//,file./,file.file.}"
exec qemu-nbd --object throttle-group,id=t,x-iops-read=100 \
    "${@/driver=qcow2/driver=qcow2,file.driver=throttle,file.throttle-group=t}"
"#;

#[test]
fn an_incremental_backup_keeps_its_second_disk_while_the_first_is_slow() {
    let directory = tempfile::tempdir().unwrap();
    let wrapper = directory.path().join("qemu-nbd");
    std::fs::write(&wrapper, SLOW_QEMU_NBD).unwrap();
    run_on_host("chmod", &["+x", wrapper.to_str().unwrap()]);
    let path = format!("{}:{}", directory.path().display(), std::env::var("PATH").unwrap());
    let mut daemon = Daemon::stopped(&directory.path().join("data"), &[]).env("PATH", &path);
    daemon.up();
    create_repository(&daemon, &directory.path().join("vault"));

    // Its tables take longer to read than QEMU waits for the handshake of the second disk.
    run(&daemon, "volume create data --size 500GiB --cluster-size 64KiB");
    for number in 1..=100 {
        qemu_io(&daemon, "data", &format!("write -P 7 {}G 64k", number * 4));
    }
    run(&daemon, "volume create logs --size 16MiB");
    run(&daemon, "vm create web --cpus 1 --memory 64MiB --volume data --volume logs");
    back_up(&daemon, "full");

    qemu_io(&daemon, "logs", "write -P 8 0 64k");
    std::fs::write(wrapper.with_extension("slow"), "").unwrap();
    assert_eq!(back_up(&daemon, "next")["read"], 65_536);
}
