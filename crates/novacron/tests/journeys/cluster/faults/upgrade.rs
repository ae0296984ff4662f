//! A rolling upgrade from release 0.3, whose watchdogs kill, under HA guests.

use std::fs;

use rustix::process::Signal;

use super::fault::Fault;
use super::site::{HOSTS, Site};
use crate::network::fixture::words;
use crate::release::compatibility::V0_3;
use crate::release::previous::binary_of;
use crate::support::daemon::{eventually, novacron, signal};

#[test]
fn ha_guests_outlive_an_upgrade_from_release_0_3_and_then_an_outage() {
    let old = binary_of(V0_3);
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
    assert_eq!(api.json(&words("cluster ha status"))["timeout_seconds"], 5);
    api.run(&words("cluster set --ha-timeout 15s"));
    site.watch_for(&guests, 10);

    Fault::SwitchOutage(25).run(&mut site);
    assert_eq!(site.running_guests(), guests);
}
