//! Training tasks, the corrected migration forecast, and rebalancing on measured load.

use novacron_control::compute::balance::{self, automatic};
use novacron_control::compute::vm;
use novacron_control::learned_model;
use novacron_model::compute::balance::{BalanceLoad, RebalancerSettings, VmUsage};
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, MigrationRates};
use novacron_model::compute::vm::{MigrationSide, SideState};
use novacron_model::monitoring::learned_model::{DurationCorrection, LOAD, MIGRATION, Training};
use novacron_model::request::{BalanceRequest, MigrateRequest};
use novacron_model::{Bytes, Error, MilliCpu, Model, Result, Time, Vm};
use serde_json::json;
use uuid::Uuid;

use super::fixture::World;

fn install(world: &mut World) {
    let txn = learned_model::install(&world.snapshot(), world.now).unwrap();
    world.commit(&txn).unwrap();
}

fn training(correction: Option<DurationCorrection>) -> Training {
    Training {
        version: 0,
        from: Time(0),
        to: Time(1),
        inputs: 9,
        inputs_using_model: 9,
        measure: "error".to_owned(),
        held_out: None,
        correction,
    }
}

/// Requests a training, and records its result as the leader's trainer does.
fn train(world: &mut World, name: &str, result: Result<Training>) -> Option<Uuid> {
    let model = world.get::<Model>(name);
    let task = world.submit(|request| learned_model::train(request, &model)).unwrap();
    assert_eq!(world.submit(|request| learned_model::train(request, &model)).unwrap(), task);
    world.run_planners();
    assert_eq!(learned_model::open_task(&world.snapshot(), &model), task);
    let txn = learned_model::record(&world.snapshot(), name, task.unwrap(), result, world.now);
    world.commit(&txn.unwrap()).unwrap();
    world.run_planners();
    task
}

#[test]
fn a_training_adds_a_version_and_a_failed_one_keeps_the_last() {
    let mut world = World::single();
    install(&mut world);
    let first = train(&mut world, LOAD, Ok(training(None)));
    let second = train(&mut world, LOAD, Err(Error::unavailable("no metrics")));
    assert_eq!([world.outcome(first), world.outcome(second)], ["succeeded", "failed: no metrics"]);
    assert_eq!(world.get::<Model>(LOAD).status.training.unwrap().version, 1);
}

#[test]
fn only_one_of_two_concurrent_trainings_commits() {
    let mut world = World::single();
    install(&mut world);
    let model = world.get::<Model>(LOAD);
    let first = world.admit(|request| learned_model::train(request, &model)).unwrap();
    let second = world.admit(|request| learned_model::train(request, &model)).unwrap();

    world.commit(&first.txn).unwrap();
    assert!(world.commit(&second.txn).is_err());
}

#[test]
fn a_model_is_scheduled_once_per_interval_and_only_with_input() {
    let mut world = World::single();
    install(&mut world);
    let schedule = |world: &mut World, name: &str| {
        let (model, uid) = (world.get::<Model>(name), world.fresh_uid());
        let txn = learned_model::schedule(&world.snapshot(), &model, world.now, uid).unwrap();
        world.commit(&txn).unwrap();
        !txn.is_empty()
    };
    assert!(!schedule(&mut world, LOAD));
    world.advance_clock(86_400);
    assert_eq!(
        [LOAD, LOAD, MIGRATION].map(|name| schedule(&mut world, name)),
        [true, false, false]
    );
}

#[test]
fn the_task_of_a_migration_shows_the_corrected_forecast() {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17)]);
    install(&mut world);
    let correction = DurationCorrection { overhead_ms: 300, factor: 2000, up_to_ms: 60_000 };
    train(&mut world, MIGRATION, Ok(training(Some(correction))));
    world.create::<Vm>("web", json!({"run": "running"})).unwrap();
    world.run();
    let body = MigrateRequest::default();
    let task = world.vm_action("web", |request, it| vm::migrate(request, it, &body)).unwrap();
    world.run_planners();
    let [memory, changes, line, disks] = [100, 0, 100, 0].map(Bytes::mib);
    let (pace, state) = (Some(MigrationRates { memory, changes, line, disks }), SideState::Ready);
    let report = MigrationSide { task: task.unwrap(), state, error: None, passage: None, pace };
    for side in [DEPARTURE, ARRIVAL] {
        world.report(&world.key::<Vm>("web"), side, &report);
    }
    world.run_planners();
    let formula = world.get::<Vm>("web").status.migration.unwrap().forecast.unwrap().total_ms;
    world.run();
    let shown = world.task(task).status.migration.unwrap().forecast.unwrap().total_ms;
    assert_eq!((world.outcome(task).as_str(), shown), ("succeeded", 300 + 2 * formula));
}

/// Two nodes with four equal VMs each. Those on n1 use two CPUs each; the others are idle.
fn unevenly_used() -> (World, VmUsage) {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 33)]);
    for number in 0..8 {
        let spec = json!({"run": "running", "cpus": 2, "memory": Bytes::gib(1), "nics": []});
        world.create::<Vm>(&format!("m{number}"), spec).unwrap();
        world.run();
    }
    let mut usage = VmUsage::new();
    for it in world.list::<Vm>() {
        let is_busy = it.status.placement.unwrap().node.unwrap().as_str() == "n1";
        usage.insert(it.meta.uid, (MilliCpu(if is_busy { 2000 } else { 0 }), Bytes::mib(1)));
    }
    (world, usage)
}

#[test]
fn measured_load_is_evened_out_although_the_allocations_are_even() {
    let (world, usage) = unevenly_used();
    let state = world.snapshot();
    assert_eq!(balance::propose(&state, &BalanceRequest::default(), world.now).unwrap().moves, []);
    let body = BalanceRequest { load: Some(BalanceLoad::Measured), ..BalanceRequest::default() };
    let plan = balance::propose_for(&state, &body, Some(&usage), world.now).unwrap();
    assert_eq!((plan.before, plan.predicted, plan.moves.len()), (500, 0, 2));
}

#[test]
fn automatic_rebalancing_stays_within_its_budget() {
    let (mut world, usage) = unevenly_used();
    let run = |world: &mut World| {
        let uid = world.fresh_uid();
        let txn = automatic::run(&world.snapshot(), Some(&usage), world.now, uid).unwrap();
        world.commit(&txn).unwrap();
        assert!(txn.is_empty() || world.commit(&txn).is_err(), "a second leader adds nothing");
        world.run();
        (!txn.is_empty()).then(|| world.task(Some(uid)).status.balance.unwrap().summary)
    };
    assert_eq!(run(&mut world), None, "it is off by default");
    let settings = RebalancerSettings { moves: 1, ..RebalancerSettings::default() };
    world.submit(|request| automatic::configure(request, settings)).unwrap();
    let first = "1 of 1 VMs moved to bring the imbalance from 50.0 % to 25.0 %";
    assert_eq!(run(&mut world).as_deref(), Some(first));
    world.advance_clock(3599);
    assert_eq!(run(&mut world), None);
    world.advance_clock(1);
    assert!(run(&mut world).is_some());
}
