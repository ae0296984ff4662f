//! Placement group rules, including under concurrent placement.

use std::collections::{BTreeMap, BTreeSet};

use expect_test::{Expect, expect};
use novacron_model::{Bytes, Group, Node, Object, Vm};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::fixture::{World, error_text};

fn create(world: &mut World, name: &str, groups: &[&str]) {
    let spec = json!({"memory": Bytes::gib(1), "nics": [], "groups": groups});
    world.create::<Vm>(name, spec).unwrap();
}

fn group(world: &mut World, name: &str, spec: Value) {
    world.create::<Group>(name, spec).unwrap();
}

fn node(vm: &Object<Vm>) -> Option<String> {
    Some(vm.status.placement.as_ref()?.node.as_ref()?.to_string())
}

/// `a n1, b -: why`
fn places(world: &World) -> String {
    let place = |vm: &Object<Vm>| {
        let cause =
            vm.status.reason.as_deref().map_or(String::new(), |reason| format!(": {reason}"));
        format!("{} {}{cause}", vm.name(), node(vm).unwrap_or("-".into()))
    };
    world.list::<Vm>().iter().map(place).collect::<Vec<_>>().join("\n")
}

fn check(world: &World, expect: &Expect) {
    expect.assert_eq(&places(world));
}

#[test]
fn vms_of_a_strict_anti_affinity_never_share_a_node() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 16)]);
    group(&mut world, "db", json!({"policy": "anti_affinity"}));
    for name in ["a", "b", "c"] {
        create(&mut world, name, &["db"]);
    }
    // All decide on the same state.
    world.plan_together();
    world.run();
    check(
        &world,
        &expect![[r#"
        a n2
        b n1
        c -: no node fits: n1: VM "b" of its group "db" is there; n2: VM "a" of its group "db" is there"#]],
    );
    world.add_node("n3", 8, Bytes::gib(8));
    world.run_event_driven();
    assert_eq!(node(&world.get("c")).as_deref(), Some("n3"), "a new node wakes the pending VM");
    assert!(error_text(world.delete::<Group>("db", false)).contains("group \"db\" has VM \"a\""));
}

#[test]
fn vms_of_a_strict_affinity_follow_the_first() {
    let mut world = World::new(&[("n1", 8, 4), ("n2", 8, 16)]);
    group(&mut world, "app", json!({"policy": "affinity"}));
    for name in ["a", "b"] {
        create(&mut world, name, &["app"]);
    }
    world.plan_together();
    world.run();
    check(
        &world,
        &expect![[r#"
        a n2
        b n2"#]],
    );
    let large = json!({"memory": Bytes::gib(14), "nics": [], "groups": ["app"]});
    world.create::<Vm>("large", large).unwrap();
    world.run();
    check(
        &world,
        &expect![[r#"
        a n2
        b n2
        large -: no node fits: n1: its group "app" is on node "n2"; n2: it has less than 14 GiB of memory left"#]],
    );
}

#[test]
fn the_first_vm_of_a_strict_zone_affinity_gets_a_zone_if_there_is_one() {
    for (zone, expected) in [(Some("east"), "a n2"), (None, "a n1")] {
        let mut world = World::new(&[("n1", 64, 64), ("n2", 4, 4)]);
        world.set::<Node>("n2", &json!({"zone": zone})).unwrap();
        group(&mut world, "app", json!({"policy": "affinity", "over": "zone"}));

        create(&mut world, "a", &["app"]);
        world.run();

        assert_eq!(places(&world), expected);
    }
}

#[test]
fn anti_affinity_applies_to_zones() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 32), ("n3", 8, 16), ("n4", 8, 64)]);
    for (node, zone) in [("n1", "east"), ("n2", "east"), ("n3", "west")] {
        world.set::<Node>(node, &json!({"zone": zone})).unwrap();
    }
    group(&mut world, "db", json!({"policy": "anti_affinity", "over": "zone"}));
    for name in ["a", "b", "c"] {
        create(&mut world, name, &["db"]);
        world.run();
    }
    check(
        &world,
        &expect![[r#"
            a n3
            b n2
            c -: no node fits: n1: VM "b" of its group "db" is in the same zone; n2: VM "b" of its group "db" is in the same zone; n3: VM "a" of its group "db" is in the same zone; n4: it has no zone, which group "db" requires"#]],
    );
    // Moving a member's node to another zone frees its former zone.
    world.set::<Node>("n2", &json!({"zone": "north"})).unwrap();
    world.run_event_driven();
    assert_eq!(node(&world.get("c")).as_deref(), Some("n1"));
}

#[test]
fn preferred_rule_yields_to_capacity() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 3)]);
    group(&mut world, "db", json!({"policy": "anti_affinity", "preferred": true}));
    for name in ["a", "b", "c", "d"] {
        create(&mut world, name, &["db"]);
        world.run();
    }
    check(
        &world,
        &expect![[r#"
        a n1
        b n2
        c n1
        d n1"#]],
    );
    let group = |world: &World| {
        let mut group = world.get::<Group>("db");
        <Group as novacron_control::Resource>::complete(&world.snapshot(), &mut group);
        (group.status.vms, group.status.reason)
    };
    assert_eq!(group(&world), (4, Some("3 of its VMs are on node \"n1\"".into())));
}

#[test]
fn group_changes_wake_pending_vms() {
    let mut world = World::new(&[("n1", 8, 64)]);
    group(&mut world, "db", json!({"policy": "anti_affinity"}));
    create(&mut world, "a", &[]);
    world.run_event_driven();
    world.set::<Vm>("a", &json!({"groups": ["db"]})).unwrap();
    world.run_event_driven();
    create(&mut world, "b", &["db"]);
    world.run_event_driven();
    check(
        &world,
        &expect![[r#"
        a n1
        b -: no node fits: n1: VM "a" of its group "db" is there"#]],
    );
    world.set::<Group>("db", &json!({"preferred": true})).unwrap();
    world.run_event_driven();
    assert_eq!(node(&world.get("b")).as_deref(), Some("n1"));
    let error = error_text(world.set::<Vm>("a", &json!({"groups": ["nobody"]})));
    assert!(error.contains("spec.groups[0]: group \"nobody\" does not exist"), "{error}");
}

#[derive(Debug, Clone)]
enum Operation {
    Create(u8, Vec<usize>),
    Delete(u8),
    Plan(usize),
    Together,
    Converge,
}

const GROUPS: [&str; 3] = ["apart", "zones", "together"];

fn operation() -> impl Strategy<Value = Operation> {
    let groups = proptest::sample::subsequence(vec![0, 1, 2], 0..=2);
    prop_oneof![
        6 => (0_u8..12, groups).prop_map(|(name, groups)| Operation::Create(name, groups)),
        1 => (0_u8..12).prop_map(Operation::Delete),
        4 => (0_usize..64).prop_map(Operation::Plan),
        3 => Just(Operation::Together),
        1 => Just(Operation::Converge),
    ]
}

/// The nodes or zones of a group's placed VMs.
fn places_of(world: &World, group: &str, zone: bool) -> Vec<String> {
    let members = world.list::<Vm>().into_iter();
    let members = members.filter(|vm| vm.spec.groups.iter().any(|name| name.as_str() == group));
    let nodes = members.filter_map(|vm| node(&vm));
    let place = |node: String| {
        if zone { world.get::<Node>(&node).spec.zone.unwrap().to_string() } else { node }
    };
    nodes.map(place).collect()
}

proptest! {
    #[test]
    fn strict_rules_hold_with_stale_planners(
        operations in proptest::collection::vec(operation(), 1..40),
    ) {
        let mut world = World::new(&[("n1", 8, 9), ("n2", 8, 9), ("n3", 8, 9), ("n4", 8, 9)]);
        for (node, zone) in [("n1", "east"), ("n2", "east"), ("n3", "west"), ("n4", "north")] {
            world.set::<Node>(node, &json!({"zone": zone})).unwrap();
        }
        group(&mut world, "apart", json!({"policy": "anti_affinity"}));
        group(&mut world, "zones", json!({"policy": "anti_affinity", "over": "zone"}));
        group(&mut world, "together", json!({"policy": "affinity"}));
        for operation in operations {
            match operation {
                Operation::Create(name, groups) => {
                    let groups: Vec<&str> = groups.into_iter().map(|n| GROUPS[n]).collect();
                    let spec = json!({"memory": Bytes::gib(2), "nics": [], "groups": groups});
                    let _ = world.create::<Vm>(&format!("m{name}"), spec);
                }
                Operation::Delete(name) => {
                    if let Some(vm) = world.find::<Vm>(&format!("m{name}")) {
                        let _ = world.delete::<Vm>(vm.name(), true);
                    }
                }
                Operation::Plan(n) => {
                    let keys = novacron_control::object_keys(&world.snapshot());
                    world.plan(&keys[n % keys.len()]);
                }
                Operation::Together => world.plan_together(),
                Operation::Converge => world.run(),
            }
            for (group, zone) in [("apart", false), ("zones", true)] {
                let places = places_of(&world, group, zone);
                let distinct: BTreeSet<&String> = places.iter().collect();
                prop_assert_eq!(distinct.len(), places.len(), "{}: {}", group, self::places(&world));
            }
            let together: BTreeSet<String> = places_of(&world, "together", false).into_iter().collect();
            prop_assert!(together.len() < 2, "{}", self::places(&world));
        }
        let nodes: BTreeMap<String, Option<String>> =
            world.list::<Vm>().iter().map(|vm| (vm.name().to_owned(), node(vm))).collect();
        world.run();
        for (name, node) in nodes.iter().filter(|(_, node)| node.is_some()) {
            let now = world.find::<Vm>(name).and_then(|vm| self::node(&vm));
            prop_assert!(now.is_none() || now == *node, "a VM that has a node stays there");
        }
    }
}
