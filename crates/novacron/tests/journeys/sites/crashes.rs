//! Either daemon dies, or the link is cut, in the middle of a cycle or of a failover.

use std::thread::{scope, sleep};
use std::time::Duration;

use super::fixture::{Pair, Site, fail_over, guests};
use crate::support::daemon::{Daemon, state_of};

/// Stops the writer, and returns the number of records on its disk.
fn stop_and_count(site: &Site) -> usize {
    site.line("stop db --force");
    site.records("db-root")
}

#[test]
fn a_lost_site_leaves_a_prefix_of_its_writes_whatever_came_before() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();

    for round in 0..6_u64 {
        sleep(Duration::from_millis(round * 270));
        match round % 3 {
            0 => pair.east.crash(),
            1 => pair.west.crash(),
            _ => {
                pair.wan.cut();
                let behind = pair.west.wait_until("standby", "behind");
                assert!(behind["health"]["vms"][0]["captured_at"].is_string(), "{behind}");
                pair.wan.heal();
            }
        }

        // The records that must be there have arrived in several cycles.
        pair.west.wait_for_point_after_now();
        let safe = pair.east.wait_for_records("db");
        pair.west.wait_for_point_after_now();
        sleep(Duration::from_millis(round * 310));
        pair.cut_power_of_east();

        // The guest continues at the first missing record, and would soon have filled a gap.
        let boots = pair.west.boots("db");
        fail_over(&pair.west, "");
        assert!(pair.west.recovered("db", boots) >= safe, "round {round}");
        assert!(stop_and_count(&pair.west) <= pair.west.acknowledged("db") + 1, "round {round}");

        pair.west.line("start db");
        pair.east.boot();
        pair.wan.heal();
        pair.east.wait_until("diverged", "diverged");
        assert_eq!(guests(&pair.east), 0, "the old source has started its guest");
        pair.east.line("replication discard shop --yes");
        pair.east.wait_until("standby", "current");
        std::mem::swap(&mut pair.east, &mut pair.west);
    }
}

#[test]
fn an_interrupted_planned_failover_loses_no_write() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();

    let steps = ["finishing", "standby", "promoting"];
    for (step, fault) in steps.into_iter().flat_map(|step| [(step, 0), (step, 1), (step, 2)]) {
        let boots = pair.west.boots("db");
        pair.west.line("dr set shop --boot-timeout 1s");
        pair.west.line("dr failover shop --planned --force --no-wait");

        // A step can be over before it is seen.
        let watched = if step == "promoting" { &pair.west } else { &pair.east };
        watched.vm_until("db", step, |vm| {
            let role = &vm["status"]["replication"]["role"];
            role == step || role == if step == "promoting" { "source" } else { "standby" }
        });
        match fault {
            0 => pair.east.crash(),
            1 => pair.west.crash(),
            _ => {
                pair.wan.cut();
                sleep(Duration::from_secs(3));
                pair.wan.heal();
            }
        }

        pair.west.vm_until("db", "a start", |vm| state_of(vm) == "running");
        assert_eq!(guests(&pair.east), 0, "{step} {fault}");
        pair.west.assert_has_writes_of(&pair.east, "db", boots);
        pair.west.until(&["dr", "show", "shop"], "its end", |plan| plan["status"]["run"].is_null());
        pair.west.wait_until("source", "current");
        pair.east.wait_until("standby", "current");
        std::mem::swap(&mut pair.east, &mut pair.west);
    }
    assert!(stop_and_count(&pair.east) >= pair.east.acknowledged("db"));
}

#[test]
fn a_guest_that_ignores_its_shutdown_stays_at_the_source() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    let guest = east.json(&["start", "db"])["status"]["runtime"]["pid"].clone();
    pair.replicate();

    let message = west.refuses(1, "dr failover shop --planned");
    assert!(message.contains("site \"east\" keeps the VMs: VM \"db\""), "{message}");
    east.wait_until("source", "current");
    assert_eq!(east.vm("db")["status"]["runtime"]["pid"], guest);
    east.wait_for_records("db");
    assert_eq!(west.replication()["ownership"]["epoch"], 1);
}

#[test]
fn a_source_that_still_runs_stops_on_contact() {
    let pair = Pair::start();
    let Pair { east, west, wan, .. } = &pair;
    east.create_writer("db", "");
    east.line("start db");
    pair.replicate();

    // A restart of a guest does not wait for the other site.
    wan.cut();
    east.line("stop db --force");
    east.line("start db");
    scope(|threads| {
        threads.spawn(|| east.wait_for_records("db"));
        fail_over(west, "");
    });
    wan.heal();

    east.vm_until("db", "a stop", |vm| state_of(vm) == "stopped");
    assert!(east.records("db-root") >= east.acknowledged("db"));
    assert!(east.acknowledged("db") > west.recovered("db", 0));
    assert!(east.refuses(4, "start db").contains("has taken VM \"db\" over"));
    assert_eq!(state_of(&Daemon::vm(west, "db")), "running");

    // The unsent writes can be saved first.
    let unsent = east.records("db-root");
    east.line("clone db unsent --no-labels");
    east.line("replication discard shop --yes");
    east.wait_until("standby", "current");
    assert_eq!(east.records("unsent-root"), unsent);
}

#[test]
fn an_operator_can_start_a_cold_site_without_the_other() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();

    pair.cut_power_of_east();
    pair.east.boot();
    let waits =
        |vm: &serde_json::Value| vm["status"]["reason"].to_string().contains("allow-starts west");
    pair.east.vm_until("db", "a wait for the other site", waits);
    assert_eq!(guests(&pair.east), 0);
    pair.east.line("site allow-starts west --yes");
    pair.east.wait_for_records("db");

    // With the link up, the other site's answer is enough.
    pair.east.daemon.lose_power();
    pair.wan.heal();
    pair.east.boot();
    pair.east.wait_for_records("db");
    pair.west.wait_until("standby", "current");
}

#[test]
fn a_failover_to_a_cold_site_starts_none_of_its_other_vms() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();
    pair.west.line("create mail --disk 8MiB --memory 64MiB --label app=mail");
    pair.west.line("replication create mail --to east --selector app=mail --rpo 5s");
    pair.east.until(&["replication", "list"], "two current replications", |list| {
        (0..2).all(|index| list[index]["status"]["state"] == "current")
    });

    pair.cut_power_of_east();
    fail_over(&pair.west, "");
    pair.east.boot();
    let boots = pair.east.boots("db");
    pair.east.line("dr failover mail --yes");

    // A waiting VM looks again every second.
    sleep(Duration::from_secs(3));
    assert_eq!(pair.east.boots("db"), boots);
    assert_eq!(guests(&pair.east), 0);
}
