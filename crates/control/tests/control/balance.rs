//! Rebalancing: proposals and their execution.

use novacron_control::compute::{balance, capacity};
use novacron_control::task;
use novacron_model::compute::balance::Balance;
use novacron_model::compute::vm::migration::ARRIVAL;
use novacron_model::compute::vm::{MigrationSide, SideState};
use novacron_model::request::BalanceRequest;
use novacron_model::{Bytes, Error, Project, Result, Vm};
use serde_json::{Value, json};
use uuid::Uuid;

use super::fixture::World;

/// Eight VMs of 4 GiB on n1, which has 32 GiB for them, and two empty nodes like it.
fn world() -> World {
    let mut world = World::new(&[("n1", 8, 33)]);
    for number in 0..8 {
        launch(&mut world, &format!("m{number}"), &json!({}));
    }
    world.add_node("n2", 8, Bytes::gib(33));
    world.add_node("n3", 8, Bytes::gib(33));
    world
}

fn launch(world: &mut World, name: &str, spec: &Value) {
    let mut full_spec = json!({"run": "running", "cpus": 1, "memory": Bytes::gib(4), "nics": []});
    full_spec.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    world.create::<Vm>(name, full_spec).unwrap();
    world.run();
}

fn propose(world: &World, gain: Option<u32>) -> Balance {
    balance::propose(&world.snapshot(), &BalanceRequest { gain, ..Default::default() }, world.now)
        .unwrap()
}

fn apply(world: &mut World, gain: Option<u32>) -> Result<Option<Uuid>> {
    world.submit(|request| balance::apply(request, &BalanceRequest { gain, ..Default::default() }))
}

#[test]
fn applied_proposal_reaches_the_predicted_imbalance() {
    let mut world = world();
    let before = world.summary();
    let proposed = propose(&world, None);
    assert_eq!(world.summary(), before, "nothing is changed");
    assert_eq!((proposed.before, proposed.predicted, proposed.moves.len()), (444, 55, 5));
    let task = apply(&mut world, None).unwrap();
    world.run_control_loop();
    let vms = world.list::<Vm>();
    assert_eq!(vms.iter().filter(|vm| vm.status.migration.is_some()).count(), 2);
    world.run_event_driven();
    assert_eq!(world.outcome(task), "succeeded");
    let result = world.task(task).status.balance.unwrap();
    assert_eq!((result.predicted, result.measured), (55, Some(55)));
    assert_eq!(result.summary, "the imbalance went from 44.4 % to 5.5 %; expected: 5.5 %");
    assert_eq!(propose(&world, None).moves, []);
    assert!(apply(&mut world, None).is_err());
    for node in ["n1", "n2", "n3"] {
        assert_eq!(capacity::recount(&world.snapshot(), node), [], "{node}");
    }
}

#[test]
fn a_smaller_gain_takes_fewer_moves() {
    let world = world();
    let moves = |gain| propose(&world, Some(gain)).moves.len();
    assert_eq!([moves(1), moves(15), moves(30)], [1, 2, 4]);
    let all = propose(&world, Some(90));
    assert!(all.summary.ends_with("; no further improvement is possible"), "{}", all.summary);
}

#[test]
fn vms_with_local_disks_or_binpacking_are_not_moved() {
    let mut world = World::new(&[("n1", 8, 33)]);
    let disk = json!({"disks": [{"name": "root", "size": 1 << 30}], "memory": Bytes::gib(12)});
    launch(&mut world, "bound", &disk);
    launch(&mut world, "free", &json!({"memory": Bytes::gib(12)}));
    world.add_node("n2", 8, Bytes::gib(33));
    let moved: Vec<String> =
        propose(&world, None).moves.into_iter().map(|vm_move| vm_move.vm.name).collect();
    assert_eq!(moved, ["free"]);
    world.set::<Project>("default", &json!({"placement": "binpack"})).unwrap();
    assert_eq!(propose(&world, None).moves, []);
}

#[test]
fn cancelled_balance_starts_no_more_moves() {
    let mut world = world();
    let task = apply(&mut world, None).unwrap();
    world.run_planners();
    let open = world.task(task);
    world.submit(|request| task::cancel(request, &open)).unwrap();
    world.run();
    assert_eq!(world.outcome(task), "cancelled");
    let result = world.task(task).status.balance.unwrap();
    assert_eq!(result.moves.iter().filter(|vm_move| vm_move.task.is_some()).count(), 2);
    assert!(result.measured.unwrap() < result.before);
}

#[test]
fn a_balance_fails_only_if_all_its_migrations_fail() {
    // These gains take one move and two moves. The first migration fails.
    for (gain, outcome) in [(1, "failed: no route"), (15, "succeeded")] {
        let mut world = world();
        let task = apply(&mut world, Some(gain)).unwrap();
        world.run_planners();

        let first = world.task(task).status.balance.unwrap().moves.remove(0);
        let report = MigrationSide {
            task: first.task.unwrap(),
            state: SideState::Ready,
            error: Some(Error::unavailable("no route")),
            passage: None,
            pace: None,
        };
        world.report(&world.key::<Vm>(&first.vm.name), ARRIVAL, &report);
        world.run();

        assert_eq!(world.outcome(task), outcome);
    }
}

#[test]
fn a_proposal_at_the_cap_does_not_rule_out_further_improvement() {
    let mut world = World::new(&[("n1", 64, 80)]);
    let spec = json!({"run": "running", "cpus": 1, "memory": Bytes::gib(1), "nics": []});
    for number in 0..68 {
        world.create::<Vm>(&format!("m{number}"), spec.clone()).unwrap();
        world.run_event_driven();
    }
    world.add_node("n2", 64, Bytes::gib(80));

    let body = BalanceRequest { gain: Some(90), max_moves: Some(100), ..Default::default() };
    let proposed = balance::propose(&world.snapshot(), &body, world.now).unwrap();

    assert_eq!(proposed.moves.len(), 32);
    assert!(!proposed.summary.contains("no further improvement"), "{}", proposed.summary);
}
