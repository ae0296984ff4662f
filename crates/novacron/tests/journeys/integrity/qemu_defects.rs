//! Repeats the one operation that triggers a known defect of QEMU, with the dedicated writer alone.

use super::configuration::{Bus, Configuration, Encryption, Layout, Pool, Qemu, Thread};
use super::fixture::Fixture;
use super::load::Load;

/// The default settings, on a build that has all of these defects.
const DEFAULTS: Configuration = Configuration {
    pool: Pool::Directory,
    bus: Bus::VirtioBlk,
    layout: Layout::Clusters64K,
    encryption: Encryption::Plaintext,
    thread: Thread::IoThread,
    qemu: Qemu::Backports,
};

/// Runs a command that takes a new name as its last argument.
fn repeat_under_load(configuration: Configuration, times: usize, command: &str) {
    let fixture = Fixture::start(configuration);
    let load = Load::start(&fixture);
    for round in 0..times {
        load.during(&format!("{command} round{round}"));
    }
    load.stop();
}

#[test]
fn zeros_that_are_written_to_subclusters_after_a_snapshot_are_kept() {
    let old_volume =
        Configuration { layout: Layout::Subclusters, qemu: Qemu::Installed, ..DEFAULTS };
    repeat_under_load(old_volume, 3, "snapshot create web");
}

#[test]
fn a_guest_that_trims_a_sata_disk_survives_its_backups() {
    repeat_under_load(Configuration { bus: Bus::Sata, ..DEFAULTS }, 10, "backup create web --name");
}

#[test]
fn a_guest_that_writes_to_ceph_survives_its_backups() {
    let on_ceph = Configuration { pool: Pool::Ceph, layout: Layout::Raw, ..DEFAULTS };
    repeat_under_load(on_ceph, 15, "backup create web --name");
}

#[test]
fn a_guest_that_writes_survives_the_switch_of_a_volume_move() {
    let configuration = Configuration { layout: Layout::Raw, qemu: Qemu::Bookworm, ..DEFAULTS };
    let fixture = Fixture::start(configuration);
    let load = Load::start(&fixture);
    for pool in ["default", fixture.pool()].repeat(3) {
        load.during(&format!("volume move data --pool {pool} --format raw"));
    }
    load.stop();
}
