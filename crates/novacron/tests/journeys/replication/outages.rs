//! HA guests whose hosts lose the whole network.

use std::time::Duration;

use novacron_lab::site::{Layout, VOLUME, other};

use super::site::{wait_for_one_primary, with_site};
use crate::support::site::{HA, assert_restarts_on, launch_writer};

#[test]
fn a_frozen_guest_continues_after_a_switch_outage_and_is_killed_after_a_failover() {
    with_site(Layout::TwoVoters, |site| {
        let (first, mut writes) = launch_writer(site, &HA)?;
        let second = other(first);
        let pids = site.host(first)?.guest_pids()?;

        site.isolate(&[first, second])?;
        std::thread::sleep(Duration::from_secs(45));
        assert!(site.host(first)?.has_frozen_guest()?);
        site.reconnect()?;
        site.wait_until_ready()?;
        writes.wait_for(20)?;
        wait_for_one_primary(site, VOLUME, first)?;
        assert_eq!(site.host(first)?.guest_pids()?, pids);

        site.isolate(&[first])?;
        let mut writes = assert_restarts_on(site, second, writes)?;
        assert!(site.host(first)?.has_frozen_guest()?);
        site.reconnect()?;
        wait_for_one_primary(site, VOLUME, second)?;
        assert_eq!(site.host(first)?.guest_pids()?, "");

        writes.wait_for_more()?;
        assert_eq!(site.verify(VOLUME)?, 0);
        Ok(())
    });
}
