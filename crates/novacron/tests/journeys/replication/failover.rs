//! Power cuts of one host or both.

use std::io::Result;

use novacron_lab::site::{Host, Layout, START_DAEMON, VOLUME, other};

use super::site::{reports, wait_for_one_primary, with_site};
use crate::support::site::{HA, assert_restarts_on, launch_writer, migrate};

/// Follows the guide "Two hosts and a witness".
#[test]
fn a_guest_survives_a_power_cut_with_every_write_and_migrates_back() {
    with_site(Layout::TwoVoters, |site| {
        let (first, writes) = launch_writer(site, &HA)?;
        site.cut_link_and_power(first)?;
        let mut writes = assert_restarts_on(site, other(first), writes)?;
        let shown = site.run(&["volume", "show", VOLUME])?;
        assert!(shown.contains(&format!("{first}: stale since")), "{shown}");

        site.power_on(first)?;
        site.wait_until_synced(VOLUME)?;
        let host = site.host(first)?;
        let diagnosis = host.run("novacron doctor || true")?;
        assert!(diagnosis.contains("replicated pools are available"), "{diagnosis}");
        host.stop_daemon("TERM")?;
        let received = host.counter_kib("received")?;
        writes.wait_for_more()?;
        assert!(host.counter_kib("received")? > received, "replication needs no daemon");
        host.start_daemon()?;
        host.run("until novacron project list; do sleep 1; done")?;
        site.wait_until_ready()?;
        let last = writes.wait_for_more()?;
        assert!(!migrate(site, first)?.contains("only one copy"));
        assert!(site.follow_writes()?.wait_for_more()? > last);
        wait_for_one_primary(site, VOLUME, first)?;

        site.run(&["delete", "web", "--yes", "--force"])?;
        site.until(&["volume", "list"], "no volume", |volumes| volumes[0].is_null())?;
        for name in ["a", "b"] {
            let host = site.host(name)?;
            let left = "lvs --noheadings --select segtype=thin; ls /var/lib/novacron/drbd/copies";
            assert_eq!(host.run(left)?, "");
            let helper = host.run("cat /sys/module/drbd/parameters/usermode_helper")?;
            assert_eq!(helper.trim(), "/sbin/drbdadm");
        }
        Ok(())
    });
}

#[test]
fn after_an_outage_of_both_hosts_a_stale_copy_is_used_only_when_it_is_promoted() {
    with_site(Layout::TwoWorkers, |site| {
        let show = ["volume", "show", VOLUME];
        let (first, mut writes) = launch_writer(site, &HA)?;
        let second = other(first);
        // The new size must be durable on both hosts.
        site.run(&["volume", "resize", VOLUME, "256MiB"])?;
        writes.wait_for_more()?;

        // The secondary returns first. It may have lost what was in its disk's cache.
        site.host(first)?.cut_power();
        site.host(second)?.cut_power();
        site.until(&["node", "show", first], "its loss", |node| node["status"]["state"] == "lost")?;
        site.power_on(second)?;
        site.until(&["vm", "show", "web"], "the wait for the primary", |vm| {
            vm["status"]["reason"].to_string().contains("waits for its other copy")
        })?;
        writes.stop();
        site.power_on(first)?;
        site.wait_until_synced(VOLUME)?;
        site.until(&["vm", "show", "web"], "the start", |vm| vm["status"]["state"] == "running")?;

        let second = site.primary(VOLUME)?;
        let first = other(second);
        let mut writes = assert_restarts_on(site, second, writes)?;
        site.host(first)?.cut_power();
        site.until(&["alert", "list"], "the alert", |alerts| {
            alerts.to_string().contains("volume-degraded")
        })?;

        // The stale copy returns first.
        let last = writes.wait_for_more()?;
        site.host(second)?.cut_power();
        writes.stop();
        site.power_on(first)?;
        site.until(&show, "the stale copy", |volume| {
            let generation = &volume["status"]["replica_set"]["generation"];
            let own = reports(volume).iter().find(|report| report["node"] == first);
            own.is_some_and(|own| own["set_generation"] == *generation)
        })?;
        let vm = site.until(&["vm", "show", "web"], "the refusal", |vm| {
            vm["status"].to_string().contains("volume promote")
        })?;
        assert_eq!(vm["status"]["placement"]["node"], second);
        site.until(&show, "the attached copy", |volume| {
            reports(volume).iter().all(|report| report["disk"] == "consistent")
        })?;
        site.run(&["volume", "promote", VOLUME, "--node", first, "--yes"])?;
        site.wait_until_running_on(first)?;
        let mut promoted = site.follow_writes()?;
        assert!(promoted.count_lost(&writes)? > 0, "write {last} was on the stale copy");

        // The two histories have diverged, and the promoted one wins.
        site.power_on(second)?;
        site.wait_until_synced(VOLUME)?;
        promoted.wait_for_more()?;
        assert_eq!(site.verify(VOLUME)?, 0);
        Ok(())
    });
}

#[test]
fn the_last_host_recovers_the_cluster_and_continues_with_every_write() {
    with_site(Layout::TwoVoters, |site| {
        let (first, mut writes) = launch_writer(site, &HA)?;
        let second = other(first);
        site.host(second)?.stop_daemon("TERM")?;
        writes.wait_for_more()?;
        site.host(first)?.cut_power();
        site.host(second)?.run("novacron cluster recover --yes")?;
        site.host(second)?.start_daemon()?;
        // The survivor cannot know whether the lost voters have dropped its copy.
        site.wait_for_copies(VOLUME, [(first, "unknown"), (second, "unknown")])?;
        site.until(&["node", "show", first], "its loss", |node| node["status"]["state"] == "lost")?;
        site.run(&["node", "fence", first, "--yes"])?;
        site.run(&["volume", "promote", VOLUME, "--node", second, "--yes"])?;
        assert_restarts_on(site, second, writes)?;

        site.power_on(first)?;
        site.wait_until_synced(VOLUME).map(drop)
    });
}

/// Kills and restarts the daemon after the first success of each `drbdsetup` command that changes
/// something. `/run/killed` lists them.
fn kill_daemon_after_each_step(host: &mut Host) -> Result<()> {
    let script = format!(
        r#"mkdir /run/killed
cat > /usr/local/sbin/drbdsetup <<'END'
#!/bin/sh
case $1 in events2 | show | status | xml-help | [0-9]*) exec /sbin/drbdsetup "$@" ;; esac
/sbin/drbdsetup "$@" || exit
mkdir "/run/killed/$1" 2> /dev/null || exit 0
setsid sh -c 'pid=$(cat /run/daemon.pid); kill -KILL $pid
    while [ -e /proc/$pid/exe ]; do sleep 0.1; done; sh {START_DAEMON}' > /dev/null 2>&1
END
chmod +x /usr/local/sbin/drbdsetup"#
    );
    host.run(&script).map(drop)
}

#[test]
fn a_failover_and_a_resync_finish_when_the_daemon_is_killed_after_each_step() {
    with_site(Layout::TwoWorkers, |site| {
        let (first, writes) = launch_writer(site, &HA)?;
        let second = other(first);
        kill_daemon_after_each_step(site.host(second)?)?;
        site.host(first)?.cut_power();
        let mut writes = assert_restarts_on(site, second, writes)?;
        assert!(site.host(second)?.run("ls /run/killed")?.contains("primary"));

        site.boot(first)?;
        kill_daemon_after_each_step(site.host(first)?)?;
        site.host(first)?.start_daemon()?;
        site.wait_until_synced(VOLUME)?;
        let steps = site.host(first)?.run("ls /run/killed")?;
        assert_eq!(steps, "attach\nconnect\nnew-minor\nnew-resource\n");

        site.wait_until_ready()?;
        writes.wait_for_more()?;
        site.host(second)?.cut_power();
        assert_restarts_on(site, first, writes).map(drop)
    });
}
