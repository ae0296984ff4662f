//! Load balancers: target selection, draining, port conflicts, refused changes and alerts.

use novacron_control::Resource;
use novacron_control::compute::vm;
use novacron_control::monitoring::built_in::{self, Check};
use novacron_control::network::balancer::secrets::is_issued_key;
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE};
use novacron_model::compute::vm::{MigrationSide, SideState};
use novacron_model::network::balancer::target::{Membership, Target, TargetMode};
use novacron_model::network::balancer::{
    ACME_KEY, PROPOSED_ACME_KEY, PROXY, TargetState, acme_key_prefix,
};
use novacron_model::request::MigrateRequest;
use novacron_model::{AddressPool, Bytes, Error, FloatingIp, LoadBalancer, Project, Seconds, Vm};
use novacron_store::object;
use serde_json::{Value, json};

use crate::fixture::{World, error_text};
use crate::members::register;

fn spec(port: u16) -> Value {
    json!({
        "listeners": [{"protocol": "http", "port": port}],
        "backends": [{"name": "web", "labels": {"tier": "web"}, "port": 80}],
    })
}

fn set_label(world: &mut World, label: &str, value: &str) {
    let old = world.get::<Vm>("web");
    let mut new = old.clone();
    new.meta.labels.insert(label.to_owned(), value.to_owned());
    world.submit(|request| Vm::update(request, &old, new)).unwrap();
}

/// A load balancer `shop` with one running target, `web`.
fn shop() -> World {
    let mut world = World::single();
    world.create::<Vm>("web", json!({"run": "running"})).unwrap();
    world.create::<LoadBalancer>("shop", spec(8080)).unwrap();
    world.run_event_driven();
    set_label(&mut world, "tier", "web");
    world.run_event_driven();
    world
}

/// Reports as the proxy's node, for the current spec and selection.
fn report(world: &mut World, drained: bool, error: Option<&Error>) {
    let balancer = world.get::<LoadBalancer>("shop");
    let selection = balancer.status.selection.unwrap();
    let targets = selection.targets.iter();
    let targets: Vec<_> =
        targets.map(|it| json!({"id": it.id, "health": "healthy", "drained": drained})).collect();
    let report = json!({
        "node": "n1", "observed_generation": balancer.meta.generation, "error": error,
        "selection_version": selection.version, "targets": targets,
    });
    world.report(&world.key::<LoadBalancer>("shop"), PROXY, &report);
    world.run_control_loop();
}

fn is_serving(world: &World) -> Option<bool> {
    let key = world.key::<Vm>("web");
    let membership = object::section::<Membership>(&world.snapshot(), &key, "balancers/shop");
    membership.unwrap().map(|membership| membership.serving)
}

fn target(world: &World) -> Target {
    world.get::<LoadBalancer>("shop").status.selection.unwrap().targets.remove(0)
}

/// The alert rules of load balancers that have a finding in the cluster state.
fn alerts(world: &World) -> Vec<&'static str> {
    let (state, now) = (world.snapshot(), world.now);
    let rules = built_in::ALL.iter().filter(|rule| {
        rule.name.starts_with("lb-")
            && matches!(rule.check, Check::State(check) if !check(&state, now).is_empty())
    });
    rules.map(|rule| rule.name).collect()
}

#[test]
fn a_label_sets_the_weight_of_a_target_within_its_range() {
    let mut world = shop();
    for (label, weight) in [("3", 3), ("0", 1), ("1000", 256), ("heavy", 1)] {
        set_label(&mut world, "lb-weight", label);
        world.run_control_loop();
        assert_eq!(target(&world).weight, weight, "{label}");
    }
}

#[test]
fn a_vm_on_a_removed_node_gets_no_traffic() {
    let mut world = shop();
    world.add_node("n2", 8, Bytes::gib(16));
    assert_eq!(target(&world).mode, TargetMode::Active);
    let (node, mut txn) = (world.get::<novacron_model::Node>("n1"), novacron_store::Txn::new());
    object::remove(&mut txn, &world.snapshot(), None, &node);
    world.commit(&txn).unwrap();
    let balancer_key = novacron_store::Key::from(world.key::<LoadBalancer>("shop"));
    while world.plan(&balancer_key) {}
    let target = target(&world);
    assert_eq!(target.mode, TargetMode::Draining);
    assert_eq!(target.reason.as_deref(), Some("its node was removed"));
}

#[test]
fn a_migrating_vm_is_out_of_service_during_its_switch_over() {
    let mut world = shop();
    world.add_node("n2", 8, Bytes::gib(16));
    // Without a guest on the source, there is no switch-over to wait for.
    let mut runtime = world.get::<Vm>("web").status.runtime.unwrap();
    runtime.handle = Some(json!({}));
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);
    let body = MigrateRequest::default();
    world.vm_action("web", |request, web| vm::migrate(request, web, &body)).unwrap();
    world.run_planners();
    for (state, mode) in
        [(SideState::Ready, TargetMode::Migrating), (SideState::Done, TargetMode::Switching)]
    {
        let task = world.get::<Vm>("web").status.migration.unwrap().task;
        let side = MigrationSide { task, state, error: None, passage: None, pace: None };
        for section in [DEPARTURE, ARRIVAL] {
            world.report(&world.key::<Vm>("web"), section, &side);
        }
        world.run_control_loop();
        assert_eq!(target(&world).mode, mode);
    }
    world.run_event_driven();
    assert_eq!(target(&world).mode, TargetMode::Active);
}

#[test]
fn alerts_follow_the_targets_and_the_certificates() {
    let mut world = shop();
    report(&mut world, false, None);
    assert_eq!(alerts(&world), [""; 0]);
    let healthy = world.get::<LoadBalancer>("shop").status.proxy.unwrap();
    let in_days = |days: u64| json!(world.now.plus(Seconds(days * 86_400)));
    let cases: [(&str, Value, &[&str]); 4] = [
        ("certificate_expiry", in_days(15), &[]),
        ("certificate_expiry", in_days(13), &["lb-certificate-expiry"]),
        ("acme_error", json!("the order has failed"), &["lb-degraded"]),
        ("targets", json!([]), &["lb-unavailable"]),
    ];
    for (field, value, expected) in cases {
        let mut report = json!(healthy);
        report[field] = value;
        world.report(&world.key::<LoadBalancer>("shop"), PROXY, &report);
        world.run_control_loop();
        assert_eq!(alerts(&world), expected, "{field}");
    }
}

#[test]
fn a_stopping_vm_is_serving_until_the_proxy_has_drained_it() {
    let mut world = shop();
    report(&mut world, false, None);
    let state = |world: &World| world.get::<LoadBalancer>("shop").status.target_state("web");
    assert_eq!((state(&world), is_serving(&world)), (Some(TargetState::Healthy), Some(true)));
    world.set::<Vm>("web", &json!({"run": "stopped"})).unwrap();
    world.run_control_loop();
    report(&mut world, false, None);
    assert_eq!((state(&world), is_serving(&world)), (Some(TargetState::Draining), Some(true)));
    report(&mut world, true, None);
    assert_eq!((state(&world), is_serving(&world)), (Some(TargetState::Drained), Some(false)));
}

#[test]
fn a_vm_does_not_wait_for_a_proxy_that_has_never_started() {
    let mut world = shop();
    report(&mut world, false, Some(&Error::conflict("port 8080 is in use")));
    world.set::<Vm>("web", &json!({"run": "stopped"})).unwrap();
    world.run_control_loop();
    assert_eq!(is_serving(&world), Some(false));
}

#[test]
fn a_relabelled_vm_is_drained_and_then_removed() {
    let mut world = shop();
    set_label(&mut world, "tier", "db");
    world.run_control_loop();
    let targets =
        |world: &World| world.get::<LoadBalancer>("shop").status.selection.unwrap().targets;
    assert_eq!(targets(&world)[0].mode, TargetMode::Draining);
    report(&mut world, true, None);
    assert_eq!((targets(&world), is_serving(&world)), (vec![], None));
}

#[test]
fn a_vm_beyond_the_limit_of_targets_displaces_no_other() {
    let mut world = shop();
    let backend =
        |number: u32| json!({"name": format!("b{number}"), "labels": {"tier": "web"}, "port": 80});
    let backends: Vec<_> = (0..16).map(backend).collect();
    world.set::<LoadBalancer>("shop", &json!({"backends": backends})).unwrap();
    world.run_control_loop();

    // These sort before `web`, and would alone fill all slots.
    for number in 0..16 {
        let name = format!("app{number}");
        world.create::<Vm>(&name, json!({})).unwrap();
        let old = world.get::<Vm>(&name);
        let mut new = old.clone();
        new.meta.labels.insert("tier".to_owned(), "web".to_owned());
        world.submit(|request| Vm::update(request, &old, new)).unwrap();
    }
    world.plan(&novacron_store::Key::from(world.key::<LoadBalancer>("shop")));

    assert_eq!(world.get::<LoadBalancer>("shop").status.selection.unwrap().targets.len(), 256);
    assert_eq!(is_serving(&world), Some(true));
}

#[test]
fn deleting_a_load_balancer_releases_its_vms_and_ports() {
    let mut world = shop();
    let taken = error_text(world.create::<LoadBalancer>("other", spec(8080)));
    assert!(taken.starts_with("conflict spec.listeners[0].port: port 8080"), "{taken}");
    let forward = json!({"nics": [{"ports": [{"host": 8080, "guest": 80}]}]});
    assert!(error_text(world.create::<Vm>("db", forward)).contains("load balancer \"shop\""));
    world.delete::<LoadBalancer>("shop", false).unwrap();
    assert_eq!(is_serving(&world), None);
    world.create::<LoadBalancer>("other", spec(8080)).unwrap();
}

#[test]
fn vms_of_other_projects_are_never_targets() {
    let mut world = shop();
    world.create::<Project>("other", json!({})).unwrap();
    world.project_name = "other";
    world.create::<LoadBalancer>("shop", spec(8081)).unwrap();
    world.run();
    assert_eq!(world.get::<LoadBalancer>("shop").status.selection.unwrap().targets, vec![]);
}

#[test]
fn a_spec_that_the_node_refuses_is_reverted() {
    let mut world = shop();
    report(&mut world, false, None);
    world.set::<LoadBalancer>("shop", &spec(9090)).unwrap();
    report(&mut world, false, Some(&Error::conflict("port 9090 is in use")));
    let balancer = world.get::<LoadBalancer>("shop");
    assert_eq!(balancer.spec.listeners[0].port, 8080);
    assert_eq!(balancer.status.refused.unwrap().generation, 2);
    world.create::<LoadBalancer>("other", spec(9090)).unwrap();
    assert!(world.create::<LoadBalancer>("third", spec(8080)).is_err());
}

#[test]
fn a_refused_spec_stays_if_its_earlier_port_has_another_user() {
    let mut world = shop();
    report(&mut world, false, None);
    world.set::<LoadBalancer>("shop", &spec(9090)).unwrap();
    world.create::<LoadBalancer>("other", spec(8080)).unwrap();

    report(&mut world, false, Some(&Error::conflict("port 9090 is in use")));
    assert_eq!(world.get::<LoadBalancer>("shop").spec.listeners[0].port, 9090);
}

#[test]
fn a_route_that_cannot_work_is_refused() {
    let mut world = shop();
    let mut set = |path: &str, location: &str| {
        let routes = json!([{"path": path, "redirect": {"location": location}}]);
        world.set::<LoadBalancer>("shop", &json!({"routes": routes}))
    };
    for path in ["/api/*", "/api?v=2", "/api#top"] {
        assert!(error_text(set(path, "/new")).contains("spec.routes[0].path"), "{path}");
    }
    assert!(error_text(set("/api", "example.com")).contains("spec.routes[0].redirect.location"));
    set("/api", "/new").unwrap();
    set("/api", "https://example.com{path}").unwrap();
}

#[test]
fn an_invalid_certificate_is_refused() {
    let mut world = shop();
    let change = json!({"certificates": [{"chain": "text", "key": "text"}]});
    assert_eq!(
        error_text(world.set::<LoadBalancer>("shop", &change)),
        "invalid spec.certificates[0].chain: the certificate is not in PEM format"
    );
}

#[test]
fn a_listener_never_gets_the_address_of_a_pool() {
    let mut world = World::single();
    let listening_on = |address: &str| {
        let mut balancer = spec(8053);
        balancer["address"] = json!(address);
        balancer
    };
    world.create::<LoadBalancer>("early", listening_on("192.0.2.10")).unwrap();
    world.run_event_driven();
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.11"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    world.run_event_driven();
    let status = world.get::<LoadBalancer>("early").status;
    assert_eq!(status.node(), None);
    assert!(status.reason.unwrap().contains("belongs to address pool"));
    let mapped =
        error_text(world.create::<LoadBalancer>("late", listening_on("::ffff:192.0.2.11")));
    assert!(mapped.contains("192.0.2.11 belongs to address pool"), "{mapped}");
}

#[test]
fn additional_threads_count_as_cpus() {
    let mut world = shop();
    let cpus = |world: &World| world.snapshot().counter("quota/project.default/cpus");
    let before = cpus(&world);
    world.set::<LoadBalancer>("shop", &json!({"threads": 4})).unwrap();
    assert_eq!(cpus(&world), before + 3);
    for threads in [0, 17] {
        let refused = world.set::<LoadBalancer>("shop", &json!({"threads": threads}));
        assert!(error_text(refused).contains("1 to 16 threads"));
    }
    world.set::<LoadBalancer>("shop", &json!({"threads": 1})).unwrap();
    assert_eq!(cpus(&world), before);
}

#[test]
fn new_options_need_cluster_version_5() {
    let backend = |field: &str, value: Value| {
        let mut changed = spec(8080);
        changed["backends"][0][field] = value;
        changed
    };
    let changes = [
        backend("tls", json!({"server_name": "shop.test"})),
        backend("health", json!({"host": "shop.test"})),
        json!({"xff_trusted_cidrs": ["192.0.2.0/24"]}),
        json!({"threads": 2}),
    ];
    for change in changes {
        let mut world = shop();
        register(&mut world, "n1", 1, "10.0.0.1:7601").unwrap();
        world.activate_version(4);
        assert!(error_text(world.set::<LoadBalancer>("shop", &change)).contains("version 5"));
        world.activate_version(5);
        world.set::<LoadBalancer>("shop", &change).unwrap();
    }
}

#[test]
fn a_project_keeps_one_acme_key_and_shares_it_with_no_other() {
    let mut world = World::single();
    let create = |world: &mut World, name: &str, port| {
        let mut balancer = spec(port);
        balancer["acme"] = json!({"domains": ["shop.test"]});
        world.create::<LoadBalancer>(name, balancer).unwrap();
        world.run();
    };
    let key = |world: &World, name: &str| {
        let key = world.key::<LoadBalancer>(name);
        object::section::<Value>(&world.snapshot(), &key, ACME_KEY).unwrap()
    };
    create(&mut world, "one", 81);
    create(&mut world, "two", 82);
    for name in ["one", "two"] {
        let proposal = json!({"key": {"sealed": name}});
        world.report(&world.key::<LoadBalancer>(name), PROPOSED_ACME_KEY, &proposal);
    }
    world.plan_together();
    world.run();
    let shared = key(&world, "one").unwrap();
    assert_eq!(key(&world, "two").unwrap(), shared);
    for name in ["one", "two"] {
        world.delete::<LoadBalancer>(name, false).unwrap();
    }
    create(&mut world, "three", 83);
    assert_eq!(key(&world, "three").unwrap(), shared);

    let plain = acme_key_prefix(world.project().meta.uid);
    let may_decrypt = |world: &World| {
        is_issued_key(&world.snapshot(), &world.key::<LoadBalancer>("three"), "n1", &plain)
    };
    assert!(may_decrypt(&world));
    world.create::<Project>("other", json!({})).unwrap();
    world.project_name = "other";
    create(&mut world, "three", 84);
    assert_eq!(key(&world, "three"), None);
    assert!(!may_decrypt(&world));
}

#[test]
fn a_port_on_all_addresses_stays_available_on_floating_ips() {
    let mut world = World::new(&[("a", 8, 16), ("b", 8, 16)]);
    let range = json!({"ranges": [{"first": "192.0.2.10", "last": "192.0.2.11"}]});
    world.create::<AddressPool>("lan", range).unwrap();
    let forward = |address: &str| {
        let ports = json!([{"address": address, "host": 443, "guest": 80}]);
        json!({"run": "running", "nics": [{"ports": ports}]})
    };
    let error = error_text(world.create::<Vm>("squatter", forward("192.0.2.10")));
    assert!(error.contains("belongs to address pool \"lan\""), "{error}");
    world.create::<Vm>("web", forward("0.0.0.0")).unwrap();
    world.run();
    let taken = world.get::<Vm>("web").status.placement.unwrap().node.unwrap();
    for name in ["one", "two"] {
        world.create::<FloatingIp>(name, json!({})).unwrap();
        let mut floating = spec(443);
        floating["floating_ip"] = json!(name);
        world.create::<LoadBalancer>(name, floating).unwrap();
        world.run();
        assert_ne!(*world.get::<LoadBalancer>(name).status.node().unwrap(), taken);
    }
    assert!(world.create::<LoadBalancer>("all", spec(443)).is_err());
}
