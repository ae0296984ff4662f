//! When the cluster forgets a copy.

use novacron_model::storage::replication::ReplicaDisk;
use novacron_model::{Node, Volume};
use novacron_store::{Txn, object};

use super::{
    VOLUME, copies, move_secondary, plan_volume, primary, replica_set, report_disk,
    report_disk_with, set_current, with_volume,
};
use crate::fixture::World;

fn remove_node(world: &mut World, node: &str) {
    let mut txn = Txn::new();
    object::remove(&mut txn, &world.snapshot(), None, &world.get::<Node>(node));
    world.commit(&txn).unwrap();
}

#[test]
fn a_replaced_copy_is_forgotten_once_its_node_has_deleted_it() {
    let mut world = with_volume();
    move_secondary(&mut world, "c");

    report_disk(&mut world, "b", ReplicaDisk::Detached);
    assert!(!plan_volume(&mut world), "the copy exists");
    report_disk_with(&mut world, "b", ReplicaDisk::Absent, |report| report.port = Some(24_000));
    assert!(!plan_volume(&mut world), "the node listens for its peer");
    report_disk_with(&mut world, "b", ReplicaDisk::Absent, |report| report.set_generation -= 1);
    assert!(!plan_volume(&mut world), "the node has not seen the request");

    report_disk(&mut world, "b", ReplicaDisk::Absent);
    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a c, current a, unconfirmed");
    assert_eq!(replica_set(&world).stale.len(), 0);
}

#[test]
fn a_replaced_copy_on_a_removed_node_is_forgotten() {
    let mut world = with_volume();
    move_secondary(&mut world, "c");
    remove_node(&mut world, "b");

    plan_volume(&mut world);
    assert_eq!(copies(&world), "on a c, current a, unconfirmed");
}

#[test]
fn a_primary_on_a_removed_node_is_forgotten_after_the_secondary_has_taken_over() {
    let mut world = with_volume();
    remove_node(&mut world, "a");

    plan_volume(&mut world);
    assert_eq!(primary(&world), "b");
    assert_eq!(copies(&world), "on a b, current b, unconfirmed");

    plan_volume(&mut world);
    assert_eq!(copies(&world), "on b, current b, unconfirmed");
}

#[test]
fn the_last_current_copy_stays_listed_on_a_removed_node() {
    let mut world = with_volume();
    set_current(&mut world, &["b"]);
    remove_node(&mut world, "b");

    assert!(!plan_volume(&mut world));
}

#[test]
fn a_deleted_volume_stays_until_both_copies_are_gone() {
    let mut world = with_volume();
    let generation = replica_set(&world).generation;
    world.delete::<Volume>(VOLUME, false).unwrap();
    world.run();
    assert_eq!(copies(&world), "current a b, removing a b");
    assert!(replica_set(&world).generation > generation);

    report_disk(&mut world, "a", ReplicaDisk::Absent);
    world.run();
    assert_eq!(copies(&world), "current a b, removing b");

    report_disk(&mut world, "b", ReplicaDisk::Absent);
    world.run();
    assert!(world.find::<Volume>(VOLUME).is_none());
}
