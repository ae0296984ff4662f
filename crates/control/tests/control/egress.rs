//! The restriction of guests' egress: its version, and the record of protected services.

use novacron_control::cluster::settings;
use novacron_model::Pool;
use novacron_model::cluster::settings::{self as stored, ClusterSettingsPatch};
use novacron_model::network::egress::{KEY, ProtectedServices, ServerAddress};
use novacron_store::version::GUEST_EGRESS;
use serde_json::{Value, json};

use super::fixture::World;

fn set(world: &mut World, patch: Value) -> novacron_model::Result<()> {
    let patch: ClusterSettingsPatch = serde_json::from_value(patch).unwrap();
    world.submit(|request| Ok(settings::update(request, patch)?.0)).map(drop)
}

#[test]
fn nothing_about_egress_is_stored_before_its_version() {
    let mut world = World::single();
    world.add_member("n2", 1, novacron_model::cluster::member::MemberRole::Auto);
    world.activate_version(GUEST_EGRESS - 1);
    for patch in [json!({"restrict_egress": true}), json!({"egress_links": ["eth1"]})] {
        assert!(set(&mut world, patch).unwrap_err().message.contains("version 7"));
    }

    set(&mut world, json!({"ha_timeout_seconds": 20})).unwrap();
    world.run_control_loop();
    assert!(!world.snapshot().get(stored::KEY).unwrap().value.get().contains("egress"));
    assert!(world.snapshot().get(KEY).is_none());
}

#[test]
fn the_portals_of_a_new_san_pool_are_protected() {
    let mut world = World::single();
    world.activate_version(GUEST_EGRESS);
    set(&mut world, json!({"restrict_egress": true})).unwrap();
    world.run_event_driven();

    let portals = ["10.0.0.5", "[fd00::5]:99"];
    let san =
        json!({"transport": "iscsi", "portals": portals, "target": "iqn.2026-01.com.example:a"});
    world.create::<Pool>("san", json!({"kind": "san", "san": san})).unwrap();
    world.run_event_driven();

    let services: ProtectedServices = world.snapshot().read(KEY).unwrap().unwrap();
    assert_eq!(
        services.storage,
        ["10.0.0.5:3260", "[fd00::5]:99"].map(ServerAddress::parse).into()
    );
}
