//! The standby's dry run of a failover, against what a failover really does.

use std::fs;

use serde_json::{Value, json};

use super::fixture::{Pair, Site, fail_over};
use crate::backup::boot_tests::names;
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

#[test]
fn a_kept_test_runs_until_it_is_ended_and_makes_room_for_a_failover() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("set db --memory 1GiB");
    east.line("start db");
    pair.replicate();
    limit_memory(west, "west", 1800);
    west.line("dr set shop --boot-timeout 1s");

    let start_test = |keep: &str| {
        west.line_without_boot(&format!("dr test shop --keep {keep}"));
        let test = &west.json(&["dr", "show", "shop"])["status"]["last_test"];
        test["vms"][0]["restored_as"].as_str().unwrap().to_owned()
    };
    let wait_for_end = || {
        west.until(&["dr", "show", "shop"], "the test's end", |plan| {
            plan["status"]["last_test"]["kept_until"].is_null()
        });
        assert_eq!(names(west, &["list"]), ["db"]);
    };

    start_test("1s");
    wait_for_end();
    assert!(west.refuses(4, "dr end-test shop").contains("keeps no copies"));

    west.wait_for_records(&start_test("2h"));
    west.wait_for_point_after_now();
    west.line("dr end-test shop");
    wait_for_end();

    // The site has room for the copy or for the VM, and not for both.
    assert_eq!(state_of(&west.vm(&start_test("2h"))), "running");
    fail_over(west, "--planned --force");
    assert_eq!(state_of(&west.vm("db")), "running");
    wait_for_end();
}
