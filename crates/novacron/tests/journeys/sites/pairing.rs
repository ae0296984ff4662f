//! What a site lets its peer do, and how the trust ends.

use std::net::TcpListener;

use serde_json::Value;

use super::fixture::{Pair, Site, fail_over};
use crate::backup::boot_tests::names;
use crate::release::compatibility::V0_4;
use crate::release::previous::binary_of;
use crate::support::daemon::{Daemon, free_port, state_of};

fn wait_for_reason(site: &Site, text: &str) {
    site.until(&["replication", "show", "shop"], text, |replication| {
        replication["status"]["reason"].as_str().is_some_and(|reason| reason.contains(text))
    });
}

fn wait_for_site(site: &Site, name: &str, state: &str) -> Value {
    site.until(&["site", "show", name], state, |site| state_of(site) == state)
}

#[test]
fn a_token_pairs_one_cluster_and_either_side_revokes_it() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    let token = west.line("site token create second");
    assert!(!west.line("site show second -o json").contains(token.trim()));
    east.line(&format!("site add second {}", token.trim()));
    wait_for_site(east, "second", "connected");
    assert!(!east.line("site show second -o json").contains(token.trim()));

    east.cli(&["site", "add", "third", token.trim()]);
    let refused = wait_for_site(east, "third", "disconnected");
    assert!(refused["status"]["reason"].to_string().contains("another cluster"), "{refused}");
    let join_token = west.line("cluster token create --loopback");
    east.refuses(2, &format!("site add fourth {}", join_token.trim()));

    east.create_writer("db", "");
    east.line("start db");
    pair.replicate();
    west.line("site delete east --yes");
    wait_for_site(east, "west", "disconnected");
    east.wait_until("source", "behind");
    let response =
        east.graphql(r#"{ replication(project: "default", name: "shop") { spec { site } } }"#);
    assert!(response.to_string().contains(r#""site":"west""#), "{response}");
    east.wait_for_records("db");

    // The standby keeps what it has, and can still start it.
    fail_over(west, "");
    assert!(west.recovered("db", 0) > 0);
}

#[test]
fn a_token_is_refused_with_the_cause_if_the_port_for_sites_is_taken() {
    let other_program = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other_program.local_addr().unwrap().to_string();
    let daemon = Daemon::start_with(&["--site-listen", &address]);

    let output = daemon.cli(&["site", "token", "create"]);

    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains(&format!("cannot listen on {address}")), "{message}");
}

#[test]
fn the_standby_applies_its_quota_and_its_networks_and_takes_no_port() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.line("network create lan");
    east.create_writer("db", &format!("--network lan --port {}:22", free_port()));
    west.line("quota set --hard vms=0");
    east.line("replication create shop --to west --selector app=shop --rpo 5s");
    wait_for_reason(east, "\"lan\"");

    west.line("network create recovery");
    west.line("site set east --network lan=recovery");
    wait_for_reason(east, "no more than 0 VMs");
    assert_eq!(names(west, &["list"]), [""; 0]);

    west.line("quota set --hard vms=1");
    east.wait_until("source", "current");
    let nic = west.vm("db")["spec"]["nics"][0].clone();
    assert_eq!(nic["network"], "recovery");
    assert!(nic["ports"].as_array().is_none_or(Vec::is_empty), "{nic}");
    assert!(west.refuses(4, "volume export db-root -").contains("is a standby"));
    let reserved = "set db --add-disk 1MiB --disk-name novacron-journal";
    assert!(east.refuses(4, reserved).contains("is reserved"));

    // Each site keeps its own choices through a failback, and shares the changes.
    east.line("set db --memory 96MiB");
    west.vm_until("db", "more memory", |vm| vm["spec"]["memory"] == 96 << 20);
    let original = east.vm("db")["spec"]["nics"].clone();
    fail_over(west, "--planned");
    east.wait_until("standby", "current");
    fail_over(east, "--planned");
    assert_eq!(east.vm("db")["spec"]["nics"], original);
}

#[test]
fn a_source_whose_state_is_from_before_a_failover_starts_nothing() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();
    let file = pair.east.data().with_extension("state");
    pair.east.line(&format!("state backup {}", file.display()));
    fail_over(&pair.west, "--planned --force");
    pair.east.wait_until("standby", "current");

    let boots = pair.east.boots("db");
    pair.east.daemon.stop();
    pair.east.line(&format!("state restore {} --replace", file.display()));
    pair.east.up();
    pair.east.wait_until("diverged", "diverged");
    assert_eq!(pair.east.boots("db"), boots);

    pair.east.line("replication discard shop --yes");
    pair.east.wait_until("standby", "current");
    pair.west.wait_until("source", "current");
    fail_over(&pair.east, "--planned --force");
    pair.east.assert_has_writes_of(&pair.west, "db", boots);
}

#[test]
fn a_standby_whose_state_is_from_before_a_failover_keeps_its_newer_data() {
    let mut pair = Pair::start();
    pair.east.create_writer("db", "");
    pair.east.line("start db");
    pair.replicate();
    let file = pair.west.data().with_extension("state");
    pair.west.line(&format!("state backup {}", file.display()));
    fail_over(&pair.west, "--planned --force");
    pair.east.wait_until("standby", "current");
    pair.west.wait_for_records("db");

    // Both sites are standbys then, so a person must choose.
    pair.west.daemon.lose_power();
    pair.west.line(&format!("state restore {} --replace", file.display()));
    pair.west.boot();
    wait_for_reason(&pair.east, "neither site runs");

    pair.west.line("replication delete shop --yes");
    assert!(pair.west.records("db-root") >= pair.west.acknowledged("db"));
    pair.west.line("start db");
    pair.west.wait_for_records("db");
}

#[test]
fn a_user_who_may_not_export_vms_cannot_fail_them_over() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    pair.replicate();

    let permissions = ["dr-plan:read", "dr-plan:failover", "vm:create", "vm:start"];
    west.line(&format!("role create recovery --permission {}", permissions.join(" --permission ")));
    west.line("user create desk --service");
    west.line("role grant recovery --user desk --project default");
    let token = west.line("token create t --user desk");
    let mut failover = west.command();
    failover.env("NOVACRON_TOKEN", token.trim()).args(["dr", "failover", "shop", "--yes"]);

    let refusal = failover.output().unwrap();
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("vm:export"), "{refusal:?}");
    assert_eq!(west.replication()["ownership"]["role"], "standby");
}

#[test]
fn a_vm_moves_to_and_from_a_site_of_release_0_4() {
    let pair = Pair::start_with_west(&binary_of(V0_4));
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("start db");
    pair.replicate();
    assert!(east.line("recovery").contains("at risk: start not checked"));

    for (from, to) in [(east, west), (west, east)] {
        let boots = to.boots("db");
        fail_over(to, "--planned --force");
        to.assert_has_writes_of(from, "db", boots);
        to.wait_until("source", "current");
        from.wait_until("standby", "current");
    }

    // Each release stops its guest when the other one takes it over.
    for (from, to) in [(east, west), (west, east)] {
        fail_over(to, "");
        from.wait_until("diverged", "diverged");
        from.vm_until("db", "a stop", |vm| state_of(vm) == "stopped");
        from.line("replication discard shop --yes");
        from.wait_until("standby", "current");
    }
}
