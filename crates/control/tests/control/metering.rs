//! Meters: what counts, and that no hour does twice.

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
    assert_eq!(look(&mut world, 0), 1);
    world
}

/// The leader looks after so many minutes; says how many commits that took.
fn look(world: &mut World, minutes: i64) -> usize {
    world.pass(minutes * 60);
    let txns = metering::plan(&world.at(), world.now).unwrap();
    for txn in &txns {
        world.commit(txn).unwrap();
        assert!(world.commit(txn).is_err(), "as by a leader who is none any more");
    }
    txns.len()
}

/// vCPUs, memory and storage of each hour that was told.
fn hours(world: &World) -> Vec<[f64; 3]> {
    let at = world.at();
    let told = at
        .stream(STREAM, 0)
        .map(|it| serde_json::from_str::<MeterEntry>(it.value.get()).unwrap().used);
    told.map(|used| [used.vcpu_hours, used.memory_gib_hours, used.storage_gib_hours]).collect()
}

#[test]
fn guests_count_as_they_run_and_volumes_as_long_as_they_are_there() {
    let mut world = busy();
    world.set::<Vm>("web", &json!({"cpus": 1})).unwrap();
    world.run();
    assert_eq!(look(&mut world, 30), 0, "the guest has what it had");
    world.set::<Vm>("web", &json!({"run": "stopped"})).unwrap();
    world.run();
    look(&mut world, 60);
    world.delete::<Volume>("data", true).unwrap();
    world.run();
    look(&mut world, 15);
    look(&mut world, 15);
    assert_eq!(hours(&world), [[2.0, 4.0, 10.0], [1.0, 2.0, 7.5]]);
    assert_eq!(look(&mut world, 600), 0);
}

#[test]
fn hours_without_a_leader_count_storage_alone() {
    let mut world = busy();
    look(&mut world, 180);
    look(&mut world, 60);
    let (all, storage) = ([2.0, 4.0, 10.0], [0.0, 0.0, 10.0]);
    assert_eq!(hours(&world), [all, storage, storage, all]);
}

#[test]
fn a_wrong_clock_counts_nothing_twice_and_no_years() {
    let mut world = busy();
    let year = 365 * 24 * 60;
    for minutes in [60, -30, 30, year, -year, 60] {
        look(&mut world, minutes);
    }
    assert_eq!(hours(&world), [[2.0, 4.0, 10.0]; 2]);
}
