//! When and where a secondary copy is rebuilt.

use novacron_model::cluster::node::NodeState;
use novacron_model::storage::replication::ReplicaDisk;
use novacron_model::{Bytes, Node, Volume};
use serde_json::json;

use super::{
    VOLUME, copies, finish_initial_sync, move_secondary, name, placement, plan_volume, report_disk,
    report_disk_with, report_pool, set_current, start_maintenance, with_pool, with_volume,
};
use crate::failover::{launch, set_health};
use crate::fixture::World;

const REBUILD_DELAY_SECONDS: i64 = 3600;
const REBUILDING_ON_C: &str = "on a c, current a, removing b, unconfirmed";

/// The copy on `b` has been stale for longer than the rebuild delay.
fn with_overdue_secondary() -> World {
    let mut world = with_volume();
    set_current(&mut world, &["a"]);
    world.advance_clock(REBUILD_DELAY_SECONDS + 1);
    world
}

#[test]
fn a_stale_copy_on_a_lost_node_is_rebuilt_after_the_delay() {
    let mut world = with_volume();
    set_health(&mut world, "b", NodeState::Lost);
    world.advance_clock(REBUILD_DELAY_SECONDS);
    assert!(!plan_volume(&mut world), "the copy is current");

    set_current(&mut world, &["a"]);
    world.advance_clock(REBUILD_DELAY_SECONDS - 1);
    assert!(!plan_volume(&mut world));

    world.advance_clock(1);
    plan_volume(&mut world);
    assert_eq!(copies(&world), REBUILDING_ON_C);
}

#[test]
fn a_stale_copy_on_a_ready_node_is_rebuilt_only_if_it_is_broken() {
    let mut world = with_overdue_secondary();
    report_disk(&mut world, "b", ReplicaDisk::Inconsistent);
    assert!(!plan_volume(&mut world));

    for (disk, error) in [(ReplicaDisk::Failed, None), (ReplicaDisk::Detached, Some("no space"))] {
        let mut broken = world.fork();
        report_disk_with(&mut broken, "b", disk, |report| report.error = error.map(str::to_owned));

        plan_volume(&mut broken);
        assert_eq!(copies(&broken), REBUILDING_ON_C, "{disk:?}");
    }
}

#[test]
fn a_node_in_maintenance_keeps_its_copy() {
    let mut world = with_overdue_secondary();
    start_maintenance(&mut world, "b");
    set_health(&mut world, "b", NodeState::Lost);

    assert!(!plan_volume(&mut world));
}

#[test]
fn a_stale_copy_is_kept_if_the_primary_cannot_fill_a_new_one() {
    let mut world = with_overdue_secondary();
    set_health(&mut world, "b", NodeState::Lost);

    let mut failed = world.fork();
    report_disk(&mut failed, "a", ReplicaDisk::Failed);
    assert!(!plan_volume(&mut failed));

    let mut lost = world.fork();
    set_health(&mut lost, "a", NodeState::Lost);
    assert!(!plan_volume(&mut lost));

    set_current(&mut world, &[]);
    assert!(!plan_volume(&mut world));
}

#[test]
fn a_rebuild_prefers_another_zone() {
    let mut world = with_overdue_secondary();
    world.add_node("d", 8, Bytes::gib(16));
    report_pool(&mut world, "d", None);
    world.set::<Node>("d", &json!({"zone": "west"})).unwrap();
    set_health(&mut world, "b", NodeState::Lost);

    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a d, current a, removing b, unconfirmed");
}

#[test]
fn a_lost_replacement_is_given_up_if_the_primary_works_and_the_previous_node_is_up() {
    let mut world = with_volume();
    move_secondary(&mut world, "c");
    set_health(&mut world, "c", NodeState::Lost);
    world.advance_clock(REBUILD_DELAY_SECONDS);
    assert!(!plan_volume(&mut world), "the set is unconfirmed");

    set_current(&mut world, &["a"]);
    for node in ["a", "b"] {
        let mut lost = world.fork();
        set_health(&mut lost, node, NodeState::Lost);
        assert!(!plan_volume(&mut lost), "{node} is lost");
    }

    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a, current a, removing b c, unconfirmed");
}

#[test]
fn only_the_first_secondary_of_a_new_volume_skips_the_full_resync() {
    let mut world = with_pool();
    world.create::<Volume>(VOLUME, json!({"size": Bytes::gib(1), "pool": "mirror"})).unwrap();
    world.run();
    assert!(placement(&world).skips_initial_sync);

    finish_initial_sync(&mut world);
    assert!(!placement(&world).skips_initial_sync);
}

#[test]
fn the_volumes_of_a_vm_are_rebuilt_on_the_same_node() {
    let mut world = with_pool();
    let disk = |name| json!({"name": name, "size": Bytes::gib(1), "pool": "mirror"});
    launch(&mut world, "web", &json!({"disks": [disk("root"), disk("data")]}));
    set_health(&mut world, "b", NodeState::Lost);
    world.advance_clock(REBUILD_DELAY_SECONDS + 1);

    plan_volume(&mut world);
    for volume in [VOLUME, "web-data"] {
        let nodes = world.get::<Volume>(volume).status.replica_placement.unwrap().nodes;
        assert_eq!(nodes, [name("a"), name("c")], "{volume}");
    }
}
