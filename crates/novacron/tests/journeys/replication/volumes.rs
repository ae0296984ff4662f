//! The features of volumes, in a replicated pool.

use novacron_lab::site::{Layout, POOL, VOLUME, other};

use super::disks::allocated_kib;
use super::site::with_site;
use crate::support::daemon::{Daemon, guest};
use crate::support::site::{
    HA, assert_payload, assert_restarts_on, backup_is_incremental, launch_writer, migrate,
};

#[test]
fn a_volume_is_moved_resized_and_cloned_and_its_snapshots_reach_the_other_copy() {
    with_site(Layout::TwoWorkers, |site| {
        let (first, mut writes) = launch_writer(site, &[])?;
        site.run(&["volume", "move", VOLUME, "--pool", "default"])?;
        writes.wait_for_more()?;
        site.until(&["volume", "show", VOLUME], "no copies", |volume| {
            volume["status"]["replica_set"].is_null()
        })?;
        site.run(&["volume", "move", VOLUME, "--pool", POOL, "--cluster-size", "2MiB"])?;
        site.wait_until_synced(VOLUME)?;

        let before_snapshot = writes.wait_for_more()?;
        site.run(&["snapshot", "create", "web", "early"])?;
        site.run(&["volume", "clone", VOLUME, "copy", "--snapshot", "early"])?;
        site.run(&["volume", "rename", "copy", "renamed"])?;
        site.wait_until_synced("renamed")?;
        assert_eq!(assert_payload(site, "renamed")?, 64 << 20);
        site.run(&["volume", "delete", "renamed", "--yes"])?;

        // The disk outgrows its device, which then grows on both hosts.
        site.run(&["volume", "resize", VOLUME, "256MiB"])?;
        let last = writes.wait_for_more()?;
        site.wait_until_synced(VOLUME)?;

        site.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"])?;
        assert_eq!(assert_payload(site, VOLUME)?, 256 << 20);
        site.run(&["migrate", "web", "--to", other(first)])?;
        site.run(&["snapshot", "restore", "web", "early", "--yes"])?;
        site.run(&["start", "web"])?;
        site.wait_until_running_on(other(first))?;
        let mut restored = site.follow_writes()?;
        restored.wait_for_more()?;
        assert!((before_snapshot + 1..last).contains(&restored.sectors()?[0]));
        assert_eq!(site.verify(VOLUME)?, 0);
        Ok(())
    });
}

#[test]
fn a_backup_is_incremental_after_a_migration_and_full_after_a_failover() {
    with_site(Layout::TwoWorkers, |site| {
        let (first, _) = launch_writer(site, &HA)?;
        let vault = site.common_dir().join("vault");
        site.run(&["repository", "create", "vault", "--path", vault.to_str().unwrap()])?;
        assert!(!backup_is_incremental(site, "full")?);
        migrate(site, other(first))?;
        let mut writes = site.follow_writes()?;
        let before = writes.wait_for_more()?;
        assert!(backup_is_incremental(site, "migrated")?);
        let after = writes.wait_for_more()?;

        site.host(other(first))?.cut_power();
        assert_restarts_on(site, first, writes)?;
        assert!(!backup_is_incremental(site, "crashed")?, "the bitmap was lost with the host");
        site.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"])?;
        site.run(&["backup", "restore", "migrated", "--in-place", "--yes"])?;
        assert_payload(site, VOLUME)?;
        site.run(&["start", "web"])?;
        let mut restored = site.follow_writes()?;
        restored.wait_for_more()?;
        assert!((before + 1..after).contains(&restored.sectors()?[0]));
        Ok(())
    });
}

#[test]
fn a_discard_in_the_guest_frees_space_on_both_hosts() {
    with_site(Layout::TwoWorkers, |site| {
        site.run(&["image", "import", guest("micro").to_str().unwrap(), "--name", "micro"])?;
        site.run(&["volume", "create", "data", "--size", "64MiB", "--pool", POOL])?;
        let size = ["--cpus", "1", "--memory", "128MiB"];
        site.run(&[&["launch", "micro", "web", "--volume", "data"][..], &size].concat())?;
        site.wait_until_synced("data")?;
        let outer = Daemon::attach(&site.outer_data());
        outer.sh("web", "yes | head -c 16777216 > /dev/vda; sync");
        for host in ["a", "b"] {
            assert!(allocated_kib(site.host(host)?)? > 16 << 10);
        }
        outer.sh("web", "blkdiscard /dev/vda; sync");
        for host in ["a", "b"] {
            let allocated = allocated_kib(site.host(host)?)?;
            assert!(allocated < 2 << 10, "the copy on {host} takes {allocated} KiB");
        }
        assert_eq!(site.verify("data")?, 0);
        Ok(())
    });
}

#[test]
fn a_vm_is_replicated_to_another_site_and_back() {
    with_site(Layout::TwoWorkers, crate::sites::shared_pools::move_there_and_back);
}
