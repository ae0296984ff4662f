//! Changes of managed networks, routers, virtual addresses, and the versions that they need.

use novacron_control::network::check::check;
use novacron_model::network::check::NetworkCheckRequest;
use novacron_model::{AddressPool, FloatingIp, Network, Port, SecurityGroup, Vm};
use serde_json::{Value, json};

use super::fixture::{World, error_text};
use super::members::register;

fn routed(subnet: &str) -> Value {
    json!({"kind": "managed", "subnet": subnet, "router": "main"})
}

fn world() -> World {
    let mut world = World::single();
    world.create::<Network>("app", routed("10.10.0.0/29")).unwrap();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.11"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    world
}

fn vm(nics: &Value) -> Value {
    json!({"cpus": 1, "nics": nics})
}

fn verdict(world: &World, from: &str, to: &str, port: u16) -> String {
    let request = NetworkCheckRequest {
        from: from.to_owned(),
        to: to.to_owned(),
        port: Some(port),
        ..NetworkCheckRequest::default()
    };
    check(&world.snapshot(), world.project().meta.uid, &request).unwrap().summary
}

#[test]
fn a_subnet_only_grows_and_its_ports_stay_the_same() {
    let mut world = world();
    world.create::<Vm>("web", vm(&json!([{"network": "app"}]))).unwrap();
    world.run();
    let before = world.list::<Port>();
    world.set::<Network>("app", &json!({"subnet": "10.10.0.0/23", "mtu": 1500})).unwrap();
    world.run();
    assert_eq!(world.list::<Port>(), before);
    for subnet in ["10.10.0.0/24", "10.8.0.0/16"] {
        let error = error_text(world.set::<Network>("app", &json!({"subnet": subnet})));
        assert!(error.contains("can only grow"), "{error}");
    }
    assert!(world.set::<Network>("app", &json!({"subnet": null})).is_err());
    assert!(world.set::<Network>("app", &json!({"mtu": 100})).is_err());
    assert!(world.set::<Network>("user", &json!({"router": "main"})).is_err());
}

#[test]
fn the_subnets_of_a_router_never_overlap() {
    let mut world = world();
    let [first, second] = ["one", "two"]
        .map(|name| world.admit_create::<Network>(name, routed("10.10.1.0/24")).unwrap());
    world.commit(&first.txn).unwrap();
    assert!(world.commit(&second.txn).is_err());
    world.create::<Network>("two", json!({"kind": "managed", "subnet": "10.10.1.0/24"})).unwrap();
    for error in [
        error_text(world.set::<Network>("two", &json!({"router": "main"}))),
        error_text(world.set::<Network>("app", &json!({"subnet": "10.10.0.0/23"}))),
    ] {
        assert!(error.contains("overlaps 10.10.1.0/24 of network \"one\""), "{error}");
    }
    world.set::<Network>("one", &json!({"router": null})).unwrap();
    world.set::<Network>("two", &json!({"router": "main"})).unwrap();
}

#[test]
fn the_check_knows_which_nic_replies() {
    let mut world = world();
    world.create::<Network>("back", routed("10.11.0.0/24")).unwrap();
    world.create::<Vm>("web", vm(&json!([{"network": "app"}]))).unwrap();
    let nics = json!([{"network": "back", "ip": "10.11.0.5"}, {"network": "app"}]);
    world.create::<Vm>("both", vm(&nics)).unwrap();
    assert!(verdict(&world, "web", "both", 80).ends_with("passes"));
    assert!(verdict(&world, "web", "10.11.0.5", 80).contains("replies through another NIC"));
}

#[test]
fn the_check_follows_a_port_forward() {
    let mut world = world();
    let rules = json!({"rules": [{"protocol": "tcp", "port": 80, "cidr": "198.19.0.0/16"}]});
    world.create::<SecurityGroup>("web", rules).unwrap();
    let ports =
        json!([{"address": "0.0.0.0", "host": 8080, "guest": 80}, {"host": 8081, "guest": 80}]);
    let nics = json!([{"network": "app", "security_groups": ["web"], "ports": ports}]);
    world.create::<Vm>("web", vm(&nics)).unwrap();
    world.run();
    assert!(verdict(&world, "203.0.113.9", "web", 8080).ends_with("passes"));
    assert!(verdict(&world, "203.0.113.9", "web", 8081).contains("is blocked"));
}

#[test]
fn a_virtual_address_is_reserved_and_keeps_its_network() {
    let mut world = world();
    world.create::<Vm>("web", vm(&json!([{"network": "app", "ip": "10.10.0.2"}]))).unwrap();
    let to = |address: &str| json!({"virtual_address": {"network": "app", "address": address}});
    for (address, cause) in [("10.10.0.2", "own address of VM"), ("10.10.0.1", "not a guest")] {
        let error = error_text(world.create::<FloatingIp>("shop", to(address)));
        assert!(error.contains(cause), "{error}");
    }
    world.create::<FloatingIp>("shop", to("10.10.0.3")).unwrap();
    assert!(world.set::<FloatingIp>("shop", &json!({"vm": "web"})).is_err());
    for name in ["one", "two", "three"] {
        world.create::<Vm>(name, vm(&json!([{"network": "app"}]))).unwrap();
    }
    let error = error_text(world.create::<Vm>("late", vm(&json!([{"network": "app"}]))));
    assert!(error.contains("no free address"), "{error}");
}

#[test]
fn a_pool_cannot_take_the_address_of_a_port_forward() {
    let mut world = world();
    let ports = json!([{"address": "192.0.2.12", "host": 443, "guest": 443}]);
    world.create::<Vm>("web", vm(&json!([{"ports": ports}]))).unwrap();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.12"}]});
    let error = error_text(world.set::<AddressPool>("lan", &range));
    assert!(error.contains("forwards a port of 192.0.2.12"), "{error}");
}

#[test]
fn what_an_older_node_would_misread_needs_version_5() {
    let mut world = world();
    world.create::<SecurityGroup>("web", json!({})).unwrap();
    register(&mut world, "n1", 1, "10.0.0.1:7601").unwrap();
    world.activate_version(4);
    let rules = json!({"rules": [{"protocol": "icmpv4", "icmp_type": 8}]});
    let target = json!({"virtual_address": {"network": "app", "address": "10.10.0.3"}});
    for error in [
        error_text(world.create::<Network>("back", routed("10.11.0.0/24"))),
        error_text(world.set::<Network>("app", &json!({"mtu": 1300}))),
        error_text(world.create::<SecurityGroup>("db", rules.clone())),
        error_text(world.set::<SecurityGroup>("web", &rules)),
        error_text(world.create::<FloatingIp>("shop", target)),
    ] {
        assert!(error.contains("requires cluster version 5"), "{error}");
    }
}
