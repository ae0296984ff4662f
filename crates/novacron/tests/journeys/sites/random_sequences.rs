//! Sequences of commands and faults at both sites. A planned failover must find every write, and an
//! unplanned one the disks as they were at one instant.
//!
//! `NOVACRON_SEED=N` repeats one random sequence.

use std::time::SystemTime;

use novacron_raft_sim::Rng;

use super::model::Model;
use super::model::Role::{Source, Standby};
use super::model::Step::{
    self, AddDisk, BackUp, CloneStandby, Crash, CutLink, Detach, FailOver, GoBack, Grow, KeepPoint,
    KillGuest, LoseSite, MoveVolume, Reattach, Restart, RestoreState, RollBack, RotateCa,
    RotateKey, SetClock, Snapshot, Sync, Test, Write,
};

const STEPS: usize = 60;
const NIGHTLY_SEEDS: u64 = 6;

fn random_step(rng: &mut Rng) -> Step {
    let role = rng.pick(&[Source, Standby]);
    let groups: [&[Step]; 7] = [
        &[Write],
        &[Write, Sync],
        &[AddDisk, Grow, Detach, Reattach, Snapshot, RollBack],
        &[BackUp, MoveVolume(role), RotateKey(role), Restart, Test],
        &[KillGuest, Crash(role), CutLink, RotateCa(role), RestoreState(role), SetClock(role)],
        &[Write, FailOver, LoseSite],
        &[KeepPoint, KeepPoint, CloneStandby, GoBack],
    ];
    let group = rng.pick(&groups);
    rng.pick(group)
}

fn seeds() -> Vec<u64> {
    if let Ok(seed) = std::env::var("NOVACRON_SEED") {
        return vec![seed.parse().unwrap()];
    }
    if std::env::var_os("NOVACRON_NIGHTLY").is_none() {
        return vec![0];
    }

    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    (0..NIGHTLY_SEEDS).map(|number| today * 1000 + number).collect()
}

#[test]
fn random_steps_lose_no_data() {
    for seed in seeds() {
        eprintln!("seed {seed}");
        let mut rng = Rng::new(seed);
        let steps: Vec<Step> = (0..STEPS).map(|_| random_step(&mut rng)).collect();

        let is_encrypted = seed % 2 == 1;
        let mut model = Model::start(seed, is_encrypted);
        model.run(&steps);
        model.run(&[FailOver]);
    }
}

#[test]
fn disks_are_added_grown_rolled_back_and_detached() {
    let mut model = Model::start(1, false);
    model.run(&[Write, AddDisk, Write, Grow, Grow, Write, Write, Write, FailOver]);
    model.run(&[Snapshot, Write, Write, Sync, RollBack, Sync, LoseSite]);
    model.run(&[Write, Reattach, Write, Sync, Detach, AddDisk, Write, BackUp, Write, FailOver]);
}

#[test]
fn a_kept_point_outlasts_changes_of_the_disks() {
    let mut model = Model::start(4, true);
    model.run(&[AddDisk, Write, Write, CloneStandby, KeepPoint, Write, Grow, Reattach, Write]);
    model.run(&[AddDisk, Write, CloneStandby, Crash(Standby), GoBack, Write, FailOver]);
}

#[test]
fn encrypted_disks_stay_encrypted() {
    let mut model = Model::start(2, true);
    model.run(&[Write, AddDisk, Write, RotateKey(Source), RotateKey(Standby), Write, Test]);
    model.run(&[FailOver, Write, KillGuest, Write, Sync, LoseSite]);
}

#[test]
fn either_site_rotates_its_ca_restores_its_state_and_has_a_wrong_clock() {
    let mut model = Model::start(3, false);
    for role in [Source, Standby] {
        model.run(&[RotateCa(role), Write, Sync, RestoreState(role), Sync]);
        model.run(&[SetClock(role), Write, Sync, SetClock(role), Write, Sync]);
    }
    model.run(&[SetClock(Standby), Write, FailOver, Write, Sync, LoseSite]);
}
