//! A pool on a plain device with 4 KiB sectors.

use std::io::Result;
use std::time::Duration;

use novacron_lab::site::{Layout, POOL, Site, Storage, VM, VOLUME};

use super::guest::Guest;
use crate::support::site::{assert_keeps_writes, launch_writer, run_on_site};

/// Writes the first 8 MiB of a disk with a volume group to the file `$1`.
const WRITE_VOLUME_GROUP: &str = "
    vgcreate -q guests /dev/vdb
    head -c 8M /dev/vdb > $1
    wipefs -qa /dev/vdb
";

/// A policy observes the volumes for a few steps, and then moves one after the other.
const POLICY_TIMEOUT: Duration = Duration::from_mins(5);

fn with_shared_disk(test: impl FnOnce(&mut Site) -> Result<()>) {
    run_on_site(Layout::TwoWorkers, Storage::SharedDisk { gib: 4 }, test);
}

/// Waits until the host maps a volume, and returns the size of that device.
fn mapped_mib(site: &mut Site, host: &str) -> Result<u64> {
    let script = "until [ -e /sys/block/dm-0/dm/name ] && [ $(cat /sys/block/dm-0/size) != 0 ]
                  do sleep 0.2; done; cat /sys/block/dm-0/size";
    Ok(site.host(host)?.run(script)?.trim().parse::<u64>().unwrap() / 2048)
}

#[test]
fn a_volume_outgrows_its_device_on_the_target_during_a_migration() {
    with_shared_disk(|site| {
        site.run(&["volume", "create", "data", "--size", "512MiB", "--pool", POOL])?;
        let guest = Guest::launch(site)?;
        let slowly = ["--bandwidth", "1MiB", "--max-downtime", "20s", "--no-wait"];
        site.run(&[&["migrate", VM, "--to", "b"][..], &slowly].concat())?;
        assert_eq!(mapped_mib(site, "b")?, 128);
        // At this rate, the migration cannot end.
        let source = site.host("a")?.address.clone();
        site.host("b")?
            .drop_packets(&format!("ip saddr {source} limit rate over 50 kbytes/second"))?;

        for blocks in [0..20, 20..36] {
            guest.start_writing(blocks);
            guest.wait_until_written(site)?;
            site.until(&["volume", "show", "data"], "the growth", |volume| {
                volume["status"]["data"]["used"].as_u64() > Some(128 << 20)
            })?;
        }
        assert_eq!(mapped_mib(site, "b")?, 128);
        site.host("b")?.heal()?;
        site.wait_until_running_on("b")?;
        guest.assert_written(&[0, 31, 32, 35]);
        let log = site.host("b")?.run("cat /shared/daemon.log")?;
        assert!(!log.contains("may not write"), "{log}");
        Ok(())
    });
}

#[test]
fn a_policy_moves_volumes_both_ways_and_a_guests_volume_group_stays_hidden() {
    with_shared_disk(|site| {
        let file = site.common_dir().join("guests.raw").display().to_string();
        site.host("a")?.run(&format!("set -- '{file}'{WRITE_VOLUME_GROUP}"))?;
        site.run(&["image", "import", &file, "--name", "guests"])?;
        site.run(&["volume", "create", "idle", "--image", "guests", "--pool", POOL])?;
        let (host, writes) =
            launch_writer(site, &["--label", "class=general", "--volume", "idle"])?;
        site.run(&["volume", "move", "idle", "--pool", "default"])?;
        // Not a multiple of the sector size.
        site.run(&["volume", "resize", VOLUME, "100MB"])?;

        site.run(&["pool", "set", "default", "--tier", "hot"])?;
        site.run(&["pool", "set", POOL, "--tier", "cold"])?;
        let policy = "tiering policy create auto --label class=general --low-watermark 100 \
                      --high-watermark 100 --step 30s --min-stay 0s --idle-after 30s --apply";
        site.run(&policy.split_whitespace().collect::<Vec<_>>())?;
        for (volume, pool) in [(VOLUME, "default"), ("idle", POOL)] {
            let show = ["volume", "show", volume];
            site.until_within(POLICY_TIMEOUT, &show, &format!("the move of {volume}"), |volume| {
                volume["spec"]["pool"] == pool && volume["status"]["moving"].is_null()
            })?;
        }
        let groups = site.host(host)?.run("vgchange -q --activate y; vgs --foreign -o name")?;
        assert!(!groups.contains("guests"), "{groups}");
        assert_keeps_writes(site, writes)
    });
}
