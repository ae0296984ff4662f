//! Rolling upgrades under HA guests.

use std::fs;

use rustix::process::Signal;

use super::fault::Fault;
use super::site::{Guest, HOSTS, Site};
use crate::hosts::fixture::node_of;
use crate::network::fixture::words;
use crate::release::compatibility::{Release, V0_3, V0_4};
use crate::release::previous::binary_of;
use crate::support::daemon::{eventually, novacron, signal};

/// Starts a site with the release, upgrades each host, and activates the new cluster version.
fn upgraded_site(release: Release) -> (Site, Vec<Guest>) {
    let old = binary_of(release);
    let mut site = Site::start_with(&old);
    let guests = site.running_guests();

    let launcher = site.hosts.cluster.dir.path().join("novacron");
    let new = novacron().get_program().to_str().unwrap().to_owned();
    let script = fs::read_to_string(&launcher).unwrap();
    fs::write(&launcher, script.replace(old.to_str().unwrap(), &new)).unwrap();

    for host in HOSTS {
        let lab = &*site.hosts.lab();
        signal(lab.pid(host).unwrap(), Signal::TERM);
        eventually("the daemon's exit", || lab.daemon(host).unwrap() == novacron_lab::Daemon::Down);
        site.wait_for_recovery(&guests);
    }

    let api = site.hosts.api("a");
    api.until(&words("cluster status"), "all members", |status| {
        status["version"]["behind"][0].is_null()
    });
    api.run(&words("cluster activate"));
    (site, guests)
}

/// The watchdogs of that release kill.
#[test]
fn ha_guests_outlive_an_upgrade_from_release_0_3_and_then_an_outage() {
    let (mut site, guests) = upgraded_site(V0_3);
    let api = site.hosts.api("a");
    assert_eq!(api.json(&words("cluster ha status"))["timeout_seconds"], 5);
    api.run(&words("cluster set --ha-timeout 15s"));
    site.watch_for(&guests, 10);

    Fault::SwitchOutage(25).run(&mut site);
    assert_eq!(site.running_guests(), guests);
}

#[test]
fn ha_guests_outlive_an_upgrade_from_release_0_4_and_are_evacuated_once_that_is_turned_on() {
    let (mut site, guests) = upgraded_site(V0_4);
    let api = site.hosts.api("a");

    site.hosts.lab().shell("e", "ip link set front-port down").unwrap();
    api.vm_until("e", "the advice", |vm| {
        vm["status"]["reason"].as_str().is_some_and(|it| it.contains("--evacuate-impaired-nodes"))
    });
    site.watch_for(&guests, 15);

    api.run(&words("cluster set --evacuate-impaired-nodes true"));
    api.vm_until("e", "the migration", |vm| node_of(vm) != "e");
}
