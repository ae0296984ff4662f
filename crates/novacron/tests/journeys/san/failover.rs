//! Hosts that hang.

use std::io::Result;

use novacron_lab::site::array::PORTALS;
use novacron_lab::site::{POOL, Site, VM, other};

use super::{SHOW_POOL, wait_for_paths, wait_until_empty, with_lun};
use crate::support::bmc::SimulatedBmc;
use crate::support::daemon::Daemon;
use crate::support::site::{HA, assert_restarts_on, launch_writer, migrate};

/// Makes the next `lvcreate` on the host stall while its node holds the pool's lock.
const STALL_LVCREATE: &str = r#"
    mkdir /run/real; mv /usr/sbin/lvm /run/real/
    printf '%s\n' '#!/bin/sh' '[ "$1" != lvcreate ] || { touch /run/stalled; sleep 1000; }' \
        'exec /run/real/lvm "$@"' > /usr/sbin/lvm
    chmod +x /usr/sbin/lvm
"#;

fn enable_power_fencing(site: &Site, host: &str) -> Result<SimulatedBmc> {
    let bmc = site.lan().enter(|| Ok(SimulatedBmc::start()))?;
    let flags = ["--power-fencing", "true", "--fencing-delay", "20s"];
    let output = bmc.assign(&Daemon::attach(&site.outer_data()), host, "sesame", &flags);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(bmc)
}

#[test]
fn a_guest_survives_a_lost_path_and_a_migration_and_restarts_when_its_host_is_powered_off() {
    with_lun(2, |site| {
        let (first, mut writes) = launch_writer(site, &HA)?;
        let second = other(first);
        site.host(first)?.drop_packets(&format!("ip saddr {}", PORTALS[0]))?;
        let pool = wait_for_paths(site, first, [false, true])?;
        let reason = format!("path {}:3260 of node \"{first}\" is down", PORTALS[0]);
        assert_eq!(pool["status"]["reason"], reason);
        writes.wait_for_more()?;
        site.run(&["snapshot", "create", VM, "early"])?;
        site.until(&["alert", "list"], "the alert", |alerts| {
            alerts.to_string().contains("san-degraded") && alerts.to_string().contains(PORTALS[0])
        })?;
        let failed =
            format!("novacron_pool_paths - novacron_pool_active_paths{{node=\"{first}\"}}");
        site.until(&["metrics", "query", &format!("({failed}) == 1")], "the metrics", |result| {
            result.to_string().contains(POOL)
        })?;
        site.host(first)?.heal()?;

        // Nothing fails over without power fencing, so the guest needs no lease.
        let pids = site.host(first)?.guest_pids()?;
        site.host(first)?.drop_packets("tcp sport 7601")?;
        site.until(&["node", "show", first], "its loss", |node| node["status"]["state"] == "lost")?;
        assert!(!site.host(first)?.has_frozen_guest()?);
        site.host(first)?.heal()?;
        site.wait_until_ready()?;
        writes.wait_for_more()?;
        assert_eq!(site.host(first)?.guest_pids()?, pids);

        migrate(site, second)?;
        let mut writes = site.follow_writes()?;
        let bmc = enable_power_fencing(site, second)?;
        writes.wait_for_more()?;
        bmc.supply(&[site.host(second)?.hang()?]);
        site.until(&["vm", "show", VM], "the wait for fencing", |vm| {
            vm["status"]["reason"].as_str().is_some_and(|text| text.ends_with("must be fenced"))
        })?;
        assert_restarts_on(site, first, writes)?;
        assert_eq!(bmc.requests(), "0");

        site.host(second)?.cut_power();
        site.power_on(second)?;
        site.wait_until_ready()?;
        site.host(second)?.run("until dmsetup ls | grep -v 'No devices'; do sleep 1; done")?;
        site.run(&["delete", VM, "--yes", "--force"])?;
        wait_until_empty(site)
    });
}

fn create_vm(site: &Site, name: &str, host: &str) -> Result<()> {
    let disk = ["--memory", "32MiB", "--disk", "64MiB", "--pool", POOL, "--no-wait"];
    site.run(&[&["vm", "create", name, "--node", host][..], &disk].concat()).map(drop)
}

fn wait_for_disk(site: &Site, vm: &str) -> Result<()> {
    let show = ["volume", "show", &format!("{vm}-root")];
    site.until(&show, &format!("the disk of {vm}"), |volume| volume["status"]["state"] == "ready")
        .map(drop)
}

#[test]
fn hosts_take_turns_and_one_that_hangs_in_a_change_keeps_the_lock_until_it_is_fenced() {
    with_lun(2, |site| {
        let vms = [("one", "a"), ("two", "b"), ("three", "a"), ("four", "b")];
        vms.iter().try_for_each(|(name, host)| create_vm(site, name, host))?;
        vms.iter().try_for_each(|(name, _)| wait_for_disk(site, name))?;

        site.host("b")?.run(STALL_LVCREATE)?;
        create_vm(site, "stalled", "b")?;
        site.host("b")?.run("until [ -e /run/stalled ]; do sleep 0.2; done")?;
        site.host("b")?.hang()?;
        create_vm(site, "waiting", "a")?;
        site.until(&SHOW_POOL, "the stuck lock", |pool| {
            pool["status"]["reason"].to_string().contains("holds the lock and is lost")
        })?;
        site.until(&["volume", "show", "waiting-root"], "the refusal", |volume| {
            volume["status"]["reason"] == "node \"b\" holds the lock of pool \"vms\""
        })?;
        let count = site.host("a")?.run("lvs --foreign --noheadings | wc -l")?;
        assert_eq!(count.trim(), "4");

        site.host("b")?.cut_power();
        site.run(&["node", "fence", "b", "--yes"])?;
        wait_for_disk(site, "waiting")?;
        for name in ["one", "two", "three", "four", "stalled", "waiting"] {
            site.run(&["delete", name, "--yes", "--force", "--no-wait"])?;
        }
        site.until(&["volume", "list"], "no volume", |volumes| volumes[0].is_null())?;
        assert_eq!(site.host("a")?.run("lvs --foreign --noheadings")?, "");
        Ok(())
    });
}
