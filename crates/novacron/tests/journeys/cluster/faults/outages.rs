//! Single faults that once stopped healthy guests, or a failover.

use super::fault::{Fault, drop_packets, fill_disk, pass_packets, wait_for_failover};
use super::site::{HOSTS, Site};
use crate::cluster::membership::{server, token};
use crate::hosts::fixture::NODES;
use crate::network::fixture::words;
use crate::support::daemon::{is_running, pid_of};

#[test]
fn a_switch_outage_restarts_no_guest() {
    let mut site = Site::start();
    Fault::SwitchOutage(3).run(&mut site);

    let before = site.running_guests();
    drop_packets(&mut site, &HOSTS, "iifname eth0");
    site.watch(&[], <[_]>::is_empty);

    // A restart of the service must not thaw a guest.
    site.hosts.lab().kill("b").unwrap();
    site.hosts.lab().start("b").unwrap();
    site.watch_for(&[], 3);
    assert_eq!(site.running_guests(), []);

    pass_packets(&mut site, &HOSTS);
    site.settle();
    assert_eq!(site.running_guests(), before);
    site.hosts.api("a").until(&words("alert list"), "an alert for each guest", |alerts| {
        let alerts = alerts.as_array().unwrap().iter().map(ToString::to_string);
        alerts.filter(|alert| alert.contains("was frozen")).count() == HOSTS.len()
    });
}

#[test]
fn a_frozen_guest_gives_up_its_disk_without_its_daemon() {
    Fault::DaemonCrash("d").run(&mut Site::start());
}

#[test]
fn the_leaders_death_stops_no_other_guest_after_each_follower_was_cut_off() {
    let mut site = Site::start();
    let guests = site.running_guests();
    let first_leader = site.leader();
    for follower in NODES.into_iter().filter(|voter| *voter != first_leader) {
        site.hosts.lab().cut(&[follower]).unwrap();
        site.watch_for(&guests, 6);
        site.hosts.lab().heal().unwrap();
        site.wait_for_recovery(&guests);
    }
    assert_eq!(site.leader(), first_leader, "a returning follower has deposed the leader");

    Fault::PowerCut(first_leader).run(&mut site);
}

#[test]
fn a_leader_with_a_full_disk_does_not_stop_a_failover() {
    let mut site = Site::start();
    let leader = site.leader();
    let mut protected = site.running_guests();
    protected.retain(|guest| ![leader, "d"].contains(&guest.host));

    // The new address changes the node's report, which must not hold up that of its full disk.
    fill_disk(&site, leader);
    site.hosts.lab().shell(leader, "ip address add 10.89.0.200/32 dev eth0").unwrap();
    site.hosts.cut_power("d");
    wait_for_failover(&site, "d", &protected);
    site.api_without(leader).until(&["node", "show", leader], "the new address", |node| {
        node["status"]["report"]["addresses"].to_string().contains("10.89.0.200")
    });

    site.api_without(leader).until(&words("cluster status"), "the full disk", |status| {
        let mut members = status["members"].as_array().unwrap().iter();
        members.any(|member| member["name"] == leader && member["disk_full"] == true)
    });
}

#[test]
fn a_leader_with_a_stalled_disk_stops_no_other_guest() {
    let mut site = Site::start();
    Fault::StalledDisk(site.leader()).run(&mut site);
}

#[test]
fn guests_keep_running_while_ha_is_suspended() {
    let mut site = Site::start();
    let guests = site.running_guests();
    let api = site.hosts.api("a");

    api.run(&words("cluster ha suspend --for 30m"));
    drop_packets(&mut site, &HOSTS, "iifname eth0");
    site.watch_for(&guests, 25);
    pass_packets(&mut site, &HOSTS);
    site.wait_for_recovery(&guests);

    // A restarted daemon extends its lease again. A node that misses a prolongation is named.
    site.hosts.lab().kill("d").unwrap();
    site.hosts.lab().start("d").unwrap();
    site.watch_for(&guests, 10);
    site.hosts.lab().cut(&["d"]).unwrap();
    let prolonged = api.cli(&words("cluster ha suspend --for 30m"));
    assert!(
        String::from_utf8_lossy(&prolonged.stderr).contains("their leases: d\n"),
        "{prolonged:?}"
    );
    site.watch_for(&guests, 15);
    site.hosts.lab().heal().unwrap();
    site.wait_for_recovery(&guests);

    api.run(&words("cluster ha resume"));
    api.until(&words("cluster ha status"), "the end", |status| {
        status["extended_nodes"][0].is_null()
    });
    Fault::CableOut("d").run(&mut site);
}

#[test]
fn a_restart_that_takes_the_quorum_away_stops_no_guest() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let mut b = server(dir.path(), "b", &["--join", &token(&a, &[])]);
    b.up();
    a.run(&words("cluster set --ha-timeout 5s"));
    a.run(&words("create web --node b --cpus 1 --memory 32MiB --ha restart"));
    a.run(&words("start web"));
    let pid = pid_of(&a.vm("web"));

    a.stop();
    std::thread::sleep(std::time::Duration::from_secs(8));
    assert!(is_running(pid), "{}", b.log());
    let absence = &b.json(&words("node show b"))["status"]["absence"];
    assert!(absence["seconds"].as_u64() > Some(20 * 60), "too short for a reboot: {absence}");

    a.up();
    a.until(&words("cluster ha status"), "HA to resume", |status| {
        status["suspensions"][0].is_null()
    });
    assert!(is_running(pid));
}

#[test]
fn a_node_with_a_guest_on_a_shared_pool_is_removed_only_once_it_is_fenced() {
    let mut site = Site::start();
    let api = site.hosts.api("a");
    api.run(&words("set d --ha none"));
    api.vm_until("d", "the change", |vm| vm["status"]["runtime"]["leased"] != true);
    site.hosts.cut_power("d");
    api.until(&words("node show d"), "the loss", |node| node["status"]["state"] == "lost");

    let remove = words("cluster remove d --force --yes");
    assert!(api.fails_with(4, &remove).contains("node fence d"));
    api.run(&words("node fence d --yes"));
    wait_for_failover(&site, "d", &[]);
    api.run(&remove);
}
