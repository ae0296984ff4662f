//! Cut links, failed disks and damaged copies. The guest keeps writing through each.

use super::site::{CURRENT, Site, VOLUME, address, other};

/// The device-mapper name of the copy's data.
const FIND_DATA: &str = "data=$(dmsetup ls | cut -f1 | grep nc_ | grep -v '_md$')";

/// The states of `a` and `b` if this host's copy is in `state`, and the other is current.
fn only(host: &str, state: &'static str) -> [&'static str; 2] {
    ["a", "b"].map(|name| if name == host { state } else { "current" })
}

/// Makes each access to the host's copy fail.
fn fail_disk(site: &mut Site, host: &str) {
    let script = format!(
        "{FIND_DATA}; dmsetup table $data > /run/table
         dmsetup load $data --table \"0 $(cut -d' ' -f2 /run/table) error\"; dmsetup resume $data"
    );
    site.on(host, &script);
}

fn repair_disk(site: &mut Site, host: &str) {
    site.on(host, &format!("{FIND_DATA}; dmsetup load $data /run/table; dmsetup resume $data"));
}

fn allocated_kib(site: &mut Site, host: &str) -> u64 {
    let status = site.on(host, &format!("{FIND_DATA}; dmsetup status $data"));
    status.split(' ').nth(3).unwrap().parse::<u64>().unwrap() / 2
}

#[test]
fn a_cut_link_degrades_the_volume_and_only_the_changes_are_resynced() {
    let mut site = Site::start();
    let primary = site.launch_writer(&[]);
    let secondary = other(primary);
    let mut writes = site.follow_writes();
    writes.wait_for_more();

    let minor = site.on(primary, "ls /var/lib/novacron/drbd/copies | sed -n s/minor-//p");
    let connect = format!("timeout 5 bash -c '< /dev/tcp/{}/{}'", address(secondary), minor.trim());
    let refusal = site.on(primary, &format!("{connect} 2>&1 || true"));
    assert!(refusal.contains("refused"), "user-mode networks must not reach the peer: {refusal}");

    for deaf in [&[secondary][..], &[primary], &[primary, secondary]] {
        for host in deaf {
            site.drop_from(host, &[&address(other(host))]);
        }
        site.wait_for_copies(VOLUME, only(secondary, "stale"));
        writes.wait_for_more();
        // A daemon that dies while the volume is degraded holds no write.
        site.stop_daemon(primary, "KILL");
        site.start_daemon(primary);
        writes.wait_for_more();
        let before = site.counter(secondary, "received");
        for host in deaf {
            site.heal(host);
        }
        site.wait_for_copies(VOLUME, CURRENT);
        // The volume holds more than 8 MiB.
        let received = site.counter(secondary, "received") - before;
        assert!(received < 4096, "{received} KiB were resynced");
    }
    assert_eq!(site.verify(), 0);
}

#[test]
fn failed_and_damaged_copies_are_rebuilt_and_stay_thin() {
    let mut site = Site::start();
    let primary = site.launch_writer(&[]);
    let secondary = other(primary);
    let mut writes = site.follow_writes();
    writes.wait_for_more();

    for host in [secondary, primary] {
        fail_disk(&mut site, host);
        site.wait_for_copies(VOLUME, only(host, "failed"));
        writes.wait_for_more();
        repair_disk(&mut site, host);
        site.wait_for_copies(VOLUME, CURRENT);
    }

    // A full resync, as of a new copy. The device has 128 MiB.
    let minor = "$(ls /var/lib/novacron/drbd/copies | sed -n s/minor-//p)";
    site.on(
        secondary,
        &format!("drbdsetup invalidate {minor}; sleep 2; drbdsetup wait-sync {minor}"),
    );
    site.wait_for_copies(VOLUME, CURRENT);
    let allocated = allocated_kib(&mut site, secondary);
    assert!(allocated < 32 << 10, "the copy takes {allocated} KiB");

    let damage = "dd if=/dev/urandom of=/dev/mapper/$data bs=4k seek=1024 count=2 oflag=direct";
    site.on(secondary, &format!("{FIND_DATA}; {damage}"));
    assert_eq!(site.verify(), 8192);
    site.until(&["events"], "the repair", |events| {
        let kinds = events.as_array().unwrap().iter().map(|event| event["kind"].as_str().unwrap());
        kinds.skip_while(|kind| *kind != "volume.mismatched").any(|kind| kind == "volume.synced")
    });
    assert_eq!(site.verify(), 0);
    writes.wait_for_more();
}
