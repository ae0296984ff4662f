//! Reads from the ESXi hosts behind a vCenter server.

use super::Fixture;

#[test]
fn disks_are_read_from_the_host() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "file=New%20VM%20%232");
    fixture.control("hosts");
    fixture.create_plan("--vm db");

    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.simulator.take_sent().unwrap(), 0);
    fixture.assert_same_disks("db", &source);
}

#[test]
fn vcenter_relays_the_reads_of_a_host_with_another_certificate() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.control("hosts?mismatch");
    fixture.create_plan("--vm db --cold");

    fixture.run("import-plan start wave");
    fixture.run("import-plan cutover wave");
    assert_eq!(fixture.control("host-reads"), "0");
    assert!((1..=8).contains(&fixture.take_call_count("AcquireGenericServiceTicket")));
    fixture.assert_same_disks("db", &source);
}

#[test]
fn the_vms_of_a_host_share_four_requests() {
    let fixture = Fixture::start(&[]);
    for name in ["a", "b"] {
        fixture.source(name, "");
    }
    fixture.control("hosts");
    fixture.create_plan("--vm a,b");

    fixture.run("import-plan start wave");
    let peak: u32 = fixture.control("host-peak").parse().unwrap();
    assert!((1..=4).contains(&peak), "{peak}");
}
