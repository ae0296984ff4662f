//! Failed, full, damaged and replaced disks. The guest keeps its writes through each.

use std::io::Result;

use novacron_lab::site::{Host, Layout, POOL, VOLUME, items, other};
use serde_json::Value;

use super::site::{REPLICATION_PACKETS, wait_for_copy, wait_for_one_primary, with_site};
use crate::support::site::{assert_keeps_writes, launch_writer, migrate};

/// Sets `data` to the device-mapper name of the copy's data, and `minor` to its DRBD device.
const FIND_COPY: &str = "
    data=$(dmsetup ls | cut -f1 | grep nc_ | grep -v '_md$')
    minor=$(ls /var/lib/novacron/drbd/copies | sed -n s/minor-//p)
";
const WAIT_FOR_USABLE_DISK: &str =
    "timeout 120 sh -c 'until grep -q UpToDate /proc/drbd; do sleep 1; done'";

fn on_copy(host: &mut Host, script: &str) -> Result<String> {
    host.run(&format!("{FIND_COPY}{script}"))
}

/// Makes each access to the host's copy fail.
fn fail_disk(host: &mut Host) -> Result<()> {
    let script = "dmsetup table $data > /run/table
        dmsetup load $data --table \"0 $(cut -d' ' -f2 /run/table) error\"; dmsetup resume $data";
    on_copy(host, script).map(drop)
}

fn repair_disk(host: &mut Host) -> Result<()> {
    on_copy(host, "dmsetup load $data /run/table; dmsetup resume $data").map(drop)
}

/// Attaches the failed disk of a primary, as its agent does in a race after both disks have failed.
/// Returns once DRBD has refused to connect again, which it does until the disk is attached.
fn cut_link_after_a_failed_resync(host: &mut Host) -> Result<()> {
    let wait_for = |text: &str| {
        format!("timeout 60 sh -c 'until dmesg | grep -q \"{text}\"; do sleep 0.5; done'")
    };
    let attach = "drbdmeta --force $minor v08 /dev/mapper/${data}_md flex-external apply-al
        drbdsetup attach $minor /dev/mapper/$data /dev/mapper/${data}_md flexible
        timeout 60 sh -c 'until grep -q ds:Diskless/ /proc/drbd; do sleep 0.5; done'";
    on_copy(host, attach)?;

    // Either host may have opened DRBD's connections, so the replies are dropped too.
    host.drop_packets(REPLICATION_PACKETS)?;
    host.drop_packets(&REPLICATION_PACKETS.replace("dport", "sport"))?;
    host.run(&wait_for("PingAck did not arrive"))?;
    host.heal()?;
    host.run(&wait_for("Can only connect to data with current UUID")).map(drop)
}

/// The space that the host's only copy takes.
pub fn allocated_kib(host: &mut Host) -> Result<u64> {
    let status = on_copy(host, "dmsetup status $data")?;
    Ok(status.split(' ').nth(3).unwrap().parse::<u64>().unwrap() / 2)
}

fn has_current_copy(volume: &Value) -> bool {
    items(&volume["status"]["replicas"]).iter().any(|replica| replica["state"] == "current")
}

fn fill_thin_pool(host: &mut Host) -> Result<()> {
    let script = "lvcreate -q --virtualsize 1G --thin vg0/thin --name filler
        ! dd if=/dev/zero of=/dev/vg0/filler bs=4M oflag=direct";
    host.run(script).map(drop)
}

fn free_thin_pool(host: &mut Host) -> Result<()> {
    host.run("blkdiscard --force /dev/vg0/filler; lvremove -q --yes vg0/filler").map(drop)
}

#[test]
fn failed_and_damaged_copies_are_rebuilt_and_stay_thin() {
    with_site(Layout::TwoWorkers, |site| {
        let (first, mut writes) = launch_writer(site, &[])?;
        let second = other(first);

        // The secondary's logical volumes are lost, as with a new disk.
        let host = site.host(second)?;
        host.stop_daemon("TERM")?;
        let remove = "drbdsetup down $(basename $(readlink /var/lib/novacron/drbd/copies/minor-*))
            lvremove -q --yes --select segtype=thin";
        host.run(remove)?;
        host.start_daemon()?;
        site.until(&["events"], "the loss", |events| events.to_string().contains("degraded"))?;
        site.wait_until_synced(VOLUME)?;
        // The device has 192 MiB.
        let allocated = allocated_kib(site.host(second)?)?;
        assert!((8 << 10..32 << 10).contains(&allocated), "the copy takes {allocated} KiB");

        let damage = "dd if=/dev/urandom of=/dev/mapper/$data bs=4k seek=1024 count=2 oflag=direct";
        on_copy(site.host(second)?, damage)?;
        assert_eq!(site.verify(VOLUME)?, 8192);
        site.until(&["events"], "the repair", |events| {
            let kinds = items(events).iter().map(|event| &event["kind"]);
            kinds
                .skip_while(|kind| *kind != "volume.mismatched")
                .any(|kind| kind == "volume.synced")
        })?;

        fail_disk(site.host(second)?)?;
        wait_for_copy(site, second, "failed")?;
        writes.wait_for_more()?;
        repair_disk(site.host(second)?)?;
        site.wait_until_synced(VOLUME)?;

        // A guest can leave a host whose disk has failed.
        fail_disk(site.host(first)?)?;
        wait_for_copy(site, first, "failed")?;
        writes.wait_for_more()?;
        cut_link_after_a_failed_resync(site.host(first)?)?;
        writes.wait_for_more()?;
        wait_for_copy(site, first, "failed")?;
        migrate(site, second)?;
        repair_disk(site.host(first)?)?;
        wait_for_one_primary(site, VOLUME, second)?;
        assert_eq!(site.verify(VOLUME)?, 0);
        assert_keeps_writes(site, writes)
    });
}

#[test]
fn a_volume_group_that_rounds_sizes_differently_is_refused() {
    with_site(Layout::TwoWorkers, |site| {
        site.host("a")?.run(
            "vgremove -q --yes --force vg0; vgcreate -q --physicalextentsize 256M wide /dev/vdb
             lvcreate -q --type thin-pool --extents 1 --name thin wide",
        )?;
        site.run(&["pool", "create", "wide", "--replicated", "--lvm", "wide/thin"])?;
        site.until(&["pool", "show", "wide"], "the refusal", |pool| {
            pool["status"]["nodes"].to_string().contains("has extents of 256 MiB")
        })?;
        Ok(())
    });
}

#[test]
fn a_guest_waits_while_both_thin_pools_are_full_and_loses_no_write() {
    with_site(Layout::TwoWorkers, |site| {
        let (primary, mut writes) = launch_writer(site, &[])?;
        let secondary = other(primary);
        for order in [[secondary, primary], [primary, secondary]] {
            fill_thin_pool(site.host(order[0])?)?;
            wait_for_copy(site, order[0], "failed")?;
            writes.wait_for_more()?;
            fill_thin_pool(site.host(order[1])?)?;
            site.until(&["volume", "show", VOLUME], "no usable copy", |volume| {
                !has_current_copy(volume)
            })?;
            for host in order {
                free_thin_pool(site.host(host)?)?;
            }
            site.until(&["volume", "show", VOLUME], "a usable copy", has_current_copy)?;
            // DRBD either holds the write, or fails it until the hosts have reconnected, which
            // pauses the guest.
            site.host(primary)?.run(WAIT_FOR_USABLE_DISK)?;
            if site.json(&["vm", "show", "web"])?["status"]["state"] == "paused" {
                site.run(&["resume", "web"])?;
            }
            writes.wait_for_more()?;
            if order[0] == primary {
                migrate(site, secondary)?;
            }
            site.wait_until_synced(VOLUME)?;
        }
        assert_eq!(site.verify(VOLUME)?, 0);
        assert_keeps_writes(site, writes)
    });
}

#[test]
fn a_copy_that_waits_for_its_deletion_is_not_opened_again() {
    with_site(Layout::TwoWorkers, |site| {
        let options = ["--size", "64MiB", "--pool", POOL, "--cluster-size", "2MiB"];
        site.run(&[&["volume", "create", "data"][..], &options].concat())?;
        site.wait_until_synced("data")?;
        let primary = site.primary("data")?;
        let hold = "exec 3</dev/drbd$minor; setsid sleep 600 >/dev/null 2>&1 & echo $! >/run/holder; exec 3<&-";
        on_copy(site.host(primary)?, hold)?;

        site.run(&["volume", "delete", "data", "--yes", "--no-wait"])?;
        let count_reads = "
            timeout 60 sh -c 'until grep -q StandAlone.*r----- /proc/drbd; do sleep 1; done'
            for pause in 5 10; do sleep $pause; grep -o 'dr:[0-9]*' /proc/drbd; done | uniq";
        let counts = site.host(primary)?.run(count_reads)?;
        assert_eq!(counts.lines().count(), 1, "{counts}");

        site.host(primary)?.run("kill $(cat /run/holder)")?;
        site.until(&["volume", "list"], "the deletion", |list| list[0].is_null())?;
        Ok(())
    });
}

/// LVM picks 2 MiB chunks for a pool above 2 TiB. For the sectors, see the warning "logical block
/// sizes do not match" in DRBD's `drbd_nl.c`.
#[test]
fn large_chunks_are_reported_and_a_4kn_host_gets_no_copy_from_a_512_byte_one() {
    with_site(Layout::TwoWorkers, |site| {
        for (host, sector_size) in [("a", 512), ("b", 4096)] {
            site.host(host)?.run(&format!(
                "modprobe loop; truncate --size 600M /run/disk
                 vgcreate -q mixed $(losetup --find --show --sector-size {sector_size} /run/disk)
                 lvcreate -q --type thin-pool --size 400M --chunksize 2M --name thin mixed"
            ))?;
        }
        site.run(&["pool", "create", "mixed", "--replicated", "--lvm", "mixed/thin"])?;
        let pool = site.wait_for_pool("mixed")?;
        for report in items(&pool["status"]["nodes"]) {
            let expected = (report["node"] != "w").then_some(2 << 20);
            assert_eq!(report["usage"]["geometry"]["chunk_size_bytes"].as_u64(), expected);
        }

        site.run(&["volume", "create", "data", "--size", "64MiB", "--pool", "mixed"])?;
        site.until(&["volume", "show", "data"], "the first copy", has_current_copy)?;
        let second = other(site.primary("data")?);
        let refused = site.run(&["volume", "move-replica", "data", "--to", second]).unwrap_err();
        assert!(refused.to_string().contains("another sector size"), "{refused}");
        Ok(())
    });
}
