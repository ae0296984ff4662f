//! Sites of several nodes: workers, migrations, HA failovers and managed networks.

use serde_json::Value;

use super::fixture::{Pair, Site, fail_over};
use crate::network::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, state_of};

fn node_of(site: &Daemon, vm: &str) -> String {
    site.vm(vm)["status"]["placement"]["node"].as_str().unwrap().to_owned()
}

fn create_shared_pool(site: &Site) {
    let path = site.data().with_extension("shared");
    std::fs::create_dir(&path).unwrap();
    let flags = ["--path", path.to_str().unwrap(), "--shared"];
    crate::storage::writer::create_pool(site, "shared", &flags);
}

#[test]
fn replication_continues_after_migrations_and_ha_failovers_at_both_sites() {
    let pair = Pair::start();
    let Pair { east, west, wan, .. } = &pair;
    let mut workers =
        [east.add_member("east-2", "worker", wan), west.add_member("west-2", "worker", wan)];
    for site in [east, west] {
        create_shared_pool(site);
    }
    west.line("site set east --pool shared");
    east.create_writer("db", "--pool shared --ha restart");
    east.line("start db");
    pair.replicate();

    // Only workers send and receive, and then each of them is lost.
    for (site, worker) in [(east, "east-2"), (west, "west-2")] {
        if node_of(site, "db") != worker {
            site.line(&format!("migrate db --to {worker}"));
        }
    }
    workers[1].wait_for_point_after_now();
    for (site, worker) in [east, west].into_iter().zip(&mut workers) {
        let before = node_of(site, "db");
        worker.daemon.lose_power();
        site.vm_until("db", "another node", |vm| vm["status"]["placement"]["node"] != *before);
    }
    east.vm_until("db", "a restart", |vm| state_of(vm) == "running");
    east.wait_for_records("db");
    west.wait_for_point_after_now();

    east.wait_until("source", "current");
    fail_over(west, "--planned --force");
    west.assert_has_writes_of(east, "db", 0);
}

fn address_of(site: &Daemon, vm: &str) -> String {
    let ports = site.json(&["port", "list"]);
    let port = ports.as_array().unwrap().iter().find(|port| port["spec"]["vm"] == vm).unwrap();
    port["spec"]["ipv4"].as_str().unwrap().to_owned()
}

fn pings(site: &Daemon, vm: &str, address: &str) -> bool {
    site.cli(&["exec", vm, "--", "ping", "-c", "1", "-W", "3", address]).status.success()
}

/// Two clusters with default settings, each in its own network namespace.
#[test]
fn vms_keep_their_addresses_and_an_isolated_network_leads_nowhere() {
    const OUTSIDE_ADDRESS: &str = "10.89.0.3";
    let mut cluster = TestCluster::empty();
    for name in ["east", "west"] {
        let lab = cluster.lab();
        lab.add(name).unwrap();
        lab.start(name).unwrap();
        lab.ready(name).unwrap();
    }
    cluster.lab().add("outside").unwrap();
    let east = cluster.node("east");
    let west = cluster.node("west");
    for site in [&east, &west] {
        site.import_micro();
        site.run(&words("network create app --subnet 10.10.0.0/24"));
    }

    let token = west.run(&words("site token create"));
    east.run(&["site", "add", "dr", token.trim()]);
    for vm in ["db", "web"] {
        let flags = "--cpus 1 --memory 192MiB --disk 8MiB --network app --label app=shop";
        east.run(&words(&format!("launch micro {vm} {flags}")));
    }
    east.run(&words("replication create shop --to dr --selector app=shop --rpo 15s"));
    east.until(&words("replication show shop"), "current", |shop| state_of(shop) == "current");

    let tested = west.json(&words("dr test shop"))["status"]["last_test"].clone();
    assert_eq!(tested["network_error"], Value::Null);
    assert_eq!(tested["networks"][0]["from"], "app");

    let address = address_of(&east, "db");
    west.run(&words("dr failover shop --planned"));
    assert_eq!(address_of(&west, "db"), address);
    for target in [&address, OUTSIDE_ADDRESS] {
        west.wait_in_guest("web", &format!("ping -c 1 {target}"));
    }

    // A test's networks are like this one.
    east.run(&words("network create closed --subnet 10.10.0.0/24 --isolated"));
    for vm in ["one", "two"] {
        east.run(&words(&format!("launch micro {vm} --cpus 1 --memory 192MiB --network closed")));
    }
    let peer = address_of(&east, "two");
    east.wait_in_guest("one", &format!("ping -c 1 {peer}"));
    assert!(!pings(&east, "one", OUTSIDE_ADDRESS));
}
