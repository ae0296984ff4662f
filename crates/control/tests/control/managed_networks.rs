//! Managed networks: ports, addresses, gateways, floating IPs and the connectivity check.

use novacron_control::Resource;
use novacron_control::network::check::check;
use novacron_model::network::NetworkNode;
use novacron_model::network::balancer::target::FORWARD_PORTS;
use novacron_model::network::check::NetworkCheckRequest;
use novacron_model::{
    AddressPool, FloatingIp, LoadBalancer, Name, Network, Node, Port, Quota, SecurityGroup, Vm,
};
use serde_json::{Value, json};

use super::fixture::{World, error_text};

fn world() -> World {
    let mut world = World::new(&[("a", 8, 16), ("b", 8, 16)]);
    let spec = json!({"kind": "managed", "subnet": "10.10.0.0/29"});
    world.create::<Network>("app", spec).unwrap();
    world
}

fn vm(mut nic: Value) -> Value {
    nic["network"] = json!("app");
    json!({"cpus": 1, "nics": [nic]})
}

fn verdict(world: &World, from: &str, to: &str, port: u16) -> String {
    let (from, to, port) = (from.to_owned(), to.to_owned(), Some(port));
    let request = NetworkCheckRequest { from, to, port, ..NetworkCheckRequest::default() };
    check(&world.snapshot(), world.project().meta.uid, &request).unwrap().summary
}

#[test]
fn concurrent_requests_for_one_address_do_not_both_commit() {
    let mut world = world();
    let [first, second] = ["one", "two"]
        .map(|name| world.admit_create::<Vm>(name, vm(json!({"ip": "10.10.0.5"}))).unwrap());
    world.commit(&first.txn).unwrap();
    assert!(world.commit(&second.txn).is_err());
    let error = error_text(world.create::<Vm>("two", vm(json!({"ip": "10.10.0.5"}))));
    assert!(error.contains("is used by VM \"one\""), "{error}");
    for reserved in ["10.10.0.0", "10.10.0.1", "10.10.0.7", "10.11.0.5"] {
        let error = error_text(world.create::<Vm>("two", vm(json!({"ip": reserved}))));
        assert!(error.contains("is not a guest address"), "{error}");
    }
}

#[test]
fn a_virtual_address_is_not_allocated_but_a_routed_subnet_is() {
    let mut world = world();
    let allowed = ["10.10.0.4/31", "10.10.0.6", "10.10.0.0/29", "0.0.0.0/0"];
    for name in ["one", "two"] {
        world.create::<Vm>(name, vm(json!({"allowed_addresses": allowed}))).unwrap();
    }
    let mut used: Vec<_> = world.list::<Port>().iter().filter_map(|port| port.spec.ipv4).collect();
    used.sort();
    assert_eq!(json!(used), json!(["10.10.0.2", "10.10.0.3"]));
    assert!(error_text(world.create::<Vm>("three", vm(json!({})))).contains("no free address"));
    world.create::<Vm>("three", vm(json!({"ip": "10.10.0.6"}))).unwrap();
}

#[test]
fn a_port_keeps_its_address_and_goes_with_its_vm() {
    let mut world = world();
    world.create::<SecurityGroup>("web", json!({})).unwrap();
    world.create::<Vm>("web", vm(json!({}))).unwrap();
    world.run();
    let before = world.list::<Port>().remove(0);
    assert!(before.status.binding.node.is_some());
    world.set::<Vm>("web", &vm(json!({"security_groups": ["web"]}))).unwrap();
    let after = world.list::<Port>().remove(0);
    assert_eq!((after.spec.ipv4, after.spec.security_groups.len()), (before.spec.ipv4, 1));
    assert!(error_text(world.delete::<SecurityGroup>("web", false)).contains("used by VM"));
    world.delete::<Vm>("web", true).unwrap();
    world.run();
    assert!(world.list::<Port>().is_empty());
    world.delete::<SecurityGroup>("web", false).unwrap();
    world.delete::<Network>("app", false).unwrap();
}

#[test]
fn port_settings_need_a_filtered_network() {
    let mut world = world();
    let error = error_text(world.create::<Vm>("web", json!({"nics": [{"bandwidth_mbps": 10}]})));
    assert!(error.contains("a NIC on network \"user\" cannot have bandwidth_mbps"), "{error}");
}

#[test]
fn the_gateway_moves_only_when_its_node_cannot_route() {
    let mut world = world();
    let report = |world: &mut World, node: &str, ready: bool| {
        let report = NetworkNode { ready, ..NetworkNode::ready(Name::new(node).unwrap()) };
        let network_key = world.key::<Network>("app");
        world.report(&network_key, &format!("nodes/{node}"), &report);
        world.run();
        world.get::<Network>("app").status.gateway.unwrap().node.map(|node| node.to_string())
    };
    assert_eq!(report(&mut world, "b", true), None, "an unused network needs none");
    world.create::<Vm>("web", vm(json!({}))).unwrap();
    assert_eq!(report(&mut world, "b", true).as_deref(), Some("b"));
    assert_eq!(report(&mut world, "a", true).as_deref(), Some("b"));
    assert_eq!(report(&mut world, "b", false).as_deref(), Some("a"));
}

#[test]
fn the_smallest_link_sets_the_mtu_once_version_5_is_active() {
    let mut world = world();
    let network_key = world.key::<Network>("app");
    let mut report = |version: u32, node: &str, mtu: u32| {
        world.activate_version(version);
        let report =
            NetworkNode { max_mtu: Some(mtu), ..NetworkNode::ready(Name::new(node).unwrap()) };
        world.report(&network_key, &format!("nodes/{node}"), &report);
        world.run();
        world.get::<Network>("app").status.mtu.unwrap()
    };
    assert_eq!(report(4, "a", 1350), 1450);
    assert_eq!(report(5, "b", 8950), 1350);
    assert_eq!(report(5, "a", 8950), 1450);
}

#[test]
fn a_floating_ip_outlives_its_vm_and_keeps_its_pool() {
    let mut world = world();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.10"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    world.create::<Vm>("web", vm(json!({}))).unwrap();
    world.create::<FloatingIp>("web", json!({"vm": "web"})).unwrap();
    assert!(
        error_text(world.create::<FloatingIp>("more", json!({}))).contains("no address pool has")
    );
    assert_eq!(
        verdict(&world, "203.0.113.9", "web", 80),
        "tcp port 80 from 203.0.113.9 to web passes"
    );
    world.delete::<Vm>("web", true).unwrap();
    world.run();
    assert_eq!(world.get::<FloatingIp>("web").status.binding, None);
    assert!(error_text(world.delete::<AddressPool>("lan", false)).contains("192.0.2.10"));
}

#[test]
fn a_pool_does_not_shrink_past_a_concurrently_created_floating_ip() {
    let mut world = world();
    world.activate_version(6);
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.12"}]});
    world.create::<AddressPool>("lan", range).unwrap();

    let old = world.get::<AddressPool>("lan");
    let mut new = old.clone();
    new.spec.ranges = vec!["192.0.2.10".parse().unwrap()];
    let shrink = world.admit(|request| AddressPool::update(request, &old, new)).unwrap();

    let creations = [("one", "192.0.2.11"), ("two", "192.0.2.12")].map(|(name, address)| {
        world.admit_create::<FloatingIp>(name, json!({"address": address})).unwrap()
    });
    for creation in creations {
        world.commit(&creation.txn).unwrap();
    }
    assert!(world.commit(&shrink.txn).is_err());
}

fn report_address(world: &mut World, node: &str, address: &str) {
    let mut report = world.get::<Node>(node).status.report.unwrap();
    report.addresses.push(address.parse().unwrap());
    world.report(&world.key::<Node>(node), "report", &report);
}

#[test]
fn a_pool_cannot_contain_an_address_that_a_node_reports() {
    let mut world = world();
    report_address(&mut world, "b", "192.0.2.11");
    let range = |last: &str| json!({"ranges": [{"first": "192.0.2.10", "last": last}]});
    let error = error_text(world.create::<AddressPool>("lan", range("192.0.2.12")));
    assert!(error.contains("192.0.2.11 is the address of node \"b\""), "{error}");
    world.create::<AddressPool>("lan", range("192.0.2.10")).unwrap();
    assert!(world.set::<AddressPool>("lan", &range("192.0.2.11")).is_err());
}

#[test]
fn an_address_that_a_node_gains_is_neither_reserved_nor_attached() {
    let mut world = world();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.12"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    world.create::<Vm>("web", vm(json!({}))).unwrap();
    world.create::<FloatingIp>("early", json!({"address": "192.0.2.10"})).unwrap();
    report_address(&mut world, "a", "192.0.2.10");
    report_address(&mut world, "b", "192.0.2.11");
    let balancer = json!({
        "floating_ip": "early",
        "listeners": [{"protocol": "http", "port": 80}],
        "backends": [{"name": "default", "labels": {"tier": "web"}, "port": 80}],
    });
    for error in [
        error_text(world.set::<FloatingIp>("early", &json!({"vm": "web"}))),
        error_text(world.create::<LoadBalancer>("shop", balancer)),
    ] {
        assert!(error.contains("is an address of a node"), "{error}");
    }
    // The error must not let a tenant probe for the nodes' addresses.
    let error = error_text(world.create::<FloatingIp>("late", json!({"address": "192.0.2.11"})));
    assert!(error.contains("not a free address"), "{error}");
    world.create::<FloatingIp>("any", json!({})).unwrap();
    assert_eq!(world.get::<FloatingIp>("any").spec.address, "192.0.2.12".parse().ok());
    assert!(world.create::<FloatingIp>("more", json!({})).is_err());
}

#[test]
fn an_attached_floating_ip_reports_that_its_gateway_has_the_address() {
    let mut world = world();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.10"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    world.create::<Vm>("web", vm(json!({}))).unwrap();
    world.create::<FloatingIp>("web", json!({"vm": "web"})).unwrap();
    let ready = NetworkNode::ready(Name::new("b").unwrap());
    world.report(&world.key::<Network>("app"), "nodes/b", &ready);
    world.run();
    let reason = |world: &World| {
        let mut floating = world.get::<FloatingIp>("web");
        FloatingIp::complete(&world.snapshot(), &mut floating);
        floating.status.reason
    };
    assert_eq!(reason(&world), None);
    report_address(&mut world, "b", "192.0.2.10");
    assert!(reason(&world).unwrap().contains("is not in effect"));
    world.set::<FloatingIp>("web", &json!({"vm": null})).unwrap();
    assert_eq!(reason(&world), None);
}

#[test]
fn the_check_blocks_an_outside_client_whose_address_is_in_the_subnet() {
    let mut world = world();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.10"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    world.create::<Vm>("web", vm(json!({"ip": "10.10.0.5"}))).unwrap();
    world.create::<FloatingIp>("web", json!({"vm": "web"})).unwrap();
    let summary = verdict(&world, "10.10.0.6", "web", 80);
    assert!(summary.contains("10.10.0.6 is inside the subnet of network \"app\""), "{summary}");
}

#[test]
fn the_check_blocks_every_address_of_the_gateway() {
    let mut world = world();
    world.create::<Vm>("web", vm(json!({}))).unwrap();
    let ready = NetworkNode::ready(Name::new("a").unwrap());
    world.report(&world.key::<Network>("app"), "nodes/a", &ready);
    world.run();
    report_address(&mut world, "a", "192.0.2.2");
    for address in ["192.0.2.2", "::ffff:192.0.2.2"] {
        assert!(verdict(&world, "web", address, 8080).contains("is blocked"), "{address}");
    }
    assert!(verdict(&world, "web", "192.0.2.3", 8080).ends_with("passes"));
}

#[test]
fn the_check_names_the_side_that_blocks() {
    let mut world = world();
    let rules = json!({"rules": [{"protocol": "tcp", "port": 5432, "group": "web"}]});
    world.create::<SecurityGroup>("db", rules).unwrap();
    let rules = json!({"rules": [{"direction": "egress", "protocol": "tcp", "group": "db"}]});
    world.create::<SecurityGroup>("web", rules).unwrap();
    for name in ["web", "db"] {
        world.create::<Vm>(name, vm(json!({"security_groups": [name]}))).unwrap();
    }
    assert!(verdict(&world, "web", "db", 5432).ends_with("passes"));
    assert!(verdict(&world, "web", "db", 22).contains("no ingress rule"));
    assert!(verdict(&world, "web", "203.0.113.9", 443).contains("no egress rule"));
    assert!(verdict(&world, "db", "203.0.113.9", 443).ends_with("passes"));
    assert!(verdict(&world, "203.0.113.9", "db", 5432).contains("no floating IP"));
}

#[test]
fn addresses_and_rules_count_against_quotas() {
    let mut world = world();
    let limits = json!({"hard": {"addresses": 1, "security_rules": 1}});
    world.create::<Quota>("project.default", limits).unwrap();
    world.create::<Vm>("one", vm(json!({}))).unwrap();
    assert!(error_text(world.create::<Vm>("two", vm(json!({})))).contains("1 address"));
    let rules = json!({"rules": [{"protocol": "tcp"}, {"protocol": "udp"}]});
    assert!(error_text(world.create::<SecurityGroup>("web", rules)).contains("1 security rule"));
}

#[test]
fn a_forward_cannot_take_the_host_port_of_a_load_balancer_target() {
    let mut world = world();
    let forward = |host: u16| vm(json!({"ports": [{"host": host, "guest": 80}]}));
    let (first, last) = FORWARD_PORTS.into_inner();
    for host in [first, last] {
        let error = error_text(world.create::<Vm>("web", forward(host)));
        assert!(error.contains("is reserved for load balancers"), "{error}");
    }
    world.create::<Vm>("web", forward(first - 1)).unwrap();
}

#[test]
fn a_nic_on_a_filtered_bridge_uses_only_the_addresses_of_its_network() {
    let mut world = World::single();
    let mut spec = json!({"kind": "bridge", "bridge": "br0", "filter": true});
    assert!(error_text(world.create::<Network>("app", spec.clone())).contains("guest_addresses"));
    spec["guest_addresses"] = json!(["192.0.2.128/25"]);
    world.create::<Network>("app", spec).unwrap();
    for nic in [
        json!({"ip": "192.0.2.1"}),
        json!({"allowed_addresses": ["192.0.2.0/24"]}),
        json!({"allowed_addresses": ["192.0.2.130", "::/0"]}),
    ] {
        let error = error_text(world.create::<Vm>("web", vm(nic)));
        assert!(error.contains("guests on network \"app\" cannot use"), "{error}");
    }
    let nic = json!({"ip": "192.0.2.200", "allowed_addresses": ["192.0.2.128/26"]});
    world.create::<Vm>("web", vm(nic)).unwrap();
    let widened = world.set::<Network>("app", &json!({"guest_addresses": ["0.0.0.0/0"]}));
    assert!(error_text(widened).contains("spec.guest_addresses"));
}
