//! Scheduling rounds, which place many pending VMs on one snapshot.

use std::collections::BTreeMap;

use novacron_control::compute::scheduler::explain;
use novacron_control::{Plan, Planners, object_keys, plan_object};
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
    object_keys(&world.snapshot())
        .into_iter()
        .filter(|key| key.as_str().starts_with("vm/"))
        .collect()
}

/// The placement that a plan writes for its VM.
fn placement(vm: &Key, plan: &Plan) -> Option<Placement> {
    let section = key::section(vm.as_str(), "placement");
    let put = plan.txn.as_ref()?.puts.iter().find(|put| put.key.as_str() == section)?;
    Some(serde_json::from_str(put.value.get()).unwrap())
}

/// Plans all VMs on one snapshot and commits the plans. Returns each VM's node.
fn round(world: &mut World) -> BTreeMap<String, String> {
    let vms = vms(world);
    let plans = Planners::default().round(&world.snapshot(), &vms, world.now);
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
fn vms_in_one_round_spread_over_all_nodes() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 64), ("n3", 8, 64), ("n4", 8, 64)]);
    for n in 0..40 {
        create(&mut world, &format!("m{n}"), 1, &[]);
    }
    let places = round(&mut world);
    assert_eq!(per_node(&places), [("n1", 10), ("n2", 10), ("n3", 10), ("n4", 10)]);
}

#[test]
fn vms_in_one_round_respect_their_groups() {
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
fn rejected_plan_does_not_affect_the_others() {
    let mut world = World::new(&[("n1", 8, 64)]);
    for name in ["a", "b", "c"] {
        create(&mut world, name, 1, &[]);
    }
    let vms = vms(&world);
    let plans = Planners::default().round(&world.snapshot(), &vms, world.now);
    world.set::<Vm>("b", &json!({"memory": Bytes::gib(2)})).unwrap();
    let outcomes = plans.iter().map(|plan| world.commit(plan.txn.as_ref().unwrap()).is_ok());
    assert_eq!(outcomes.collect::<Vec<_>>(), [true, false, true]);
}

#[derive(Debug, Clone)]
enum Operation {
    Create { cpus: u32, gib: u64, groups: Vec<usize>, zone: bool },
    Delete(usize),
    AddNode(u32, u64),
    Tune(usize, bool),
    Converge,
}

const GROUPS: [&str; 3] = ["apart", "loose", "together"];

fn operation() -> impl Strategy<Value = Operation> {
    let groups = proptest::sample::subsequence(vec![0, 1, 2], 0..=2);
    let groups = prop_oneof![2 => Just(Vec::new()), 1 => groups];
    prop_oneof![
        12 => (1_u32..6, 1_u64..6, groups, any::<bool>())
            .prop_map(|(cpus, gib, groups, zone)| Operation::Create { cpus, gib, groups, zone }),
        2 => (0_usize..16).prop_map(Operation::Delete),
        1 => (1_u32..8, 4_u64..24).prop_map(|(cpus, gib)| Operation::AddNode(cpus, gib)),
        1 => (0_usize..8, any::<bool>()).prop_map(|(node, east)| Operation::Tune(node, east)),
        2 => Just(Operation::Converge),
    ]
}

fn perform(world: &mut World, number: usize, operation: &Operation) {
    match operation {
        Operation::Create { cpus, gib, groups, zone } => {
            let groups: Vec<&str> = groups.iter().map(|n| GROUPS[*n]).collect();
            let mut spec = json!({
                "memory": Bytes::gib(*gib), "cpus": cpus, "nics": [], "groups": groups,
            });
            if *zone {
                spec["on"] = json!({"zone": "east", "preferred": gib % 2 == 0});
            }
            world.create::<Vm>(&format!("m{number:02}"), spec).unwrap();
        }
        Operation::Delete(n) => {
            if let Some(vm) = world.list::<Vm>().get(*n) {
                world.delete::<Vm>(vm.name(), true).unwrap();
            }
        }
        Operation::AddNode(cpus, gib) => {
            world.add_node(&format!("n{number:02}"), *cpus, Bytes::gib(*gib));
        }
        Operation::Tune(n, east) => {
            let nodes = world.list::<Node>();
            let zone = if *east { "east" } else { "west" };
            let node = nodes[n % nodes.len()].name();
            world.set::<Node>(node, &json!({"zone": zone, "cpu_overcommit": 2.0})).unwrap();
        }
        Operation::Converge => world.run(),
    }
}

/// Compares one round with placing the VMs one at a time.
fn check_round(world: &World, planners: &mut Planners) {
    let vms = vms(world);
    let together = planners.round(&world.snapshot(), &vms, world.now);
    let fresh = Planners::default().round(&world.snapshot(), &vms, world.now);
    let mut alone = world.fork();
    for ((vm, plan), fresh) in vms.iter().zip(&together).zip(fresh) {
        assert_eq!(format!("{plan:?}"), format!("{fresh:?}"), "the cache changed a plan");
        let next = plan_object(&alone.snapshot(), vm, alone.now);
        assert_eq!(placement(vm, plan), placement(vm, &next), "{vm}");
        if let Some(txn) = &next.txn {
            alone.commit(txn).unwrap();
        }
    }
}

/// The node that a VM would get is the first of those with the most points.
fn check_choices(world: &World) {
    for vm in world.list::<Vm>() {
        let explanation = explain(&world.snapshot(), &vm).unwrap();
        let first = explanation.nodes.first().filter(|fit| fit.score.is_some());
        assert_eq!(explanation.choice, first.map(|fit| fit.node.clone()), "{}", vm.name());
    }
}

proptest! {
    #[test]
    fn a_round_decides_as_if_each_vm_were_placed_before_the_next(
        binpack: bool, operations in proptest::collection::vec(operation(), 1..24),
    ) {
        let mut world = World::new(&[("n1", 8, 9), ("n2", 4, 17), ("n3", 8, 9)]);
        let policy = if binpack { "binpack" } else { "spread" };
        world.set::<Project>("default", &json!({"placement": policy})).unwrap();
        world.create::<Group>("apart", json!({"policy": "anti_affinity"})).unwrap();
        let loose = json!({"policy": "anti_affinity", "preferred": true});
        world.create::<Group>("loose", loose).unwrap();
        world.create::<Group>("together", json!({"policy": "affinity"})).unwrap();
        let mut planners = Planners::default();
        for (number, operation) in operations.iter().enumerate() {
            perform(&mut world, number, operation);
            check_round(&world, &mut planners);
        }
        check_choices(&world);
    }
}
