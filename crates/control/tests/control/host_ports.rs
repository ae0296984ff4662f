//! The host ports and addresses that port forwards and load balancers may use.

use novacron_model::cluster::member::MemberRole;
use novacron_model::{LoadBalancer, Node, Organization, Project, Vm};
use novacron_store::version::HOST_PORT_POLICY;
use serde_json::{Value, json};

use crate::fixture::{World, error_text};

fn report(world: &mut World, node: &str, policy: Value) {
    let mut report = world.get::<Node>(node).status.report.unwrap();
    report.host_ports = serde_json::from_value(policy).unwrap();
    world.report(&world.key::<Node>(node), "report", &report);
}

/// Two nodes with these policies, seen from a tenant's project.
fn tenant(a: Value, b: Value) -> World {
    let mut world = World::new(&[("a", 8, 16), ("b", 8, 16)]);
    report(&mut world, "a", a);
    report(&mut world, "b", b);
    world.create::<Organization>("red", json!({})).unwrap();
    world.create::<Project>("red:shop", json!({})).unwrap();
    world.project_name = "red:shop";
    world
}

fn forward(address: &str, port: u16) -> Value {
    json!({"nics": [{"ports": [{"address": address, "host": port, "guest": 80}]}]})
}

fn listener(address: &str, port: u16) -> Value {
    json!({
        "address": address, "listeners": [{"protocol": "http", "port": port}],
        "backends": [{"name": "web", "labels": {"a": "b"}, "port": 80}],
    })
}

/// Whether a listener is admitted. A forward must get the same answer.
fn is_allowed(world: &mut World, address: &str, port: u16) -> bool {
    let allowed = world.admit_create::<LoadBalancer>("new", listener(address, port)).is_ok();
    if !address.contains(':') {
        assert_eq!(world.admit_create::<Vm>("new", forward(address, port)).is_ok(), allowed);
    }
    allowed
}

#[test]
fn tenants_get_the_default_range_unless_a_node_is_upgraded_or_has_a_setting() {
    let upgraded = json!({"is_upgraded": true});
    let web = json!({"tenant_ports": [443]});
    for (a, b, expected) in [
        (json!({}), json!({}), [false, false, true]),
        (upgraded.clone(), json!({}), [true, true, true]),
        (upgraded, web.clone(), [true, false, false]),
        (json!({"tenant_ports": ["1-65535"]}), web, [true, false, false]),
        (json!({"tenant_ports": []}), json!({}), [false, false, false]),
    ] {
        let mut world = tenant(a.clone(), b.clone());
        let allowed = [443, 5432, 30_000].map(|port| is_allowed(&mut world, "127.0.0.1", port));
        assert_eq!(allowed, expected, "{a} {b}");
    }
}

#[test]
fn an_upgraded_worker_does_not_lift_the_default() {
    for (role, expected) in [(MemberRole::Auto, true), (MemberRole::Worker, false)] {
        let mut world = tenant(json!({}), json!({"is_upgraded": true}));
        world.add_member("b", 2, role);
        world.activate_version(HOST_PORT_POLICY);
        assert_eq!(is_allowed(&mut world, "127.0.0.1", 5432), expected, "{role:?}");
    }
}

#[test]
fn a_forward_from_an_ipv6_address_is_refused_before_the_vm_starts() {
    let mut world = World::single();
    world.create::<Vm>("web", forward("127.0.0.1", 30_000)).unwrap();
    let created = error_text(world.create::<Vm>("new", forward("::1", 30_001)));
    let changed = error_text(world.set::<Vm>("web", &forward("::", 30_000)));
    for refusal in [created, changed] {
        assert!(refusal.contains("needs an IPv4 host address"), "{refusal}");
    }
}

#[test]
fn adding_ipv6_to_a_listener_on_all_addresses_is_checked() {
    let mut world = tenant(json!({"tenant_addresses": ["0.0.0.0/0"]}), json!({}));
    world.create::<LoadBalancer>("shop", listener("0.0.0.0", 30_000)).unwrap();
    let widened = error_text(world.set::<LoadBalancer>("shop", &json!({"address": "::"})));
    assert!(widened.contains("may not use host address ::"), "{widened}");
}

#[test]
fn tenants_use_only_the_listed_addresses() {
    let mut world = tenant(json!({"tenant_addresses": ["192.0.2.0/24", "::/0"]}), json!({}));
    let allowed = ["192.0.2.1", "2001:db8::1", "127.0.0.1", "0.0.0.0", "::", "::ffff:127.0.0.1"]
        .map(|address| is_allowed(&mut world, address, 30_000));
    assert_eq!(allowed, [true, true, false, false, false, false]);
}

#[test]
fn the_operator_may_use_all_ports_but_the_reserved_ones() {
    let mut world = tenant(json!({"reserved_tcp": [7601], "reserved_udp": [5432]}), json!({}));
    world.project_name = "default";
    let allowed = [5432, 7601, 61_000].map(|port| is_allowed(&mut world, "0.0.0.0", port));
    assert_eq!(allowed, [true, false, false]);
}

#[test]
fn a_port_in_use_is_kept_when_the_setting_changes() {
    let mut world = tenant(json!({"is_upgraded": true}), json!({}));
    world.create::<Vm>("web", forward("127.0.0.1", 8080)).unwrap();
    world.create::<LoadBalancer>("shop", listener("0.0.0.0", 80)).unwrap();
    report(&mut world, "a", json!({"tenant_ports": [443]}));
    world.set::<Vm>("web", &json!({"cpus": 3})).unwrap();
    world.set::<LoadBalancer>("shop", &json!({"access_log": false})).unwrap();
    let widened = error_text(world.set::<Vm>("web", &forward("0.0.0.0", 8080)));
    assert!(widened.contains("may not use host port 8080; allowed: 443"), "{widened}");
}
