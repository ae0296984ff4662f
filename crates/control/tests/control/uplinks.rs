//! The overall state of an uplink.

use novacron_control::admission::Resource;
use novacron_model::Uplink;
use novacron_model::cluster::node::NodeState;
use novacron_model::network::uplink::UplinkState;
use serde_json::json;

use super::failover::set_health;
use super::fixture::World;

#[test]
fn an_uplink_is_changing_until_every_responding_node_has_reported() {
    let mut world = World::new(&[("a", 8, 16), ("b", 8, 16)]);
    world.activate_version(5);
    world.create::<Uplink>("lan", json!({"nics": ["eno2"]})).unwrap();
    for (node, phase, link, expected) in [
        ("a", "blocked", "down", UplinkState::Changing),
        ("b", "blocked", "down", UplinkState::Failed),
        ("b", "applied", "up", UplinkState::Ready),
    ] {
        let report = json!({"node": node, "generation": 1, "phase": phase, "link": link});
        world.report(&world.key::<Uplink>("lan"), &format!("nodes/{node}"), &report);
        let mut uplink = world.get::<Uplink>("lan");
        Uplink::complete(&world.snapshot(), &mut uplink);
        assert_eq!(uplink.status.state, expected, "after {report}");
    }
}

#[test]
fn a_change_that_waits_for_a_dead_node_says_so() {
    let mut world = World::new(&[("a", 8, 16), ("b", 8, 16)]);
    world.activate_version(5);
    world.create::<Uplink>("lan", json!({"nics": ["eno2"]})).unwrap();
    let report = json!({"node": "a", "generation": 1, "phase": "waiting", "link": "up"});
    world.report(&world.key::<Uplink>("lan"), "nodes/a", &report);
    world.run_planners();

    set_health(&mut world, "a", NodeState::Lost);
    let mut uplink = world.get::<Uplink>("lan");
    Uplink::complete(&world.snapshot(), &mut uplink);

    assert!(uplink.status.reason.as_ref().unwrap().contains("`novacron node fence a`"));
    assert!(!uplink.status.on("a").unwrap().link.carries_traffic());
}
