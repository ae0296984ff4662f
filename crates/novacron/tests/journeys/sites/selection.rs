//! Which VMs and disks a replication copies.

use super::fixture::{Pair, fail_over};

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
}
