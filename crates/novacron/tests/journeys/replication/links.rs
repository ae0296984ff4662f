//! Cut links between the hosts. The guest keeps writing through each.

use novacron_lab::site::{Layout, VOLUME, other};

use super::site::{wait_for_copy, with_site};
use crate::support::site::launch_writer;

#[test]
fn a_cut_link_degrades_the_volume_and_only_the_changes_are_resynced() {
    with_site(Layout::TwoWorkers, |site| {
        let (primary, mut writes) = launch_writer(site, &[])?;
        let secondary = other(primary);

        let address = site.host(secondary)?.address.clone();
        let connect = format!(
            "port=$(ls /var/lib/novacron/drbd/copies | sed -n s/minor-//p)
             timeout 5 bash -c \"< /dev/tcp/{address}/$port\" 2>&1 || true"
        );
        let refusal = site.host(primary)?.run(&connect)?;
        assert!(refusal.contains("refused"), "user-mode networks reach the peer: {refusal}");

        for deaf in [&[secondary][..], &[primary], &[primary, secondary]] {
            for host in deaf {
                let from_peer = format!("ip saddr {}", site.host(other(host))?.address);
                site.host(host)?.drop_packets(&from_peer)?;
            }
            wait_for_copy(site, secondary, "stale")?;
            writes.wait_for_more()?;
            // A daemon that dies while the volume is degraded holds no write.
            let host = site.host(primary)?;
            host.stop_daemon("KILL")?;
            let written = host.counter_kib("written")?;
            host.run("sleep 2")?;
            assert!(host.counter_kib("written")? > written);
            host.start_daemon()?;
            writes.wait_for_more()?;
            let before = site.host(secondary)?.counter_kib("received")?;
            for host in deaf {
                site.host(host)?.heal()?;
            }
            site.wait_until_synced(VOLUME)?;
            // The volume holds more than 8 MiB.
            let received = site.host(secondary)?.counter_kib("received")? - before;
            assert!(received < 4096, "{received} KiB were resynced");
        }
        assert_eq!(site.verify(VOLUME)?, 0);

        let log = site.host(primary)?.daemon_log()?;
        for message in ["a resync has started", "a resync has finished"] {
            let parts = [" INFO ", VOLUME, message];
            let is_logged = log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
            assert!(is_logged, "the log lacks \"{message}\"");
        }
        Ok(())
    });
}

#[test]
fn held_writes_continue_although_a_command_that_waits_for_them_blocks_all_others() {
    with_site(Layout::TwoWorkers, |site| {
        let (primary, mut writes) = launch_writer(site, &[])?;
        site.host(primary)?.stop_daemon("TERM")?;
        site.host(other(primary))?.cut_power();
        let host = site.host(primary)?;
        host.run(
            "minor=$(ls /var/lib/novacron/drbd/copies | sed -n s/minor-//p)
             sleep 0.5; setsid drbdsetup resize $minor > /dev/null 2>&1 &
             sleep 15; grep -q '^State:.D' /proc/$!/status",
        )?;
        host.start_daemon()?;
        writes.wait_for_more()?;
        writes.wait_for_more()?;
        site.host(primary)?.run("timeout 20 drbdsetup events2 --now all").map(drop)
    });
}
