//! The features of volumes, in a replicated pool.

use super::site::{CURRENT, POOL, Site, VOLUME, other};
use crate::storage::killed_in_steps::incompressible_bytes;
use crate::storage::writer::{PAYLOAD_AT, PAYLOAD_MIB};

/// Checks the constant data of a volume that is not in use, and returns the volume's size.
fn assert_payload(site: &Site, volume: &str) -> usize {
    let output = site.voter.cli(&["volume", "export", volume, "-", "--format", "raw"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let is_intact = output.stdout[PAYLOAD_AT..].starts_with(&incompressible_bytes(1, PAYLOAD_MIB));
    assert!(is_intact, "volume {volume} is damaged");
    output.stdout.len()
}

#[test]
fn a_volume_is_moved_resized_and_cloned_and_its_snapshots_reach_the_other_copy() {
    let site = Site::start();
    let first = site.launch_writer(&[]);
    let mut writes = site.follow_writes();
    writes.wait_for_more();

    site.run(&["volume", "move", VOLUME, "--pool", "default"]);
    writes.wait_for_more();
    site.until(&["volume", "show", VOLUME], "no copies", |volume| {
        volume["status"]["replica_set"].is_null()
    });
    site.run(&["volume", "move", VOLUME, "--pool", POOL]);
    site.wait_for_copies(VOLUME, CURRENT);

    let before_snapshot = writes.wait_for_more();
    site.run(&["snapshot", "create", "web", "early"]);
    site.run(&["volume", "clone", VOLUME, "copy", "--snapshot", "early"]);
    site.wait_for_copies("copy", CURRENT);
    assert_eq!(assert_payload(&site, "copy"), 64 << 20);
    site.run(&["volume", "delete", "copy", "--yes"]);

    // The disk outgrows its device, which then grows on both hosts.
    site.run(&["volume", "resize", VOLUME, "256MiB"]);
    let last = writes.wait_for_more();
    site.wait_for_copies(VOLUME, CURRENT);

    site.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
    assert_eq!(assert_payload(&site, VOLUME), 256 << 20);
    site.run(&["migrate", "web", "--to", other(first)]);
    site.run(&["snapshot", "restore", "web", "early", "--yes"]);
    site.run(&["start", "web"]);
    site.wait_until_running_on(other(first));
    let mut restored = site.follow_writes();
    restored.wait_for_more();
    assert!((before_snapshot + 1..last).contains(&restored.sectors()[0]));
    assert_eq!(site.verify(), 0);
}
