//! An application of two Linux guests goes through everything that the manual describes.

use serde_json::Value;

use super::fixture::{Pair, Site};
use crate::backup::boot_tests::names;
use crate::backup::fixture::volume_content;
use crate::support::daemon::{eventually, state_of};

const VMS: [&str; 2] = ["db", "web"];
const BLOCK_BYTES: usize = 4096;

/// Block N goes to the VM's two disks in turn, and is reported once it is durable.
const WRITER: &str = r#"
    while :; do
        disk=/dev/vda; [ $((n % 2)) = 1 ] && disk=/dev/vdb
        echo "block $n" | dd of=$disk bs=4096 seek=$((n / 2)) conv=sync,notrunc,fsync 2>/dev/null
        echo "wrote $n." >/dev/ttyS0
        n=$((n + 1))
        sleep 0.1
    done
"#;

fn start_writing(site: &Site, vm: &str, first: usize) {
    let script = format!("n={first}; {WRITER}");
    site.sh(vm, &format!("setsid sh -c '{script}' >/dev/null 2>&1 &"));
    eventually("writes", || reported(site, vm) > first + 5);
}

/// The number of blocks that the VM's guests at this site have reported as durable.
fn reported(site: &Site, vm: &str) -> usize {
    let log = site.run(&["logs", vm]);
    let numbers =
        log.split("wrote ").filter_map(|text| text.split_once('.')?.0.parse::<usize>().ok());
    numbers.max().map_or(0, |last| last + 1)
}

/// The number of blocks on a VM's disks, which must be the first ones that were written.
fn stored(disks: &[Vec<u8>; 2]) -> usize {
    let has_block = |number: usize| {
        let block = disks[number % 2].get(number / 2 * BLOCK_BYTES..).unwrap_or_default();
        block.starts_with(format!("block {number}\n").as_bytes())
    };
    let count = (0..disks[0].len()).take_while(|number| has_block(*number)).count();

    let all = disks.iter().flat_map(|disk| disk.chunks(BLOCK_BYTES));
    assert_eq!(all.filter(|block| block[0] != 0).count(), count, "the blocks have a gap");
    count
}

fn stored_in_guest(site: &Site, vm: &str) -> usize {
    site.sh(vm, "true");
    let read = |device: &str| site.cli(&["exec", vm, "--", "head", "-c", "4194304", device]).stdout;
    stored(&[read("/dev/vda"), read("/dev/vdb")])
}

fn identity(site: &Site, vm: &str) -> String {
    site.sh(vm, "cat /sys/class/dmi/id/product_uuid /sys/class/net/eth0/address")
}

/// Checks that `db` was up before `web` started.
fn assert_started_in_order(run: &Value) {
    let vms = run["vms"].as_array().unwrap();
    let summary =
        vms.iter().map(|vm| (vm["name"].as_str().unwrap(), vm["state"].as_str().unwrap()));
    assert_eq!(summary.collect::<Vec<_>>(), [("db", "up"), ("web", "up")], "{run}");
    assert!(vms[0]["up_after_ms"].as_u64() < vms[1]["up_after_ms"].as_u64(), "{run}");
}

/// Returns after the VMs have continued to write at `to`.
fn move_application(from: &Site, to: &Site) {
    let identities = VMS.map(|vm| identity(from, vm));
    let plan = to.json(&["dr", "failover", "shop", "--planned"]);
    assert_started_in_order(&plan["status"]["last_failover"]);

    for (vm, before) in VMS.into_iter().zip(identities) {
        assert_eq!(state_of(&from.vm(vm)), "stopped");
        assert_eq!(identity(to, vm), before);

        let blocks = stored_in_guest(to, vm);
        assert!(blocks >= reported(from, vm), "{vm} has lost writes");
        start_writing(to, vm, blocks);
    }
    to.wait_until("source", "current");
    from.wait_until("standby", "current");
}

#[test]
fn two_vms_go_through_a_test_a_failover_a_failback_and_the_loss_of_their_site() {
    let mut pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.import_micro();
    west.import_micro();
    for (vm, order) in VMS.into_iter().zip(1..) {
        east.line(&format!("create {vm} --image micro --memory 192MiB --cpus 1 --label app=shop"));
        east.line(&format!("set {vm} --restart-order {order}"));
        for disk in ["even", "odd"] {
            east.line(&format!("volume create {vm}-{disk} --size 64MiB"));
            east.line(&format!("volume attach {vm}-{disk} {vm} --disk {disk}"));
        }
        east.line(&format!("start {vm}"));
        start_writing(east, vm, 0);
    }
    pair.replicate();
    assert!(west.refuses(4, "start db").contains("is the standby of one at site \"east\""));
    assert!(east.line("show db").contains("source in shop, to west"));
    assert!(west.line("list -o wide").contains("standby in shop, from east"));
    assert_eq!(names(west, &["list", "--selector", "app=shop"]), [""; 0]);
    assert!(east.refuses(4, "dr failover shop --planned").contains("run this at site \"west\""));

    let tested = west.json(&["dr", "test", "shop"]);
    assert_started_in_order(&tested["status"]["last_test"]);
    assert_eq!(names(west, &["list"]), VMS);
    assert_eq!(names(west, &["network", "list"]), ["user"]);
    west.wait_until("standby", "current");

    move_application(east, west);
    move_application(west, east);

    let safe = VMS.map(|vm| reported(east, vm));
    west.wait_for_point_after_now();
    pair.cut_power_of_east();
    let plan = pair.west.json(&["dr", "failover", "shop", "--yes"]);
    assert_started_in_order(&plan["status"]["last_failover"]);
    let recovered = VMS.map(|vm| stored_in_guest(&pair.west, vm));
    assert!(
        recovered.iter().zip(safe).all(|(recovered, safe)| *recovered >= safe),
        "{recovered:?}"
    );

    // The old site returns while the link is down, and must not start its guests.
    pair.east.boot();
    let Pair { east, west, wan, .. } = &pair;
    let waits = |vm: &Value| vm["status"]["reason"].to_string().contains("waiting for site");
    east.vm_until("db", "a wait for the other site", waits);
    wan.heal();
    east.wait_until("diverged", "diverged");

    for (vm, recovered) in VMS.into_iter().zip(recovered) {
        east.vm_until(vm, "a stop", |vm| vm["spec"]["run"] == "stopped");
        let kept =
            stored(&["even", "odd"].map(|disk| volume_content(east, &format!("{vm}-{disk}"))));
        assert!(kept >= reported(east, vm) && kept >= recovered, "{vm} has lost its unsent writes");
    }

    east.line("replication discard shop --yes");
    east.wait_until("standby", "current");
    west.wait_until("source", "current");
    move_application(west, east);

    east.line("replication delete shop --yes");
    west.until(&["replication", "list"], "its end", |list| list[0].is_null());
    assert_eq!(names(west, &["volume", "list"]), ["db-even", "db-odd", "web-even", "web-odd"]);
    west.line("delete db web --yes");
}
