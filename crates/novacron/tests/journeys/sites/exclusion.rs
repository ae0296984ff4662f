//! A VM does not run at both sites once they can talk, and nothing takes its place at the old one.

use std::thread::scope;

use super::fixture::{Pair, fail_over, guests};
use crate::backup::boot_tests::names;
use crate::support::daemon::eventually;

#[test]
fn a_scaling_group_keeps_the_members_that_another_site_has_taken_over() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("gold", "");
    east.line("template create gold --from gold");
    east.line("delete gold --yes");
    east.line("scaling-group create web --template gold --size 1 --max 1 --health-check running");
    pair.replicate();
    let members = names(east, &["list"]);

    fail_over(west, "");
    east.wait_until("diverged", "diverged");
    east.until(&["scaling-group", "show", "web"], "the cause", |group| {
        group.to_string().contains("holding member")
    });
    east.vm_until(&members[0], "a stop", |vm| vm["status"]["state"] == "stopped");

    assert_eq!(names(east, &["list"]), members);
    assert_eq!(guests(east), 0);

    // Neither the end of the replication nor that of the group deletes the unsent writes.
    east.line("replication delete shop --yes");
    east.line("scaling-group delete web --yes");
    assert_eq!(names(east, &["list"]), members);
}

/// Ends the replication at the standby while the source is off, and lets the source return.
fn end_at_standby(starts_copy: bool) -> Pair {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();

    pair.cut_power_of_east();
    pair.west.line("replication delete shop --yes");
    if starts_copy {
        pair.west.line("start db");
        pair.west.line("stop db --force");
    }

    pair.wan.heal();
    pair.east.boot();
    pair
}

#[test]
fn a_source_waits_for_its_operator_if_the_standby_has_run_the_copies_of_an_ended_replication() {
    let pair = end_at_standby(true);
    pair.east.wait_until("diverged", "diverged");
    pair.east.line("replication delete shop --yes");
    assert_eq!(pair.east.vm("db")["spec"]["run"], "stopped");
    assert_eq!(pair.east.boots("db"), 1);

    pair.east.line("start db");
    pair.east.wait_for_records("db");
}

#[test]
fn a_source_starts_its_vms_if_the_standby_has_only_ended_the_replication() {
    let pair = end_at_standby(false);
    pair.east.until(&["replication", "list"], "its end", |list| list[0].is_null());
    pair.east.wait_for_records("db");
}

#[test]
fn a_source_without_a_quorum_stops_its_guest_when_it_hears_of_a_takeover() {
    let mut pair = Pair::start();
    let mut voters =
        ["east-2", "east-3"].map(|name| pair.east.add_member(name, "voter", &pair.wan));
    pair.east.create_writer("db", "--node east --restart always");
    pair.east.line("start db");
    pair.east.line("replication create shop --to west --selector app=shop --rpo 1h");
    pair.west.wait_until("standby", "current");

    // Neither the lost quorum nor a silent site stops it.
    for voter in &mut voters {
        voter.daemon.kill();
    }
    pair.wan.cut();
    fail_over(&pair.west, "");
    assert_eq!(guests(&pair.east), 1);

    pair.wan.heal();
    eventually("the guest's end", || guests(&pair.east) == 0);

    // The node remembers it, also when its cluster is back and the other site is not.
    pair.wan.cut();
    pair.east.daemon.kill();
    scope(|threads| {
        threads.spawn(|| voters[0].up());
        pair.east.up();
    });
    pair.east.vm_until("db", "the cause", |vm| {
        vm["status"]["reason"].to_string().contains("has taken it over")
    });
    assert_eq!(guests(&pair.east), 0);
    assert_eq!(pair.east.replication()["ownership"]["role"], "source");

    pair.wan.heal();
    pair.east.wait_until("diverged", "diverged");
}
