//! Sources whose disks cannot be read while they run, even under a snapshot.

use super::Fixture;

#[test]
fn a_locked_disk_costs_one_snapshot_and_the_advised_cold_copy_moves_every_byte() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6&disk=4194304");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");

    let error = fixture.fails_with(1, "import-plan start wave");
    assert!(error.contains("set wave --cold") && error.contains("about 1 minute"), "{error}");
    assert!(fixture.is_on(&source) && fixture.snapshots(&source) == "0");
    assert_eq!(fixture.report("db")["disks_locked"], true);

    for command in ["set wave --cold", "start wave", "cutover wave"] {
        fixture.run(&format!("import-plan {command}"));
    }
    assert_eq!(fixture.take_call_count("CreateSnapshot_Task"), 1);
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_cold_plan_moves_a_writing_vm_with_locked_disks_without_a_snapshot() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "vmfs6");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db --cold");

    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.take_call_count("CreateSnapshot_Task"), 0);
    fixture.assert_same_disks("db", &source);
}
