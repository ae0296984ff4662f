//! Plans that export a snapshot of a source with locked disks.

use super::{Fixture, MIB, noise};
use crate::support::daemon::eventually;

#[test]
fn one_export_moves_a_writing_vm_with_every_byte() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6&disk=4194304");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");
    assert!(fixture.fails_with(1, "import-plan start wave").contains("--export-snapshot"));

    fixture.run("import-plan set wave --export-snapshot");
    fixture.run("import-plan start wave");
    assert!(fixture.is_on(&source) && fixture.snapshots(&source) == "0");

    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.take_call_count("ExportSnapshot"), source.disks.len());
    fixture.assert_same_disks("db", &source);
}

#[test]
fn all_changes_since_the_exported_snapshot_count_as_downtime() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6");
    fixture.create_plan("--vm db --export-snapshot");
    fixture.run_until("ExportSnapshot", "start");
    fixture.simulator.write(&source, "offset=8388608", &noise(1, MIB)).unwrap();
    fixture.control("release");
    fixture.wait_for_entry("db", "ready");
    assert_eq!(fixture.report("db")["cutover_bytes"], MIB);

    fixture.simulator.write(&source, "offset=1048576", &vec![0; MIB]).unwrap();
    fixture.run("import-plan set wave --bandwidth 1MiB");
    fixture.run("import-plan start wave");
    assert_eq!(fixture.entry("db")["expected_downtime_ms"], 2000);

    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.simulator.take_sent().unwrap(), 2 << 20);
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_killed_daemon_repeats_only_the_unfinished_disk_and_leaves_no_snapshot() {
    let mut fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6&disk=4194304");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db --export-snapshot");
    fixture.run_until("ExportSnapshot&skip=1", "start");
    fixture.daemon.kill();
    fixture.control("release");
    fixture.daemon.up();

    // The lease of the dead daemon holds the snapshot until it expires.
    eventually("a refused removal", || fixture.take_call_count("RemoveSnapshot_Task") > 0);
    fixture.control("expire-leases");
    fixture.wait_for_entry("db", "ready");
    assert_eq!(fixture.snapshots(&source), "0");

    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.take_call_count("ExportSnapshot"), 1);
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_datastore_that_is_nearly_full_refuses_an_export_or_ends_it() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6");
    fixture.create_plan("--vm db --export-snapshot");
    fixture.control("space?free=1073741824");
    let error = fixture.fails_with(4, "import-plan start wave --ignore-capacity");
    assert!(error.contains("a snapshot needs"), "{error}");

    // At this rate, the export outlasts the first measurement of the space.
    fixture.set_guest(&source, &format!("grow={}", 96 * MIB));
    fixture.simulator.write(&source, "offset=1048576", &vec![1; 90 * MIB]).unwrap();
    fixture.run("import-plan set wave --bandwidth 1MiB");
    fixture.control("space?free=107374182400");
    fixture.run_until("ExportSnapshot", "start");
    fixture.control("space?free=1073741824&stale");
    fixture.control("release");

    let error = fixture.wait_for_entry("db", "failed")["error"].to_string();
    assert!(error.contains("a snapshot needs"), "{error}");
    eventually("the snapshot's removal", || fixture.snapshots(&source) == "0");
    assert_eq!(fixture.take_call_count("CreateSnapshot_Task"), 1);
}

#[test]
fn tracking_that_is_lost_after_the_export_fails_the_cutover_before_the_shutdown() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6");
    fixture.create_plan("--vm db --export-snapshot");
    fixture.run("import-plan start wave");

    fixture.set_guest(&source, "reset&busy=true");
    let error = fixture.fails_with(1, "import-plan cutover wave");
    assert!(error.contains("no longer knows the changes"), "{error}");
    assert_eq!(fixture.take_call_count("ShutdownGuest"), 0);
    eventually("the snapshot's removal", || fixture.snapshots(&source) == "0");

    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &source);
}
