//! A guest whose volume cannot grow, or cannot be reached.

use std::io::Result;

use novacron_lab::site::array::PORTALS;
use novacron_lab::site::{POOL, Site};

use super::guest::{Guest, SHOW_VM};
use super::{wait_for_paths, with_lun};
use crate::support::site::migrate;

/// A full pool is not lost, so the reason must be the right one as soon as the guest pauses.
fn wait_for_lack_of_space(site: &Site) -> Result<()> {
    let vm = site.until(&SHOW_VM, "the pause", |vm| vm["status"]["state"] == "paused")?;
    assert!(vm["status"]["reason"].to_string().contains("needs space or a working path"), "{vm:#}");
    Ok(())
}

/// The guest's pause and the node's query of the pool notice the outage in either order.
fn wait_for_lost_pool(site: &Site) -> Result<()> {
    site.until(&SHOW_VM, "the pause on a lost pool", |vm| {
        let status = &vm["status"];
        status["state"] == "paused" && status["reason"].to_string().contains("has lost pool")
    })?;
    Ok(())
}

#[test]
fn a_guest_waits_for_space_and_for_its_paths_without_an_error() {
    with_lun(1, |site| {
        // They start with 128 and 704 MiB of the pool's 864 MiB.
        site.run(&["volume", "create", "data", "--size", "512MiB", "--pool", POOL])?;
        site.run(&["volume", "create", "filler", "--size", "2816MiB", "--pool", POOL])?;
        let guest = Guest::launch(site)?;

        guest.start_writing(0..44);
        wait_for_lack_of_space(site)?;
        site.run(&["volume", "delete", "filler", "--yes"])?;
        guest.wait_until_written(site)?;
        assert!(site.host("a")?.count_io_pauses()? > 0);

        site.host("a")?.drop_packets(&format!("ip saddr {{ {} }}", PORTALS.join(", ")))?;
        guest.start_writing(44..46);
        wait_for_lost_pool(site)?;
        wait_for_paths(site, "a", [false, false])?;
        site.host("a")?.heal()?;
        guest.wait_until_written(site)?;

        // These writes continue through a migration, and make the volume grow again.
        guest.start_writing(46..60);
        migrate(site, "b")?;
        guest.wait_until_written(site)?;
        guest.assert_written(&[0, 31, 32, 39, 40, 43, 44, 45, 46, 52, 59]);
        Ok(())
    });
}
