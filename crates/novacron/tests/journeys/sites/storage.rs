//! Replication with other pools and formats, a full standby, a slow link, and firmware state.

use std::fs;
use std::time::{Duration, Instant};

use novacron_lab::Ceph;

use super::fixture::{Pair, Site, fail_over};
use crate::backup::fixture::{assert_same, volume_content};
use crate::migration::firmware::{self, READ_INDEX, UNDEFINE_INDEX, tpm};
use crate::node::disk_full::SmallDisk;
use crate::storage::killed_in_steps::incompressible_bytes;
use crate::storage::{ceph, lvm, writer};
use crate::support::daemon::{eventually, free_port, pid_of};

/// Fails the writer `web` over and back. Its constant data and its records must arrive each time.
fn move_there_and_back(pair: &Pair) {
    pair.east.line("set web --label app=shop --shutdown-timeout 1s");
    pair.replicate();

    for (from, to) in [(&pair.east, &pair.west), (&pair.west, &pair.east)] {
        let boots = to.boots("web");
        fail_over(to, "--planned --force");
        to.assert_has_writes_of(from, "web", boots);
        to.wait_until("source", "current");
    }
    writer::verify(&pair.east);
}

#[test]
fn a_raw_volume_is_replicated_to_rbd_and_back() {
    let cluster = Ceph::start(free_port()).unwrap();
    let pair = Pair::start();
    ceph::add_pool(&pair.west, &cluster);
    pair.west.line("site set east --pool ceph");
    writer::start(&pair.east, "default", &[]);
    move_there_and_back(&pair);
}

#[test]
fn a_raw_volume_is_replicated_to_lvm_and_back() {
    if lvm::ran_with_disk(
        "sites::storage::a_raw_volume_is_replicated_to_lvm_and_back",
        lvm::THIN_POOLS,
    ) {
        return;
    }
    let pair = Pair::start();
    writer::create_pool(&pair.west, "nvme", &["--lvm", "vg0/thin"]);
    pair.west.line("site set east --pool nvme");
    writer::start(&pair.east, "default", &[]);
    move_there_and_back(&pair);
}

#[test]
fn a_full_standby_keeps_its_point_and_raises_alerts_while_the_guest_runs() {
    let mut pair = Pair::start();
    let small = SmallDisk::mount(&pair.west.data().with_extension("small"), 32);
    // The daemon has its own mount namespace.
    pair.west.crash();
    let Pair { east, west, .. } = &pair;
    west.line(&format!("pool create small --path {}", small.0.join("pool").display()));
    west.line("site set east --pool small");
    east.create_writer("db", "");
    let guest = pid_of(&east.json(&["start", "db"]));
    pair.replicate();

    let safe = east.wait_for_records("db");
    west.wait_for_point_after_now();
    small.fill(0);
    east.until(&["replication", "show", "shop"], "the cause", |replication| {
        replication["status"]["reason"].to_string().contains("at the standby")
    });
    east.until(&["alert", "list"], "an alert", |alerts| {
        alerts.to_string().contains("replication-rpo-missed")
    });
    east.wait_for_records("db");
    assert_eq!(pid_of(&east.vm("db")), guest);

    pair.cut_power_of_east();
    small.free_space();
    fail_over(&pair.west, "");
    pair.west.line("stop db --force");
    assert!(pair.west.records("db-root") >= safe);
}

fn create_vm_with(site: &Site, content: &[u8]) {
    let image = site.data().with_extension("raw");
    fs::write(&image, content).unwrap();
    site.line(&format!("image import {} --name data --format raw", image.display()));

    let mib = content.len() >> 20;
    site.line(&format!("create db --image data --disk {mib}MiB --memory 64MiB --label app=shop"));
}

#[test]
fn a_change_that_fits_only_into_the_journal_leaves_a_point_that_starts() {
    let mut pair = Pair::start();
    let small = SmallDisk::mount(&pair.west.data().with_extension("small"), 100);
    pair.west.crash();
    let Pair { east, west, .. } = &pair;
    west.line(&format!("pool create small --path {}", small.0.join("pool").display()));
    west.line("site set east --pool small");
    east.import_micro();
    east.line("create db --image micro --memory 192MiB --disk 80MiB --label app=shop");
    west.import_micro();
    pair.replicate();

    // The link is down meanwhile, so that all of it arrives in one pass.
    pair.wan.cut();
    east.line("start db");
    east.wait_for_agent(Duration::from_mins(1), "db");
    east.run(&["exec", "db", "--", "dd", "if=/dev/urandom", "of=/dev/vda", "bs=1M", "count=64"]);
    east.line("stop db");
    pair.wan.heal();
    east.until(&["replication", "show", "shop"], "the cause", |replication| {
        replication["status"]["reason"].to_string().contains("at the standby")
    });

    pair.cut_power_of_east();
    fail_over(&pair.west, "");
    pair.west.line("start db");
    pair.west.line("stop db --force --timeout 0s");
    assert!(volume_content(&pair.west, "db-root").iter().all(|byte| *byte == 0));
}

#[test]
fn a_slow_first_copy_keeps_its_limit_and_is_resumed_after_a_cut() {
    const MIB: u32 = 24;
    const LIMIT_MIB: u32 = 2;
    let pair = Pair::start();
    let Pair { east, west, wan, .. } = &pair;
    let content = incompressible_bytes(7, MIB);
    create_vm_with(east, &content);

    let started = Instant::now();
    east.line(&format!(
        "replication create shop --to west --selector app=shop --bandwidth {LIMIT_MIB}MiB"
    ));
    eventually("two thirds", || wan.bytes() > u64::from(MIB << 20) * 2 / 3);
    assert!(west.refuses(4, "dr failover shop --yes").contains("has a recovery point yet"));
    wan.cut();
    wan.heal();

    east.wait_until("source", "current");
    assert!(started.elapsed() > Duration::from_secs(u64::from(MIB / LIMIT_MIB - 2)));
    assert!(wan.bytes() < u64::from(MIB << 20) * 5 / 4, "{} bytes", wan.bytes());
    fail_over(west, "--planned");
    assert_same(&volume_content(west, "db-root"), &content, "the copy");
}

#[test]
fn uefi_variables_and_tpm_state_follow_the_vm() {
    let mut pair = Pair::start();
    pair.west.import_micro();
    firmware::launch(&pair.east, &["--firmware", "uefi", "--disk", "64MiB", "--label", "app=shop"]);
    pair.replicate();
    pair.west.line("dr failover shop --planned");
    assert!(tpm(&pair.west, "web", READ_INDEX), "after a planned failover");

    assert!(tpm(&pair.west, "web", UNDEFINE_INDEX));
    pair.east.wait_for_point_after_now();
    pair.wan.cut();
    pair.west.daemon.lose_power();
    pair.east.line("dr failover shop --yes");
    assert!(!tpm(&pair.east, "web", READ_INDEX), "after the loss of the site");
}

#[test]
fn a_stopped_uefi_vm_fails_over_and_back_without_a_change() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.line("create db --disk 8MiB --memory 128MiB --firmware uefi --tpm --label app=shop");
    east.line("start db");
    east.line("stop db --force --timeout 0s");
    pair.replicate();

    for site in [west, east] {
        site.line("dr failover shop --planned");
        site.wait_until("source", "current");
    }
    east.line("start db");
}

#[test]
fn an_incomplete_copy_cannot_be_booted_after_its_replication_has_ended() {
    let pair = Pair::start();
    let Pair { east, west, wan, .. } = &pair;
    create_vm_with(east, &incompressible_bytes(7, 16));
    east.line("replication create shop --to west --selector app=shop --bandwidth 1MiB");
    eventually("a part of the copy", || wan.bytes() > 2 << 20);

    west.line("replication delete shop --yes");
    assert!(west.vm("db")["spec"]["disks"].as_array().is_none_or(Vec::is_empty));
}
