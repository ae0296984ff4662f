//! An encrypted volume, replicated over the kernel's WireGuard.

use novacron_lab::site::{Layout, VOLUME, items, other};

use super::site::with_site;
use crate::support::site::{assert_restarts_on, launch_writer};

#[test]
fn the_overlay_is_encrypted_under_a_writing_guest_and_a_rotated_key_reaches_both_copies() {
    with_site(Layout::TwoWorkers, |site| {
        let (primary, mut writes) = launch_writer(site, &["--encrypted", "--ha", "restart"])?;
        let secondary = other(primary);
        site.run(&["cluster", "set", "--encrypt-overlay", "true"])?;
        site.until(&["cluster", "members"], "the hosts' keys", |members| {
            let mut hosts = items(members).iter().filter(|member| {
                [primary, secondary].iter().any(|host| member["meta"]["name"] == *host)
            });
            hosts.all(|host| host["status"]["wireguard"]["public_key"].is_string())
        })?;
        writes.wait_for_more()?;
        site.wait_until_synced(VOLUME)?;

        // It counts replication packets before any other table can drop them.
        site.host(secondary)?.run(
            "nft 'add table ip watch
                  add chain ip watch arriving { type filter hook prerouting priority -500; }
                  add rule ip watch arriving iifname != \"ncw*\" tcp dport 24000-24999 counter
                  add rule ip watch arriving iifname != \"ncw*\" tcp sport 24000-24999 counter'
             ip -d link show type wireguard | grep ncw",
        )?;
        let before = site.host(secondary)?.counter_kib("received")?;
        site.run(&["volume", "rotate-key", VOLUME])?;
        writes.wait_for_more()?;
        let host = site.host(secondary)?;
        assert!(host.counter_kib("received")? > before);
        let counters = host.run("nft list table ip watch")?;
        assert_eq!(counters.matches("counter packets 0 ").count(), 2, "{counters}");

        site.wait_until_synced(VOLUME)?;
        site.host(primary)?.cut_power();
        assert_restarts_on(site, secondary, writes).map(drop)
    });
}
