//! Encrypted volumes in boot tests, attached backups, imports, and migrations that do not finish.

use std::fs;

use super::{MARKER, assert_guest_reads, decrypted, files_with, launch, run};
use crate::backup::boot_tests::{bootable_disk, create_vm};
use crate::backup::fixture::{assert_same, back_up, device};
use crate::cluster::membership::three_voters;
use crate::identity::tenants::split_args;
use crate::storage::writer::{create_pool, create_repository, move_with_a_crash, outcome};
use crate::support::daemon::Daemon;

#[test]
fn a_backup_passes_a_boot_test_and_an_imported_vm_follows_the_default() {
    let daemon = Daemon::start();
    let outside = tempfile::tempdir().unwrap();
    create_repository(&daemon);
    run(&daemon, "project set default --encrypt-volumes true");
    let content = bootable_disk("web");
    create_vm(&daemon, outside.path(), "web", &content, &[]);
    back_up(&daemon, "first");
    assert!(run(&daemon, "backup boot-test run first").contains("booted: login prompt"));

    let definition = outside.path().join("db.xml");
    let domain = "<domain type='kvm'><name>db</name><memory unit='MiB'>64</memory><vcpu>1</vcpu>\
                  <os><type>hvm</type></os><devices><disk type='file' device='disk'>\
                  <driver type='raw'/><source file='web.raw'/><target dev='sda' bus='sata'/>\
                  </disk></devices></domain>";
    fs::write(&definition, domain).unwrap();
    daemon.run(&["import", definition.to_str().unwrap(), "db"]);
    let volume = daemon.vm("db")["spec"]["disks"][0]["volume"].as_str().unwrap().to_owned();
    assert_eq!(daemon.json(&["volume", "show", &volume])["spec"]["encrypted"], true);
    assert_same(&decrypted(&daemon, &volume)[..content.len()], &content, "the imported disk");
    run(&daemon, "rename db renamed");
    run(&daemon, "start renamed");
    daemon.wait_for_serial("renamed", "login:", 1);
    assert_eq!(files_with("web login", &[&daemon.data().join("pools/default/volumes")]), "");
}

#[test]
fn a_backup_is_attached_and_a_move_continues_after_a_crash() {
    let mut daemon = Daemon::start();
    create_repository(&daemon);
    create_pool(&daemon, "fast", &[]);
    let mut disk = launch(&daemon);
    disk.write(&daemon, 0, 4096, Some(MARKER));
    back_up(&daemon, "first");
    run(&daemon, "backup attach first --disk data --to web");
    let attached = device(&daemon, "backup");
    assert_eq!(daemon.sh("web", &format!("head -n 1 /dev/{attached}")).trim(), MARKER);
    run(&daemon, "backup detach web-backup");
    move_with_a_crash(&mut daemon, "fast");
    run(&daemon, "volume rotate-key data");
    back_up(&daemon, "second");
    assert_guest_reads(&daemon, &disk);
    assert_eq!(files_with(MARKER, &[daemon.data()]), "");
}

#[test]
fn a_rotation_waits_for_a_migration_and_follows_its_cancellation() {
    let (_dir, [a, _b, _c]) = three_voters();
    let disk = launch(&a);
    let migration = run(&a, "migrate web --mode pre-copy --bandwidth 1MiB --no-wait");
    let migration = migration.trim();
    a.until(&["task", "show", migration], "progress", |task| {
        task["status"]["live"]["done"].as_u64() > Some(0)
    });
    run(&a, "volume rotate-key data --no-wait");
    assert_guest_reads(&a, &disk);
    let status = a.json(&split_args("volume show data"))["status"].clone();
    assert!(status["encryption"]["rotation"].is_null(), "{status}");
    a.run(&["task", "cancel", migration]);
    assert_eq!(outcome(&a, status["key_rotation"].as_str().unwrap())["state"], "succeeded");
    run(&a, "migrate web");
    assert_guest_reads(&a, &disk);
}
