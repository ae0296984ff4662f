//! Sources as they are found in real estates, and the work that goes on around them.

use super::{DISK, Fixture, MIB, noise};
use crate::support::daemon::{eventually, run_on_host};

#[test]
fn vms_with_awkward_names_and_files_arrive() {
    let fixture = Fixture::start(&[]);
    // `a/b <&"'> 50%`, as vSphere escapes it.
    let punctuated = fixture.source("a%252fb%20%3C%26%22%27%3E%2050%2525", "folder=all");
    let long = fixture.source(&format!("{}-01", "payroll".repeat(11)), "folder=all");
    let stores = "datastore=SSD%20%2B%20HDD%20(1)&datastore=r%26d&file=New%20VM%20%232";
    let spread = fixture.source("spread", &format!("folder=all&disk={}&{stores}", 4 * MIB));
    fixture.simulator.write(&spread, "disk=1&offset=0", &noise(7, MIB)).unwrap();
    fixture.create_plan("--folder /all");
    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("a-b-50", &punctuated);
    fixture.assert_same_disks("spread", &spread);
    let vms = fixture.daemon.json(&["list"]);
    let mut names = vms.as_array().unwrap().iter().map(|vm| vm["meta"]["name"].as_str().unwrap());
    fixture.assert_same_disks(names.find(|name| name.ends_with("-01")).unwrap(), &long);
}

#[test]
fn one_of_two_vms_with_the_same_name_is_chosen_by_its_id() {
    let fixture = Fixture::start(&[]);
    let [left, chosen] = ["a", "b"].map(|folder| fixture.source("db", &format!("folder={folder}")));
    fixture.simulator.write(&chosen, &format!("offset={MIB}"), &noise(7, MIB)).unwrap();
    fixture.create_plan("--vm db");
    assert!(fixture.fails_with(4, "import-plan start wave").contains("several VMs named"));
    fixture.run(&format!("import-plan set wave --vm {}", chosen.id));
    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &chosen);
    assert!(fixture.is_on(&left));
}

#[test]
fn the_end_of_a_disk_of_three_terabytes_arrives() {
    const SIZE: usize = 3 << 40;
    let fixture = Fixture::start(&[]);
    let source = fixture.guest("archive", &format!("disk={SIZE}"));
    let write = |offset: usize| {
        let data = noise(offset as u64, MIB);
        fixture.simulator.write(&source, &format!("offset={offset}"), &data).unwrap();
    };
    write(SIZE - MIB);
    fixture.create_plan("--vm archive");
    fixture.run("import-plan start wave --ignore-capacity");
    write((2 << 40) + 512);
    fixture.run("import-plan cutover wave --keep-stopped");
    let exported = fixture.daemon.data().join("archive.qcow2");
    let exported = exported.to_str().unwrap();
    fixture.run(&format!("volume export archive-root {exported}"));
    run_on_host("qemu-img", &["compare", "-F", "raw", exported, source.disks[0].to_str().unwrap()]);
}

#[test]
fn a_cutover_that_is_requested_during_a_pass_waits_for_it() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");
    fixture.run_until("read", "start");
    fixture.run("import-plan cutover wave --no-wait");
    assert!(fixture.is_on(&source));
    fixture.control("release");
    fixture.wait_for_entry("db", "completed");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn the_snapshot_of_a_backup_program_is_left_alone_and_holds_back_the_cutover() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");
    fixture.run_until("read", "start");
    fixture.outside("CreateSnapshot_Task", &source.id, "<name>nightly</name>");
    fixture.control("release");
    fixture.wait_for_entry("db", "failed");
    assert!(fixture.fails_with(1, "import-plan cutover wave").contains("\"nightly\""));
    assert!(fixture.is_on(&source) && fixture.snapshots(&source) == "1");

    fixture.outside("RemoveAllSnapshots_Task", &source.id, "");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn corrupt_tracking_that_was_already_on_loses_no_data() {
    for flags in ["--vm db", "--vm db --cold"] {
        let fixture = Fixture::start(&[]);
        let source = fixture.source("db", "");
        let tracking = "<spec><changeTrackingEnabled>true</changeTrackingEnabled></spec>";
        fixture.outside("ReconfigVM_Task", &source.id, tracking);
        fixture.set_guest(&source, "corrupt=true");

        fixture.create_plan(flags);
        let check = fixture.run("import-plan check wave");
        assert_eq!(check.contains("may be incomplete"), !flags.contains("--cold"), "{check}");

        fixture.run("import-plan start wave");
        let check = fixture.run("import-plan check wave");
        assert_eq!(check.contains("may be incomplete"), !flags.contains("--cold"), "{check}");

        fixture.run("import-plan cutover wave");
        fixture.assert_same_disks("db", &source);
    }
}

#[test]
fn untracked_writes_to_a_grown_disk_arrive() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run("import-plan start wave");

    fixture.set_guest(&source, &format!("grow={}", 2 * DISK));
    fixture.simulator.write(&source, "offset=2097152&untracked", &noise(1, MIB)).unwrap();
    fixture.run("import-plan start wave");

    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn untracked_writes_arrive_after_a_switch_to_a_cold_copy() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run("import-plan start wave");

    // Only a VM that has failed is switched.
    fixture.control("deny?privilege=Datastore.FileManagement");
    fixture.fails_with(1, "import-plan cutover wave");
    fixture.wait_for_entry("db", "failed");
    fixture.control("deny");
    fixture.run("import-plan set wave --cold");
    fixture.run("import-plan start wave");
    assert_eq!(fixture.entry("db")["cold"], true);

    fixture.set_guest(&source, "corrupt=true");
    fixture.simulator.write(&source, "offset=2097152&untracked", &noise(1, MIB)).unwrap();
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn the_downtime_follows_the_bytes_to_read_and_the_measured_rate() {
    let fixture = Fixture::start(&[]);
    fixture.source("pilot", "");
    fixture.guest("thin", "disk=1024000000&used=50000000");
    fixture.guest("object", "disk=1024000000&used=50000000&vsan");
    fixture.create_plan("--vm pilot,thin,object --cold");
    fixture.run("import-plan start wave --ignore-capacity");

    // At 25 MB/s, all of a flat file is read, and only the data of an export.
    assert_eq!(fixture.entry("thin")["expected_downtime_ms"], 40_960);
    assert_eq!(fixture.entry("object")["expected_downtime_ms"], 2000);

    fixture.run("import-plan cutover wave --vm pilot --keep-stopped");
    let rate = fixture.report("pilot")["read_rate"].as_u64().unwrap();
    let expected = 1_024_000_000 * 1000 / rate;
    eventually("a new estimate", || fixture.entry("thin")["expected_downtime_ms"] == expected);
    assert_eq!(fixture.entry("object")["expected_downtime_ms"], 2000);
}
