//! The overall state of an uplink.

use novacron_control::admission::Resource;
use novacron_model::Uplink;
use novacron_model::network::uplink::UplinkState;
use serde_json::json;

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
