//! Seeded random runs on one node, with user requests, crashes and full disks. Once the faults
//! stop, every VM must match its spec.

use std::time::Duration;

use novacron_control::compute::vm;
use novacron_control::{Admitted, Request};
use novacron_model::compute::vm::{RestartPolicy, Run, VmSpec, VmState};
use novacron_model::request::StopRequest;
use novacron_model::task::TaskState;
use novacron_model::{Object, Seconds, Task, Vm, Volume};
use novacron_raft_sim::Rng;
use novacron_store::{Store, object};
use tokio::time::sleep;

use crate::fixture::{Fixture, spec};

const NAMES: [&str; 3] = ["a", "b", "c"];
const STEPS: u64 = 60;

/// More with `NOVACRON_SEEDS=1000`.
fn seeds() -> u64 {
    std::env::var("NOVACRON_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(25)
}

#[tokio::test(start_paused = true)]
async fn vms_converge_after_random_faults() {
    for seed in 0..seeds() {
        let mut fixture = Fixture::new().await;
        let mut rng = Rng::new(seed);
        for _ in 0..STEPS {
            step(&mut fixture, &mut rng).await;
            // Mostly short pauses, sometimes long ones.
            let longest = rng.clone().pick(&[5, 20, 200, 30_000]);
            sleep(Duration::from_millis(rng.below(longest))).await;
            check_always(&fixture, seed);
        }
        heal(&mut fixture);
        check_healed(&fixture, seed).await;
    }
}

async fn step(fixture: &mut Fixture, rng: &mut Rng) {
    let name = rng.pick(&NAMES);
    let uid = fixture.user.get::<Vm>(name).unwrap().map(|vm| vm.meta.uid);
    let world = fixture.machine.world.clone();
    match (rng.below(20), uid) {
        (0..=3, _) => create(fixture, rng, name).await,
        (4..=5, _) => act(fixture, name, vm::start).await,
        (6..=8, _) => {
            let force = rng.below(2) == 0;
            let body = StopRequest { timeout: Some(Seconds(rng.below(20))), force };
            act(fixture, name, |request, vm| vm::stop(request, vm, &body)).await;
        }
        (9, _) => {
            let body = StopRequest { timeout: Some(Seconds(5)), force: rng.below(2) == 0 };
            act(fixture, name, |request, vm| vm::restart(request, vm, &body)).await;
        }
        (10, _) => act(fixture, name, vm::pause).await,
        (11, _) => act(fixture, name, vm::resume).await,
        (12, _) => drop(fixture.user.delete::<Vm>(name, true).await),
        (13, Some(uid)) => world.crash(uid),
        (14, Some(uid)) => world.power_off(uid),
        (15, Some(uid)) => world.ignore_power_button(uid),
        (16, Some(uid)) => world.fill_disk(uid),
        (17, _) => fixture.store.set_full(rng.below(3) == 0),
        (18, _) if rng.below(4) == 0 => {
            fixture.kill_agent().await;
            world.reboot();
            fixture.start_agent();
        }
        _ => {
            fixture.kill_agent().await;
            fixture.start_agent();
        }
    }
}

async fn create(fixture: &Fixture, rng: &mut Rng, name: &str) {
    let policies = [RestartPolicy::OnFailure, RestartPolicy::Always, RestartPolicy::Never];
    let restart = rng.pick(&policies);
    let run = if rng.below(4) == 0 { Run::Stopped } else { Run::Running };
    // Refused while the name is taken.
    drop(fixture.user.create::<Vm>(name, VmSpec { run, restart, ..spec() }).await);
}

async fn act(
    fixture: &Fixture,
    name: &str,
    verb: impl FnMut(&mut Request<'_>, &Object<Vm>) -> novacron_model::Result<Admitted>,
) {
    // Refused when there is no such VM, or when its state forbids it.
    drop(fixture.user.act::<Vm>(name, verb).await);
}

/// Checks the invariants that must hold at all times.
fn check_always(fixture: &Fixture, seed: u64) {
    assert_eq!(fixture.recorder.violations(), Vec::<String>::new(), "seed {seed}");
    let vms = vms(fixture);
    for uid in fixture.machine.world.guests() {
        assert!(vms.iter().any(|vm| vm.meta.uid == uid), "seed {seed}: {uid} has no VM");
    }
}

fn heal(fixture: &mut Fixture) {
    fixture.store.set_full(false);
    if fixture.agent.is_none() {
        fixture.start_agent();
    }
}

async fn check_healed(fixture: &Fixture, seed: u64) {
    let what = format!("the world of seed {seed} to settle");
    fixture
        .wait_until(&what, |fixture| vms(fixture).iter().all(settled) && no_open_task(fixture))
        .await;
    // Only retries may still change the state.
    sleep(Duration::from_secs(5)).await;
    fixture
        .wait_until(&what, |fixture| vms(fixture).iter().all(settled) && no_open_task(fixture))
        .await;
    let live = fixture.machine.world.guests();
    for vm in vms(fixture) {
        let runtime = vm.status.runtime.clone().unwrap_or_default();
        let runs = matches!(runtime.state, VmState::Running | VmState::Paused);
        assert_eq!(live.contains(&vm.meta.uid), runs, "seed {seed}: {vm:#?}");
        assert_eq!(runtime.pid.is_some(), runs, "seed {seed}: {vm:#?}");
        let made = fixture.user.get::<Volume>(&format!("{}-root", vm.name())).unwrap().unwrap();
        assert_eq!(fixture.machine.pools.created(made.meta.uid), 1, "seed {seed}: made once");
    }
    assert_eq!(fixture.machine.pools.volumes().len(), vms(fixture).len(), "seed {seed}");
    check_always(fixture, seed);
}

fn settled(vm: &Object<Vm>) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    let gave_up = runtime.state == VmState::Failed && runtime.retry_at.is_none();
    let as_wanted = match vm.spec.run {
        Run::Running => {
            let halted = runtime.state == VmState::Paused && runtime.reason.is_some();
            runtime.state == VmState::Running || halted || gave_up
        }
        Run::Paused => runtime.state == VmState::Paused || gave_up,
        Run::Stopped => matches!(runtime.state, VmState::Stopped | VmState::Failed),
    };
    let followed = runtime.observed_generation >= vm.meta.generation;
    vm.meta.deleting.is_none() && followed && as_wanted
}

fn no_open_task(fixture: &Fixture) -> bool {
    let state = fixture.store.snapshot();
    let tasks = object::list::<Task>(&state, None);
    tasks.iter().all(|task| task.status.state != TaskState::Running)
}

fn vms(fixture: &Fixture) -> Vec<Object<Vm>> {
    object::list::<Vm>(&fixture.store.snapshot(), None)
}
