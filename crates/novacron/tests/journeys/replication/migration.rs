//! Live migrations to the other copy and to a third host.

use novacron_lab::site::{Layout, POOL, VOLUME, other};

use super::site::{REPLICATION_PACKETS, reports, wait_for_one_primary, with_site};
use crate::support::site::{assert_keeps_writes, launch_writer, migrate};

#[test]
fn a_migration_survives_a_cut_link_and_can_be_repeated_at_once() {
    with_site(Layout::TwoWorkers, |site| {
        site.run(&["volume", "create", "data", "--size", "16MiB", "--pool", POOL])?;
        let (first, mut writes) = launch_writer(site, &["--volume", "data"])?;
        let second = other(first);
        site.wait_until_synced("data")?;

        let slow = ["--bandwidth", "64KiB", "--mode", "pre-copy", "--no-wait"];
        let task = site.run(&[&["migrate", "web", "--to", second][..], &slow].concat())?;
        site.until(&["volume", "show", VOLUME], "two primaries", |volume| {
            reports(volume).iter().all(|report| report["is_primary"] == true)
        })?;
        for host in [first, second] {
            site.host(host)?.drop_packets(REPLICATION_PACKETS)?;
        }
        let task = site.until(&["task", "show", task.trim()], "the migration's end", |task| {
            task["status"]["state"] != "running"
        })?;
        assert_eq!(task["status"]["state"], "failed", "{task}");
        site.wait_until_running_on(first)?;
        writes.wait_for_more()?;
        for host in [first, second] {
            site.host(host)?.heal()?;
        }
        for volume in [VOLUME, "data"] {
            wait_for_one_primary(site, volume, first)?;
        }

        for host in [second, first, second] {
            migrate(site, host)?;
        }
        for volume in [VOLUME, "data"] {
            wait_for_one_primary(site, volume, second)?;
        }
        assert_eq!(site.verify(VOLUME)?, 0);
        assert_keeps_writes(site, writes)
    });
}

#[test]
fn a_migration_to_a_third_host_moves_a_copy_first_and_says_so() {
    with_site(Layout::ThreeWorkers, |site| {
        let (first, writes) = launch_writer(site, &[])?;
        let volume = site.json(&["volume", "show", VOLUME])?;
        let has_copy = |host: &&str| reports(&volume).iter().any(|report| report["node"] == *host);
        let hosts = ["a", "b", "c"];
        let second = hosts.into_iter().find(|host| has_copy(host) && *host != first).unwrap();
        let third = hosts.into_iter().find(|host| !has_copy(host)).unwrap();

        let steps = migrate(site, third)?;
        assert!(steps.contains("only one copy is current"), "{steps}");
        site.wait_for_copies(VOLUME, [(first, "current"), (third, "current")])?;
        assert_eq!(site.host(second)?.run("lvs --noheadings --select segtype=thin")?, "");
        assert_keeps_writes(site, writes)
    });
}
