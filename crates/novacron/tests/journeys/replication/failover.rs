//! Power cuts of one host or both.

use serde_json::Value;

use super::site::{CURRENT, Site, VOLUME, other};
use super::writes::Writes;

const HA: [&str; 2] = ["--ha", "restart"];

/// Waits until the guest has restarted on this host, and checks that it found every write.
fn assert_restarts_on(site: &Site, host: &str, mut before: Writes) -> Writes {
    before.stop();
    site.wait_until_running_on(host);
    let mut after = site.follow_writes();
    after.assert_continues(&before);
    after
}

fn has_one_primary(volume: &Value, host: &str) -> bool {
    volume["status"]["replica_reports"].as_array().unwrap().iter().all(|report| {
        report["is_primary"] == (report["node"] == host) && report["allows_two_primaries"] == false
    })
}

#[test]
fn a_guest_survives_a_power_cut_with_every_write_and_migrates_back() {
    let mut site = Site::start();
    let first = site.launch_writer(&HA);
    let mut writes = site.follow_writes();
    writes.wait_for_more();

    site.cut_power(first);
    let mut writes = assert_restarts_on(&site, other(first), writes);
    let shown = site.run(&["volume", "show", VOLUME]);
    assert!(shown.contains(&format!("{first}: stale since")), "{shown}");

    site.power_on(first);
    site.wait_for_copies(VOLUME, CURRENT);
    site.stop_daemon(first, "TERM");
    let received = site.counter(first, "received");
    writes.wait_for_more();
    assert!(site.counter(first, "received") > received, "replication needs no daemon");
    site.start_daemon(first);
    site.until(&["node", "show", first], "its return", |node| node["status"]["state"] == "ready");
    let last = writes.wait_for_more();
    site.run(&["migrate", "web", "--to", first, "--max-downtime", "30s", "--timeout", "2m"]);
    assert!(site.follow_writes().wait_for_more() > last);
    site.until(&["volume", "show", VOLUME], "one primary", |volume| has_one_primary(volume, first));
    site.wait_for_copies(VOLUME, CURRENT);

    site.run(&["delete", "web", "--yes", "--force"]);
    site.until(&["volume", "list"], "no volume", |volumes| volumes[0].is_null());
    for name in ["a", "b"] {
        let left = "lvs --noheadings --select segtype=thin; ls /var/lib/novacron/drbd/copies";
        assert_eq!(site.on(name, left), "");
        let helper = site.on(name, "cat /sys/module/drbd/parameters/usermode_helper");
        assert_eq!(helper.trim(), "/sbin/drbdadm");
    }
}

#[test]
fn after_an_outage_of_both_hosts_a_stale_copy_is_used_only_when_it_is_promoted() {
    let mut site = Site::start();
    let first = site.launch_writer(&HA);
    let second = other(first);
    let mut writes = site.follow_writes();
    writes.wait_for_more();

    // The secondary returns first, and has every write.
    site.cut_power(first);
    site.cut_power(second);
    site.until(&["node", "show", first], "its loss", |node| node["status"]["state"] == "lost");
    site.power_on(second);
    let mut writes = assert_restarts_on(&site, second, writes);
    site.until(&["alert", "list"], "the alert", |alerts| {
        alerts.to_string().contains("volume-degraded")
    });

    // The stale copy returns first.
    writes.wait_for_more();
    site.cut_power(second);
    writes.stop();
    site.power_on(first);
    site.until(&["volume", "show", VOLUME], "the stale copy", |volume| {
        let reports = volume["status"]["replica_reports"].as_array().unwrap();
        let set = &volume["status"]["replica_set"];
        reports.iter().any(|own| own["node"] == first && own["set_generation"] == set["generation"])
    });
    let vm = site.until(&["vm", "show", "web"], "the refusal", |vm| {
        vm["status"].to_string().contains("volume promote")
    });
    assert_eq!(vm["status"]["placement"]["node"], second);
    site.until(&["volume", "show", VOLUME], "the attached copy", |volume| {
        let reports = volume["status"]["replica_reports"].as_array().unwrap();
        reports.iter().all(|report| report["disk"] == "consistent")
    });
    site.run(&["volume", "promote", VOLUME, "--node", first, "--yes"]);
    site.wait_until_running_on(first);
    let mut promoted = site.follow_writes();
    promoted.wait_for_more();
    assert!(promoted.sectors()[0] < *writes.sectors().last().unwrap(), "the copy was not stale");

    // The two histories have diverged, and the promoted one wins.
    site.power_on(second);
    site.wait_for_copies(VOLUME, CURRENT);
    promoted.wait_for_more();
    assert_eq!(site.verify(), 0);
}
