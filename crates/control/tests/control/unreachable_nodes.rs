//! Deletions that need a node that is down.

use novacron_model::cluster::node::NodeState;
use novacron_model::{Bytes, Image, Volume, key};
use novacron_store::Txn;
use serde_json::json;

use super::failover::set_health;
use super::fixture::World;

#[test]
fn image_deletion_names_the_lost_node_and_completes_when_it_returns() {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 64)]);
    world.image("debian", Some(1));
    let image_key = world.key::<Image>("debian");
    world.report(&image_key, "copies/b", &json!({"node": "b", "ready": world.now}));
    let task = world.delete::<Image>("debian", false).unwrap();
    world.run_event_driven();
    assert_eq!(world.outcome(task), "running");

    set_health(&mut world, "b", NodeState::Lost);
    world.run_control_loop();
    assert!(world.outcome(task).contains("node \"b\" holds its data and is down"));

    set_health(&mut world, "b", NodeState::Ready);
    world.commit(&Txn::new().delete(key::section(&image_key, "copies/b"))).unwrap();
    world.run_control_loop();
    assert!(world.find::<Image>("debian").is_none());
}

#[test]
fn volume_deletion_on_a_lost_node_finishes_immediately() {
    let mut world = World::single();
    world.create::<Volume>("data", json!({"size": Bytes::gib(1)})).unwrap();
    world.run();
    set_health(&mut world, "n1", NodeState::Lost);
    let task = world.delete::<Volume>("data", false).unwrap();
    world.run_control_loop();
    assert!(world.outcome(task).starts_with("failed: volume \"data\" is marked for deletion"));
}
