//! Usage metering: what is counted, and that no hour is counted twice.

use novacron_control::tenancy::metering;
use novacron_model::tenancy::usage::{MeterEntry, STREAM};
use novacron_model::{Vm, Volume};
use serde_json::json;

use super::fixture::World;

/// At a full hour, with a guest of 2 vCPUs and 4 GiB, and 10 GiB of volumes.
fn busy() -> World {
    let mut world = World::single();
    let vm = json!({"cpus": 2, "memory": 4_u64 << 30, "nics": [], "run": "running"});
    world.create::<Vm>("web", vm).unwrap();
    world.create::<Volume>("data", json!({"size": 10_u64 << 30})).unwrap();
    world.run();
    assert_eq!(sample(&mut world, 0), 1);
    world
}

/// Advances the clock and samples usage. Returns the number of commits.
fn sample(world: &mut World, minutes: i64) -> usize {
    world.advance_clock(minutes * 60);
    let txns = metering::plan(&world.snapshot(), world.now).unwrap();
    for txn in &txns {
        world.commit(txn).unwrap();
        assert!(world.commit(txn).is_err(), "a deposed leader's duplicate is rejected");
    }
    txns.len()
}

/// vCPUs, memory and storage of each hour in the usage stream.
fn hours(world: &World) -> Vec<[f64; 3]> {
    let state = world.snapshot();
    let entries = state
        .stream(STREAM, 0)
        .map(|it| serde_json::from_str::<MeterEntry>(it.value.get()).unwrap().used);
    entries.map(|used| [used.vcpu_hours, used.memory_gib_hours, used.storage_gib_hours]).collect()
}

#[test]
fn running_guests_and_existing_volumes_are_metered() {
    let mut world = busy();
    world.set::<Vm>("web", &json!({"cpus": 1})).unwrap();
    world.run();
    assert_eq!(sample(&mut world, 30), 0, "the running guest is unchanged");
    world.set::<Vm>("web", &json!({"run": "stopped"})).unwrap();
    world.run();
    sample(&mut world, 60);
    world.delete::<Volume>("data", true).unwrap();
    world.run();
    sample(&mut world, 15);
    sample(&mut world, 15);
    assert_eq!(hours(&world), [[2.0, 4.0, 10.0], [1.0, 2.0, 7.5]]);
    assert_eq!(sample(&mut world, 600), 0);
}

#[test]
fn hours_without_a_leader_count_storage_alone() {
    let mut world = busy();
    sample(&mut world, 180);
    sample(&mut world, 60);
    let (all, storage) = ([2.0, 4.0, 10.0], [0.0, 0.0, 10.0]);
    assert_eq!(hours(&world), [all, storage, storage, all]);
}

#[test]
fn clock_jumps_add_no_usage() {
    let mut world = busy();
    let year = 365 * 24 * 60;
    for minutes in [60, -30, 30, year, -year, 60] {
        sample(&mut world, minutes);
    }
    assert_eq!(hours(&world), [[2.0, 4.0, 10.0]; 2]);
}
