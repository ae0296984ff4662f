//! Which VMs and disks a replication copies.

use super::fixture::{Pair, fail_over};
use crate::backup::fixture::volume_content;

#[test]
fn a_vm_that_is_selected_by_name_stays_through_a_rename_and_a_failover() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.create_writer("other", "");

    east.line("replication create shop --to west --vm db,bd --rpo 5s");
    let status = east.wait_until("source", "failed");
    assert_eq!(status["reason"], "VM \"bd\": no VM has this name");
    east.line("replication set shop --vm db");
    east.line("rename db orders");
    east.wait_until("source", "current");

    west.wait_until("standby", "current");
    assert_eq!(west.json(&["list"]).as_array().unwrap().len(), 1);
    fail_over(west, "--planned");
    west.wait_until("source", "current");
    east.wait_until("standby", "current");

    west.line("delete db --yes");
    west.until(&["replication", "show", "shop"], "a departure", |shop| {
        shop.to_string().contains("left_at")
    });
    west.line("replication acknowledge shop");
    west.wait_until("source", "pending");
}

#[test]
fn an_excluded_disk_is_blank_at_the_standby_and_keeps_its_data_at_the_first_site() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("set db --add-disk 4MiB --disk-name data");
    let original = volume_content(east, "db-root");
    pair.replicate();

    // The standby has a copy of the disk by now, which must give way to a blank one.
    east.line("replication set shop --exclude-disk root");
    west.vm_until("db", "a blank disk", |vm| vm["spec"]["disks"][0]["volume"] == "db-2-root");
    west.wait_until("standby", "current");
    fail_over(west, "--planned");
    assert!(volume_content(west, "db-2-root").iter().all(|byte| *byte == 0));

    east.wait_until("standby", "current");
    east.wait_for_point_after_now();
    fail_over(east, "--planned");
    assert_eq!(east.vm("db")["spec"]["disks"][0]["volume"], "db-root");
    assert!(volume_content(east, "db-root") == original);
}

#[test]
fn a_standby_volume_has_the_labels_limits_and_ownership_of_its_source() {
    let pair = Pair::start();
    let Pair { east, west, .. } = &pair;
    east.create_writer("db", "");
    east.line("volume create data --size 4MiB --label tier=gold --iops 500");
    east.line("volume attach data db --disk data");
    pair.replicate();

    let volume = west.until(&["volume", "show", "db-data"], "a label", |volume| {
        volume["meta"]["labels"]["tier"] == "gold"
    });
    assert_eq!(volume["spec"]["limits"]["iops"], 500);
    let disks = &west.vm("db")["spec"]["disks"];
    assert_eq!((&disks[0]["owned"], &disks[1]["owned"]), (&true.into(), &false.into()));
}
