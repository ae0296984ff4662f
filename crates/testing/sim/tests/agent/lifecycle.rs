//! The VM lifecycle: launch, commands, exits and deletion.

use std::time::Duration;

use novacron_control::admission::Resource;
use novacron_control::compute::vm;
use novacron_model::compute::vm::{ExitCause, RestartPolicy, Run, VmSpec, VmState};
use novacron_model::request::StopRequest;
use novacron_model::storage::volume::VolumeState;
use novacron_model::task::TaskState;
use novacron_model::{Bytes, Object, Seconds, Vm, Volume};
use tokio::time::sleep;
use uuid::Uuid;

use crate::fixture::{Fixture, spec};

#[tokio::test(start_paused = true)]
async fn a_launched_vm_runs() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    assert_eq!(fixture.machine.world.guests(), [uid]);
    let runtime = fixture.runtime("web");
    assert!(runtime.started.is_some() && runtime.handle.is_some(), "{runtime:?}");
    assert_eq!((runtime.restarts, runtime.exit), (0, None));
}

#[tokio::test(start_paused = true)]
async fn stopped_vm_gets_its_disks_and_becomes_idle() {
    let fixture = Fixture::new().await;
    let spec = VmSpec { run: Run::Stopped, ..spec() };
    let task = fixture.user.create::<Vm>("web", spec).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(fixture.log(task), ["waiting for its disks"]);
    assert_eq!(fixture.machine.pools.volumes().len(), 1);
    let agent = fixture.agent.as_ref().unwrap();
    fixture.wait_until("the agent to be idle", |_| agent.active_actors() == 0).await;
    assert!(fixture.machine.world.guests().is_empty());
}

#[tokio::test(start_paused = true)]
async fn guest_stops_on_the_power_button() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Always).await;
    let task = fixture.stop("web", 60, false).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let runtime = fixture.runtime("web");
    assert_eq!(runtime.state, VmState::Stopped);
    assert_eq!(runtime.exit.map(|exit| exit.cause), Some(ExitCause::Requested));
    assert_eq!((runtime.handle, runtime.pid, fixture.recorder.presses(uid)), (None, None, 1));
    assert_eq!(fixture.log(task), ["waiting for the guest to stop"]);
    assert!(fixture.machine.world.guests().is_empty());
    let task = fixture.start("web").await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!(fixture.recorder.starts(uid), 2);
}

#[tokio::test(start_paused = true)]
async fn guest_that_ignores_the_power_button_stops_only_with_force() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.machine.world.ignore_power_button(uid);
    let pid = fixture.pid("web");
    let task = fixture.stop("web", 30, false).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    fixture.wait_state("web", VmState::Running).await;
    assert_eq!(fixture.pid("web"), pid);
    assert!(fixture.recorder.presses(uid) > 1, "pressed again while there was time");

    let task = fixture.stop("web", 30, true).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!(fixture.runtime("web").state, VmState::Stopped);
    assert!(fixture.machine.world.guests().is_empty());
}

#[tokio::test(start_paused = true)]
async fn forced_stop_without_timeout_kills_immediately() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.machine.world.ignore_power_button(uid);
    // During a stop with a long timeout.
    fixture.stop("web", 3600, false).await;
    fixture.wait_until("the button", |fixture| fixture.recorder.presses(uid) > 0).await;
    let task = fixture.stop("web", 0, true).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!(fixture.runtime("web").exit.map(|exit| exit.cause), Some(ExitCause::Requested));
}

#[tokio::test(start_paused = true)]
async fn a_start_during_a_stop_wins_in_the_end() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.machine.world.ignore_power_button(uid);
    fixture.stop("web", 3600, false).await;
    fixture.wait_until("the button", |fixture| fixture.recorder.presses(uid) > 0).await;
    let task = fixture.start("web").await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    // The guest obeys late.
    fixture.machine.world.power_off(uid);
    fixture.wait_until("another start", |fixture| fixture.recorder.starts(uid) == 2).await;
    fixture.wait_state("web", VmState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn each_command_runs_once() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let first = fixture.pid("web");
    let body = StopRequest { timeout: Some(Seconds(10)), force: true };
    let restart = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
        vm::restart(request, vm, &body)
    };
    let task = fixture.user.act::<Vm>("web", restart).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_ne!(fixture.pid("web"), first);
    assert_eq!(fixture.log(task), ["waiting for the guest to stop", "starting the guest"]);
    let task = fixture.user.act::<Vm>("web", vm::reset).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    sleep(Duration::from_mins(2)).await;
    assert_eq!((fixture.recorder.starts(uid), fixture.recorder.resets(uid)), (2, 1));
    assert_eq!(fixture.runtime("web").restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn a_restart_that_the_guest_ignores_fails_and_changes_nothing() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.machine.world.ignore_power_button(uid);
    let body = StopRequest { timeout: Some(Seconds(10)), force: false };
    let restart = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
        vm::restart(request, vm, &body)
    };
    let task = fixture.user.act::<Vm>("web", restart).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    fixture.wait_state("web", VmState::Running).await;
    assert_eq!(fixture.recorder.starts(uid), 1);
}

#[tokio::test(start_paused = true)]
async fn a_paused_guest_can_be_resumed_and_stopped() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let pid = fixture.pid("web");
    for (verb, state) in [(vm::pause as Verb, VmState::Paused), (vm::resume, VmState::Running)] {
        let task = fixture.user.act::<Vm>("web", verb).await.unwrap().unwrap();
        assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
        assert_eq!((fixture.runtime("web").state, fixture.pid("web")), (state, pid));
    }
    fixture.user.act::<Vm>("web", vm::pause).await.unwrap();
    fixture.wait_state("web", VmState::Paused).await;
    // It is resumed first, because a paused guest ignores the power button.
    let task = fixture.stop("web", 60, false).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
}

type Verb = fn(
    &mut novacron_control::Request<'_>,
    &Object<Vm>,
) -> novacron_model::Result<novacron_control::Admitted>;

#[tokio::test(start_paused = true)]
async fn a_full_disk_halts_the_guest_until_it_is_resumed() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let pid = fixture.pid("web");
    fixture.machine.world.fill_disk(uid);
    fixture.wait_state("web", VmState::Paused).await;
    let reason = fixture.runtime("web").reason.unwrap_or_default();
    assert!(reason.contains("full"), "{reason}");
    sleep(Duration::from_mins(1)).await;
    assert_eq!(fixture.runtime("web").state, VmState::Paused, "it is not resumed automatically");
    let task = fixture.user.act::<Vm>("web", vm::resume).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!((fixture.runtime("web").reason, fixture.pid("web")), (None, pid));
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_shuts_itself_down_stays_down() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.machine.world.power_off(uid);
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(fixture.runtime("web").exit.map(|exit| exit.cause), Some(ExitCause::Guest));
    fixture.wait_until("the spec to follow", |s| s.vm("web").spec.run == Run::Stopped).await;
    sleep(Duration::from_mins(10)).await;
    assert_eq!(fixture.recorder.starts(uid), 1);
}

#[tokio::test(start_paused = true)]
async fn policy_always_restarts_after_a_guest_shutdown() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Always).await;
    fixture.machine.world.power_off(uid);
    fixture.wait_until("another start", |fixture| fixture.recorder.starts(uid) == 2).await;
    fixture.wait_state("web", VmState::Running).await;
    assert_eq!(fixture.vm("web").spec.run, Run::Running);
}

#[tokio::test(start_paused = true)]
async fn crashed_guest_restarts_with_growing_back_off() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::OnFailure).await;
    let mut pauses = Vec::new();
    for n in 1..=8 {
        let begun = tokio::time::Instant::now();
        fixture.machine.world.crash(uid);
        fixture.wait_until("a restart", |fixture| fixture.recorder.starts(uid) == n + 1).await;
        pauses.push(begun.elapsed().as_secs());
        fixture.wait_state("web", VmState::Running).await;
        assert_eq!(fixture.runtime("web").restarts, n);
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60]);
    let exit = fixture.runtime("web").exit.unwrap();
    assert_eq!(exit.cause, ExitCause::Crash);
    sleep(Duration::from_secs(700)).await;
    fixture.machine.world.panic(uid);
    let begun = tokio::time::Instant::now();
    fixture.wait_until("a restart", |fixture| fixture.recorder.starts(uid) == 10).await;
    assert_eq!(begun.elapsed().as_secs(), 1, "ten minutes of uptime reset the back-off");
}

#[tokio::test(start_paused = true)]
async fn never_leaves_a_crashed_guest_down_until_a_user_starts_it() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    fixture.machine.world.crash(uid);
    fixture.wait_state("web", VmState::Failed).await;
    sleep(Duration::from_mins(10)).await;
    assert_eq!(fixture.recorder.starts(uid), 1);
    let task = fixture.start("web").await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert_eq!(fixture.recorder.starts(uid), 2);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_fails_says_why_and_is_tried_again() {
    let fixture = Fixture::new().await;
    fixture.machine.world.refuse_starts(Some("no memory left"));
    let task = fixture.user.create::<Vm>("web", spec()).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    let runtime = fixture.runtime("web");
    assert_eq!(runtime.reason.as_deref(), Some("no memory left"));
    assert!(runtime.retry_at.is_some());
    fixture.machine.world.refuse_starts(None);
    fixture.wait_state("web", VmState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_running_vm_is_deleted_only_by_force_and_leaves_nothing() {
    let fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::Always).await;
    assert!(fixture.user.delete::<Vm>("web", false).await.is_err());
    let task = fixture.user.delete::<Vm>("web", true).await.unwrap().unwrap();
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    fixture.wait_gone::<Vm>("web").await;
    fixture.wait_gone::<Volume>("web-root").await;
    assert!(fixture.machine.world.guests().is_empty());
    assert!(fixture.machine.pools.volumes().is_empty());
    let agent = fixture.agent.as_ref().unwrap();
    fixture.wait_until("the agent to be idle", |_| agent.active_actors() == 0).await;
    // The name is free for another VM, which is another guest.
    let uid: Uuid = fixture.launch("web", RestartPolicy::OnFailure).await;
    assert_eq!(fixture.machine.world.guests(), [uid]);
}

async fn resize(fixture: &Fixture, size: Bytes) -> Uuid {
    let grow = |request: &mut novacron_control::Request<'_>, old: &Object<Volume>| {
        let mut new = old.clone();
        new.spec.size = size;
        Volume::update(request, old, new)
    };
    fixture.user.act::<Volume>("web-root", grow).await.unwrap().unwrap()
}

fn root(fixture: &Fixture) -> Object<Volume> {
    fixture.user.get::<Volume>("web-root").unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn volume_grows_online_offline_and_after_space_is_freed() {
    let mut fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    let uid = root(&fixture).meta.uid;
    let has = |fixture: &Fixture, size: Bytes| {
        let volume = root(fixture);
        let data = volume.status.data.unwrap();
        data.size == Some(size) && volume.status.state == VolumeState::Ready
    };
    let small = fixture.machine.pools.size(uid);
    let task = resize(&fixture, Bytes::gib(40)).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    assert!(has(&fixture, Bytes::gib(40)), "the guest's disk has grown");
    assert_eq!(fixture.machine.pools.size(uid), small, "the hypervisor resized it, not the pool");

    let task = fixture.stop("web", 60, true).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    fixture.machine.pools.set_full(true);
    let task = resize(&fixture, Bytes::gib(50)).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Failed);
    fixture.wait_until("the failure", |fixture| root(fixture).status.reason.is_some()).await;
    let volume = root(&fixture);
    assert_eq!(volume.status.state, VolumeState::Growing);
    assert!(volume.status.reason.unwrap().contains("full"));
    // The failed resize does not block a start, and the next daemon completes it.
    let task = fixture.start("web").await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    let task = fixture.stop("web", 60, true).await;
    assert_eq!(fixture.outcome(task).await, TaskState::Succeeded);
    fixture.kill_agent().await;
    fixture.machine.pools.set_full(false);
    fixture.start_agent();
    fixture.wait_until("the disk to grow", |fixture| has(fixture, Bytes::gib(50))).await;
    assert_eq!(fixture.machine.pools.size(uid), Bytes::gib(50));
}
