//! The features of volumes, in a SAN pool.

use novacron_lab::site::{POOL, VM, VOLUME, other};

use super::{wait_until_empty, with_lun};
use crate::support::site::{
    assert_keeps_writes, assert_payload, backup_is_incremental, launch_writer, migrate,
};

#[test]
fn a_volume_is_moved_cloned_resized_backed_up_and_restored() {
    with_lun(2, |site| {
        let (first, mut writes) = launch_writer(site, &[])?;
        for pool in ["default", POOL] {
            site.run(&["volume", "move", VOLUME, "--pool", pool, "--cluster-size", "2MiB"])?;
            writes.wait_for_more()?;
        }
        site.run(&["snapshot", "create", VM, "early"])?;
        site.run(&["volume", "clone", VOLUME, "copy", "--snapshot", "early"])?;
        assert_eq!(assert_payload(site, "copy")?, 64 << 20);
        site.run(&["volume", "resize", VOLUME, "256MiB"])?;

        let vault = site.common_dir().join("vault");
        site.run(&["repository", "create", "vault", "--path", vault.to_str().unwrap()])?;
        assert!(!backup_is_incremental(site, "full")?);
        migrate(site, other(first))?;
        let mut writes = site.follow_writes()?;
        let before = writes.wait_for_more()?;
        assert!(backup_is_incremental(site, "migrated")?);
        let after = writes.wait_for_more()?;

        site.run(&["stop", VM, "--force", "--timeout", "1s", "--yes"])?;
        site.run(&["migrate", VM, "--to", first])?;
        site.run(&["snapshot", "restore", VM, "early", "--yes"])?;
        site.run(&["backup", "restore", "migrated", "--in-place", "--yes"])?;
        site.run(&["start", VM])?;
        let mut restored = site.follow_writes()?;
        restored.wait_for_more()?;
        assert!((before + 1..after).contains(&restored.sectors()?[0]));

        for pool in ["default", POOL] {
            site.run(&["volume", "move", "copy", "--pool", pool])?;
        }
        assert_payload(site, "copy")?;
        site.run(&["volume", "delete", "copy", "--yes"])?;
        site.run(&["delete", VM, "--yes", "--force"])?;
        wait_until_empty(site)?;
        site.run(&["pool", "delete", POOL, "--yes"]).map(drop)
    });
}

#[test]
fn an_encrypted_volume_keeps_its_writes_through_key_rotations_and_migrations() {
    with_lun(2, |site| {
        let (first, _) = launch_writer(site, &["--encrypted"])?;
        site.run(&["snapshot", "create", VM, "early"])?;
        for host in [other(first), first] {
            site.run(&["volume", "rotate-key", VOLUME])?;
            migrate(site, host)?;
        }
        site.run(&["volume", "clone", VOLUME, "copy", "--snapshot", "early"])?;
        site.run(&["volume", "rotate-key", "copy"])?;
        site.run(&["volume", "clone", "copy", "plain", "--encrypted=false"])?;
        assert_payload(site, "plain")?;
        assert_keeps_writes(site, site.follow_writes()?)
    });
}

#[test]
fn a_vm_is_replicated_to_another_site_and_back() {
    with_lun(8, crate::sites::shared_pools::move_there_and_back);
}
