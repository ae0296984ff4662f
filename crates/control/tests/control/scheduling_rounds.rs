//! Rounds: many VMs that wait at the same moment.

use std::collections::BTreeMap;

use novacron_control::compute::scheduler::explain;
use novacron_control::{Plan, Planners, object_keys, plan_all};
use novacron_model::compute::vm::Placement;
use novacron_model::{Bytes, Group, Node, Project, Vm, key};
use novacron_store::Key;
use proptest::prelude::*;
use serde_json::json;

use super::fixture::World;

fn create(world: &mut World, name: &str, gib: u64, groups: &[&str]) {
    let spec = json!({"memory": Bytes::gib(gib), "cpus": 1, "nics": [], "groups": groups});
    world.create::<Vm>(name, spec).unwrap();
}

fn vms(world: &World) -> Vec<Key> {
    object_keys(&world.at()).into_iter().filter(|key| key.as_str().starts_with("vm/")).collect()
}

/// What a plan says of its VM's place.
fn placement(vm: &Key, plan: &Plan) -> Option<Placement> {
    let section = key::section(vm.as_str(), "placement");
    let put = plan.txn.as_ref()?.puts.iter().find(|put| put.key.as_str() == section)?;
    Some(serde_json::from_str(put.value.get()).unwrap())
}

/// Plans all VMs in one state and commits them; where they go.
fn round(world: &mut World) -> BTreeMap<String, String> {
    let vms = vms(world);
    let plans = Planners::default().round(&world.at(), &vms, world.now);
    for (vm, plan) in vms.iter().zip(&plans) {
        if let Some(txn) = &plan.txn {
            world.commit(txn).unwrap_or_else(|error| panic!("{vm}: {error}"));
        }
    }
    let node = |vm: &str| world.get::<Vm>(vm).status.placement.unwrap().node;
    let names = world.list::<Vm>().into_iter().map(|vm| vm.name().to_owned());
    names
        .map(|vm| (vm.clone(), node(&vm).map_or("-".to_owned(), |node| node.to_string())))
        .collect()
}

fn per_node(places: &BTreeMap<String, String>) -> Vec<(&str, usize)> {
    let mut counts = BTreeMap::new();
    for node in places.values() {
        *counts.entry(node.as_str()).or_default() += 1;
    }
    counts.into_iter().collect()
}

#[test]
fn vms_that_wait_at_the_same_moment_spread_over_all_nodes() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 64), ("n3", 8, 64), ("n4", 8, 64)]);
    for n in 0..40 {
        create(&mut world, &format!("m{n}"), 1, &[]);
    }
    let places = round(&mut world);
    assert_eq!(per_node(&places), [("n1", 10), ("n2", 10), ("n3", 10), ("n4", 10)]);
}

#[test]
fn vms_that_wait_at_the_same_moment_keep_the_rules_of_their_groups_at_once() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 16), ("n3", 8, 8)]);
    world.create::<Group>("db", json!({"policy": "anti_affinity"})).unwrap();
    world.create::<Group>("web", json!({"policy": "anti_affinity", "preferred": true})).unwrap();
    for n in 0..3 {
        create(&mut world, &format!("db-{n}"), 1, &["db"]);
        create(&mut world, &format!("web-{n}"), 1, &["web"]);
    }
    let places = round(&mut world);
    assert_eq!(per_node(&places), [("n1", 2), ("n2", 2), ("n3", 2)]);
}

#[test]
fn one_that_comes_too_late_spoils_no_other() {
    let mut world = World::new(&[("n1", 8, 64)]);
    for name in ["a", "b", "c"] {
        create(&mut world, name, 1, &[]);
    }
    let vms = vms(&world);
    let plans = Planners::default().round(&world.at(), &vms, world.now);
    world.set::<Vm>("b", &json!({"memory": Bytes::gib(2)})).unwrap();
    let outcomes = plans.iter().map(|plan| world.commit(plan.txn.as_ref().unwrap()).is_ok());
    assert_eq!(outcomes.collect::<Vec<_>>(), [true, false, true]);
}

#[derive(Debug, Clone)]
enum Deed {
    Create { cpus: u32, gib: u64, groups: Vec<usize>, zone: bool },
    Delete(usize),
    AddNode(u32, u64),
    Tune(usize, bool),
    Settle,
}

const GROUPS: [&str; 3] = ["apart", "loose", "together"];

fn deed() -> impl Strategy<Value = Deed> {
    let groups = proptest::sample::subsequence(vec![0, 1, 2], 0..=2);
    let groups = prop_oneof![2 => Just(Vec::new()), 1 => groups];
    prop_oneof![
        12 => (1_u32..6, 1_u64..6, groups, any::<bool>())
            .prop_map(|(cpus, gib, groups, zone)| Deed::Create { cpus, gib, groups, zone }),
        2 => (0_usize..16).prop_map(Deed::Delete),
        1 => (1_u32..8, 4_u64..24).prop_map(|(cpus, gib)| Deed::AddNode(cpus, gib)),
        1 => (0_usize..8, any::<bool>()).prop_map(|(node, east)| Deed::Tune(node, east)),
        2 => Just(Deed::Settle),
    ]
}

fn perform(world: &mut World, number: usize, deed: &Deed) {
    match deed {
        Deed::Create { cpus, gib, groups, zone } => {
            let groups: Vec<&str> = groups.iter().map(|n| GROUPS[*n]).collect();
            let mut spec = json!({
                "memory": Bytes::gib(*gib), "cpus": cpus, "nics": [], "groups": groups,
            });
            if *zone {
                spec["on"] = json!({"zone": "east", "preferred": gib % 2 == 0});
            }
            world.create::<Vm>(&format!("m{number:02}"), spec).unwrap();
        }
        Deed::Delete(n) => {
            if let Some(vm) = world.list::<Vm>().get(*n) {
                world.delete::<Vm>(vm.name(), true).unwrap();
            }
        }
        Deed::AddNode(cpus, gib) => {
            world.add_node(&format!("n{number:02}"), *cpus, Bytes::gib(*gib));
        }
        Deed::Tune(n, east) => {
            let nodes = world.list::<Node>();
            let zone = if *east { "east" } else { "west" };
            let node = nodes[n % nodes.len()].name();
            world.set::<Node>(node, &json!({"zone": zone, "cpu_overcommit": 2.0})).unwrap();
        }
        Deed::Settle => world.run(),
    }
}

/// All VMs in one state, against one after the other, each in the state that has those before it.
fn check_round(world: &World, planners: &mut Planners) {
    let vms = vms(world);
    let together = planners.round(&world.at(), &vms, world.now);
    let fresh = Planners::default().round(&world.at(), &vms, world.now);
    let mut alone = world.fork();
    for ((vm, plan), fresh) in vms.iter().zip(&together).zip(fresh) {
        assert_eq!(format!("{plan:?}"), format!("{fresh:?}"), "what is remembered changes a plan");
        let next = plan_all(&alone.at(), vm, alone.now);
        assert_eq!(placement(vm, plan), placement(vm, &next), "{vm}");
        if let Some(txn) = &next.txn {
            alone.commit(txn).unwrap();
        }
    }
}

/// The node that a VM would get is the first of those with the most points.
fn check_choices(world: &World) {
    for vm in world.list::<Vm>() {
        let explanation = explain(&world.at(), &vm).unwrap();
        let first = explanation.nodes.first().filter(|fit| fit.score.is_some());
        assert_eq!(explanation.choice, first.map(|fit| fit.node.clone()), "{}", vm.name());
    }
}

proptest! {
    #[test]
    fn a_round_decides_as_if_each_vm_were_placed_before_the_next(
        binpack: bool, deeds in proptest::collection::vec(deed(), 1..24),
    ) {
        let mut world = World::new(&[("n1", 8, 9), ("n2", 4, 17), ("n3", 8, 9)]);
        let policy = if binpack { "binpack" } else { "spread" };
        world.set::<Project>("default", &json!({"placement": policy})).unwrap();
        world.create::<Group>("apart", json!({"policy": "anti_affinity"})).unwrap();
        let loose = json!({"policy": "anti_affinity", "preferred": true});
        world.create::<Group>("loose", loose).unwrap();
        world.create::<Group>("together", json!({"policy": "affinity"})).unwrap();
        let mut planners = Planners::default();
        for (number, deed) in deeds.iter().enumerate() {
            perform(&mut world, number, deed);
            check_round(&world, &mut planners);
        }
        check_choices(&world);
    }
}
