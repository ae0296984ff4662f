//! The sites report only what they have observed: a boot, the age of the data, and a VM's absence.

use std::fs;

use super::fixture::{Pair, Site, lags};
use crate::backup::fixture::MIB;
use crate::support::daemon::eventually;

/// Prints a login prompt unless its second sector has a mark, writes that mark, and halts.
fn sector_that_boots_once() -> Vec<u8> {
    let mut sector = vec![
        0x31, 0xc0, // xor ax, ax
        0x8e, 0xd8, // mov ds, ax
        0x8e, 0xc0, // mov es, ax
        0xb8, 0x01, 0x02, // mov ax, 0x0201: read one sector
        0xbb, 0x00, 0x7e, // mov bx, 0x7e00
        0xb9, 0x02, 0x00, // mov cx, 2
        0xba, 0x80, 0x00, // mov dx, 0x80
        0xcd, 0x13, // int 0x13
        0x80, 0x3f, 0x00, // cmp byte [bx], 0
        0x75, 0x16, // jne halt
        0xc6, 0x07, 0x01, // mov byte [bx], 1
        0xb8, 0x01, 0x03, // mov ax, 0x0301: write one sector
        0xcd, 0x13, // int 0x13
        0xbe, 0x32, 0x7c, // mov si, prompt
        0xba, 0xf8, 0x03, // mov dx, 0x3f8
        0xac, // next: lodsb
        0x84, 0xc0, // test al, al
        0x74, 0x03, // jz halt
        0xee, // out dx, al
        0xeb, 0xf8, // jmp next
        0xf4, // halt: hlt
        0xeb, 0xfd, // jmp halt
    ];
    sector.extend(b"\r\ndb login: \0");
    sector.resize(510, 0);
    sector.extend([0x55, 0xaa]);
    sector
}

fn wait_for_text(site: &Site, line: &str, text: &str) {
    let args: Vec<&str> = line.split(' ').collect();
    site.until(&args, text, |output| output.to_string().contains(text));
}

#[test]
fn a_failback_does_not_trust_the_login_prompt_of_an_earlier_boot() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    let mut disk = sector_that_boots_once();
    disk.resize(MIB, 0);
    let image = east.data().with_extension("raw");
    fs::write(&image, disk).unwrap();
    east.line(&format!("image import {} --name once", image.display()));

    east.line("create db --image once --memory 64MiB --shutdown-timeout 1s --label app=shop");
    east.line("start db");
    eventually("a prompt", || east.line("logs db").contains("login:"));
    pair.replicate();

    for (from, to) in [(east, west), (west, east)] {
        to.line("dr set shop --boot-timeout 3s");
        let message = to.refuses(1, "dr failover shop --planned --force --yes");
        assert!(message.contains("VM \"db\" is running, not confirmed"), "{message}");
        from.wait_until("standby", "current");
        to.wait_until("source", "current");
    }
    assert!(east.line("logs db").contains("login:"));
}

#[test]
fn a_restart_does_not_make_old_data_look_current() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.east.line("replication create shop --to west --selector app=shop --rpo 1h");
    pair.east.wait_until("source", "current");
    pair.west.wait_until("standby", "current");

    pair.wan.cut();
    pair.east.crash();
    let status = pair.east.wait_until("source", "behind");
    assert!(status["health"]["vms"][0]["captured_at"].is_null(), "{status}");
    assert_eq!(pair.east.line("replication lag shop").trim(), "db: unknown");

    // The standby has the time in its journal. The source took five seconds to report.
    pair.west.crash();
    eventually("a lag", || !lags(&pair.west).is_empty());
    assert!(lags(&pair.west)[0] >= 5.0);

    pair.wan.heal();
    pair.east.wait_until("source", "current");
}

#[test]
fn a_vm_that_leaves_is_a_problem_at_each_site_until_it_is_acknowledged_there() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.create_writer("spare", "");
    pair.replicate();

    assert!(west.refuses(1, "dr test shop").contains("no VM was booted"));

    // A VM that returns needs no acknowledgement.
    east.line("set db --label app=Shop");
    west.wait_until("standby", "failed");
    east.line("set db --label app=shop");
    east.wait_until("source", "current");
    west.wait_until("standby", "current");
    assert!(east.refuses(4, "replication acknowledge shop").contains("no VM has left"));

    east.line("delete db --yes");
    for (site, role) in [(east, "source"), (west, "standby")] {
        wait_for_text(site, "status", "replication acknowledge shop");
        site.line("replication acknowledge shop");
        site.wait_until(role, "current");
    }
}

#[test]
fn a_deleted_vm_is_cloned_from_its_standby_while_the_others_are_replicated() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    for vm in ["db", "web"] {
        east.create_writer(vm, "");
    }
    east.line("start db");
    pair.replicate();
    let safe = east.wait_for_records("db");
    west.wait_for_point_after_now();

    east.line("delete db --force --yes");
    west.vm_until("db", "closed disks", |vm| {
        let status = &vm["status"];
        status["replication"]["held"] == true
            && status["replication_report"]["generation"] == status["replication"]["generation"]
    });
    assert!(west.refuses(4, "start db").contains("clone db NAME"));
    west.line("clone db recovered");
    assert_eq!(west.vm("recovered")["spec"]["disks"].as_array().unwrap().len(), 1);
    assert!(west.records("recovered-root") >= safe);

    west.line("replication acknowledge shop");
    west.wait_until("standby", "current");
}
