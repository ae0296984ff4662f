//! Which copies count as current, and which of them is the primary.

use novacron_control::cluster::member;
use novacron_model::Volume;
use novacron_model::cluster::node::NodeState;
use novacron_model::storage::replication::ReplicaDisk;
use novacron_model::storage::volume_search::REQUESTED_AT;

use super::{
    VOLUME, copies, move_secondary, name, placement, plan_volume, primary, replica_set,
    report_disk, report_disk_with, report_pool, set_current, start_maintenance, with_vm,
    with_volume,
};
use crate::failover::set_health;

#[test]
fn the_initial_sync_is_no_longer_skipped_once_two_copies_are_current() {
    assert!(!placement(&with_volume()).skips_initial_sync);
}

#[test]
fn only_a_fresh_report_of_a_consistent_disk_confirms_the_set() {
    let mut world = with_volume();
    report_disk(&mut world, "a", ReplicaDisk::Consistent);
    move_secondary(&mut world, "c");
    assert!(!plan_volume(&mut world), "the report predates the move");

    report_disk(&mut world, "a", ReplicaDisk::Detached);
    assert!(!plan_volume(&mut world));
    assert_eq!(copies(&world), "on a c, current a, removing b, unconfirmed");

    report_disk(&mut world, "a", ReplicaDisk::Consistent);
    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a c, current a, removing b");
}

#[test]
fn a_replaced_copy_comes_back_if_the_unconfirmed_primary_is_unusable() {
    for disk in [ReplicaDisk::Inconsistent, ReplicaDisk::Failed] {
        let mut world = with_volume();
        move_secondary(&mut world, "c");

        report_disk(&mut world, "a", disk);
        plan_volume(&mut world);
        assert_eq!(copies(&world), "on a b, removing c", "{disk:?}");
    }
}

#[test]
fn the_last_confirmed_copy_stays_current_while_it_is_the_primary() {
    let mut world = with_volume();
    set_current(&mut world, &["a"]);
    report_disk(&mut world, "b", ReplicaDisk::Consistent);

    for disk in [ReplicaDisk::Consistent, ReplicaDisk::Inconsistent, ReplicaDisk::Failed] {
        report_disk(&mut world, "a", disk);
        assert!(!plan_volume(&mut world), "{disk:?}");
    }

    report_disk_with(&mut world, "a", ReplicaDisk::Failed, |report| report.is_primary = false);
    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a b");
}

#[test]
fn a_copy_leaves_the_set_on_a_fresh_report_of_its_failure() {
    let mut world = with_volume();
    report_disk(&mut world, "b", ReplicaDisk::Consistent);
    assert!(!plan_volume(&mut world));

    report_disk_with(&mut world, "b", ReplicaDisk::Failed, |report| report.set_generation -= 1);
    assert!(!plan_volume(&mut world));

    report_disk(&mut world, "b", ReplicaDisk::Failed);
    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a b, current a, unconfirmed");
    assert!(world.events().contains("volume.degraded"));
}

#[test]
fn no_copy_is_current_after_both_disks_have_failed() {
    let mut world = with_volume();
    report_disk_with(&mut world, "a", ReplicaDisk::Failed, |report| report.has_peer_failed = true);

    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a b");
}

#[test]
fn a_recovery_trusts_no_copy_and_deletes_none() {
    let mut world = with_volume();
    move_secondary(&mut world, "c");
    set_current(&mut world, &["a", "c"]);
    set_current(&mut world, &["a"]);

    let txn = member::recover(&world.snapshot(), world.now, "a").unwrap();
    world.commit(&txn).unwrap();

    assert_eq!(copies(&world), "on a c");
    assert_eq!(replica_set(&world).outdated_at(&name("b")), None);
    assert_eq!(replica_set(&world).outdated_at(&name("c")), Some(world.now));
}

#[test]
fn a_lost_primary_leaves_the_set_when_the_secondary_takes_over() {
    let mut world = with_volume();
    set_health(&mut world, "a", NodeState::Lost);

    plan_volume(&mut world);
    assert_eq!(primary(&world), "b");
    assert_eq!(copies(&world), "on a b, current b, unconfirmed");
}

#[test]
fn a_primary_in_maintenance_hands_over_and_stays_current() {
    let mut world = with_volume();
    let generation = replica_set(&world).generation;
    start_maintenance(&mut world, "a");

    plan_volume(&mut world);
    assert_eq!(primary(&world), "b");
    assert_eq!(copies(&world), "on a b, current a b");
    assert!(replica_set(&world).generation > generation);
}

#[test]
fn a_stale_primary_hands_over_once_the_secondary_is_ready_and_has_its_pool() {
    let mut world = with_volume();
    set_current(&mut world, &["b"]);
    set_health(&mut world, "b", NodeState::Suspect);
    assert!(!plan_volume(&mut world));

    set_health(&mut world, "b", NodeState::Ready);
    report_pool(&mut world, "b", Some("no volume group"));
    assert!(!plan_volume(&mut world));

    report_pool(&mut world, "b", None);
    plan_volume(&mut world);
    assert_eq!(primary(&world), "b");
}

#[test]
fn a_stale_secondary_does_not_take_over() {
    let mut world = with_volume();
    set_current(&mut world, &["a"]);
    set_health(&mut world, "a", NodeState::Lost);

    assert!(!plan_volume(&mut world));
}

#[test]
fn the_primary_stays_on_the_node_of_its_vm() {
    let mut world = with_vm("none");
    set_health(&mut world, "a", NodeState::Lost);

    assert!(!plan_volume(&mut world));
}

#[test]
fn the_primary_stays_during_a_search_for_the_volume() {
    let mut world = with_volume();
    let now = world.now;
    world.report(&world.key::<Volume>(VOLUME), REQUESTED_AT, &now);
    set_health(&mut world, "a", NodeState::Lost);

    assert!(!plan_volume(&mut world));
}
