//! The standby's dry run of a failover, against what a failover really does.

use std::fs;

use serde_json::{Value, json};

use super::fixture::{Pair, Site, fail_over};
use crate::support::daemon::{pid_of, state_of};

/// Waits until the checks of a site's VMs, in the order of their names, meet a condition.
fn wait_for_checks(site: &Site, is_met: impl Fn(&[&Value]) -> bool) {
    site.until(&["replication", "show", "shop"], "the checks", |replication| {
        let vms = replication["status"]["health"]["vms"].as_array().unwrap();
        let checks: Vec<&Value> = vms.iter().map(|vm| &vm["standby"]).collect();
        checks.iter().all(|check| check.is_object()) && is_met(&checks)
    });
}

/// Leaves a node this much memory for its guests.
fn limit_memory(site: &Site, node: &str, mib: u64) {
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap();
    let total_kib: u64 = meminfo.split_whitespace().nth(1).unwrap().parse().unwrap();
    let reserved = total_kib / 1024 - mib;
    site.line(&format!("node set {node} --memory-reserved {reserved}MiB --memory-overcommit 1"));
}

/// Two running VMs, of which the standby has room for only the first, `db`.
fn pair_without_room_for_web() -> Pair {
    let pair = Pair::start();
    for (vm, order) in [("db", 1), ("web", 2)] {
        pair.east.create_writer(vm, "");
        pair.east.line(&format!("set {vm} --memory 1GiB --start-order {order}"));
        pair.east.line(&format!("start {vm}"));
    }
    pair.replicate();

    limit_memory(&pair.west, "west", 1800);
    for site in [&pair.east, &pair.west] {
        wait_for_checks(site, |checks| {
            checks[0]["start_error"].is_null() && checks[1]["start_error"].is_string()
        });
    }
    pair
}

#[test]
fn a_standby_without_room_is_at_risk_at_both_sites() {
    let pair = pair_without_room_for_web();
    for site in [&pair.east, &pair.west] {
        site.until(&["status"], "the risk", |status| {
            status.to_string().contains("its standby would not start")
        });
    }
    pair.west.until(&["dr", "show", "shop"], "the risk", |plan| state_of(plan) == "at_risk");
}

#[test]
fn only_an_unplanned_failover_goes_to_a_site_without_room_and_the_way_back_stays_open() {
    let pair = pair_without_room_for_web();
    let Pair { east, west, .. } = &pair;
    let guest = pid_of(&east.vm("db"));

    let refusal = west.refuses(4, "dr failover shop --planned --force --yes");
    assert!(refusal.contains("VM \"web\" would not start here"), "{refusal}");
    assert_eq!(pid_of(&east.vm("db")), guest);

    // The check has named the VM that stays down.
    fail_over(west, "");
    assert_eq!(state_of(&west.vm("db")), "running");
    assert_eq!(state_of(&west.vm("web")), "stopped");

    east.wait_until("diverged", "diverged");
    east.line("replication discard shop --yes");
    east.wait_until("standby", "current");
    for vm in ["db", "web"] {
        west.vm_until(vm, "a cycle", |vm| {
            let report = &vm["status"]["replication_report"];
            report["state"] == "current" && report["error"].is_null()
        });
    }
    fail_over(east, "--planned --force");
    for vm in ["db", "web"] {
        assert_eq!(state_of(&east.vm(vm)), "running");
    }
}

#[test]
fn both_sites_list_what_a_failover_would_change() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    for site in [east, west] {
        let path = site.data().with_extension("vault");
        site.line(&format!("repository create vault --path {}", path.display()));
    }
    let policy = "backup policy create nightly --selector app=shop --keep-last 1 --paused";
    east.line(policy);
    pair.replicate();

    west.line("set db --memory 96MiB");
    let both = ["it has 96 MiB of memory instead of 64 MiB", "no backup policy selects it"];
    for site in [east, west] {
        wait_for_checks(site, |checks| checks[0]["differences"] == json!(both));
    }

    west.line("set db --memory 64MiB");
    west.line(policy);
    wait_for_checks(east, |checks| checks[0]["differences"] == json!([]));
}
