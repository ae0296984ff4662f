//! Tests of the VM decisions, one behaviour each.

mod hotplug_order;
mod leases;
mod migrations;
mod suspend;
mod unresponsive;

use std::time::Duration;

use novacron_driver::NicLink;
use novacron_driver::{Handle, Observed, Phase, Stop};
use novacron_model::cluster::node::Hold;
use novacron_model::compute::vm::{
    CompletedRequests, Exit, ExitCause, Placement, RequestCounters, RestartPolicy, Run, Runtime,
    StopOptions, VmSpec, VmState, VmStatus,
};
use novacron_model::meta::Meta;
use novacron_model::task::Action;
use novacron_model::{Bytes, Error, Name, Object, Seconds, Time, Vm};
use uuid::Uuid;

use super::decide::{decide, is_idle};
use super::outcome::after;
use super::view::{
    ActorState, Decision, Disks, Effect, Guest, GuestLease, Nic, PowerButtonPress, SnapshotWork,
    Step, StopRequestId, Unready, View,
};
use crate::cluster::lease::lease_lost;

use crate::storage::pool::IoRecovery;

const NOW: Time = Time(1_000_000_000);

/// A fixture: a VM and everything its actor observes.
#[derive(Clone)]
struct Fixture {
    node: &'static str,
    vm: Object<Vm>,
    runtime: Runtime,
    guest: Option<Guest>,
    unready: Vec<Unready>,
    snapshots: Vec<SnapshotWork>,
    nics: Vec<Nic>,
    local_state: ActorState,
    uptime: Duration,
    boot: &'static str,
    hold: Option<Hold>,
    lease: GuestLease,
    lease_expired: bool,
    io_recovery: IoRecovery,
}

impl Fixture {
    fn view(&self) -> View<'_> {
        View {
            numa_nodes: None,
            node: self.node,
            boot_id: self.boot,
            vm: &self.vm,
            runtime: &self.runtime,
            guest: self.guest.as_ref(),
            unresponsive: None,
            exit_message: None,
            unready: &self.unready,
            snapshots: &self.snapshots,
            cpu: None,
            platform: None,
            nics: &self.nics,
            hold: self.hold.as_ref(),
            predecessor: None,
            site_blocker: None,
            lease: self.lease,
            lease_expired: self.lease_expired,
            io_recovery: self.io_recovery,
            local_state: &self.local_state,
            now: NOW,
            uptime: self.uptime,
        }
    }

    fn decide(&self) -> Decision {
        decide(&self.view())
    }

    fn step(&self) -> Step {
        self.decide().then
    }

    fn state(&self) -> VmState {
        self.decide().runtime.state
    }
}

/// A new VM that should run and has not been acted on.
fn new() -> Fixture {
    let meta = Meta {
        name: "web".into(),
        project: None,
        uid: Uuid::from_u128(7),
        owner: String::new(),
        revision: 1,
        generation: 1,
        created: NOW,
        deleting: None,
        labels: std::collections::BTreeMap::new(),
        annotations: std::collections::BTreeMap::new(),
    };
    let spec = VmSpec { run: Run::Running, cpus: 1, memory: Bytes::mib(64), ..VmSpec::default() };
    let node = Name::new("n1").ok();
    let placement = Some(Placement { node, epoch: 3, ..Placement::default() });
    let status = VmStatus { placement, ..VmStatus::default() };
    Fixture {
        node: "n1",
        vm: Object { meta, spec, status },
        runtime: Runtime::default(),
        guest: None,
        unready: Vec::new(),
        snapshots: Vec::new(),
        nics: Vec::new(),
        local_state: ActorState::default(),
        uptime: Duration::from_secs(1000),
        boot: "boot-1",
        hold: None,
        lease: GuestLease::default(),
        lease_expired: false,
        io_recovery: IoRecovery::Manual,
    }
}

fn unready(state: Disks) -> Vec<Unready> {
    vec![Unready { disk: Name::new("root").unwrap(), state }]
}

fn handle(epoch: u64) -> Handle {
    Handle {
        driver: "sim".into(),
        uid: Uuid::from_u128(7),
        epoch,
        pid: 42,
        start_ticks: 9,
        boot_id: "boot-1".into(),
        id: String::new(),
    }
}

fn guest(phase: Phase) -> Guest {
    let observed = Observed {
        phase,
        started: Some(NOW),
        reason: None,
        agent: None,
        transfer: None,
        partial: false,
    };
    Guest { handle: handle(3), observed }
}

/// A VM that runs and is reported as running.
fn running() -> Fixture {
    let runtime = Runtime {
        state: VmState::Running,
        since: NOW,
        observed_generation: 1,
        epoch: 3,
        handle: serde_json::to_value(handle(3)).ok(),
        pid: Some(42),
        started: Some(NOW),
        ..Runtime::default()
    };
    Fixture { runtime, guest: Some(guest(Phase::Running)), ..new() }
}

/// A running VM that a user has asked to stop.
fn to_stop(timeout: u64, force: bool) -> Fixture {
    let mut fixture = running();
    fixture.vm.spec.run = Run::Stopped;
    fixture.vm.meta.generation = 2;
    fixture.vm.status.orders.stop = StopOptions { timeout: Seconds(timeout), force };
    fixture
}

fn pressed(fixture: &mut Fixture, first: u64, last: u64) {
    let stop_request = fixture.view().stop_request();
    let ago = |seconds| fixture.uptime.saturating_sub(Duration::from_secs(seconds));
    fixture.local_state.power_button_press =
        Some(PowerButtonPress { stop_request, first: ago(first), last: ago(last) });
}

/// A VM whose process disappeared without a message.
fn vanished() -> Fixture {
    Fixture { guest: None, ..running() }
}

fn destroy() -> Step {
    Step::Do(Effect::Destroy)
}

fn wait(seconds: u64) -> Step {
    Step::Wait(Some(Duration::from_secs(seconds)))
}

#[test]
fn new_vm_starts_once_its_disks_are_ready() {
    let mut fixture = new();
    fixture.unready = unready(Disks::Waiting("waiting for volume \"web-root\"".into()));
    assert_eq!((fixture.state(), fixture.step()), (VmState::Creating, Step::Wait(None)));
    fixture.unready.clear();
    let start = Step::Do(Effect::Start { paused: false });
    assert_eq!((fixture.state(), fixture.step()), (VmState::Starting, start));
}

#[test]
fn an_archived_disk_holds_up_only_a_vm_that_is_to_run() {
    let mut fixture = Fixture { unready: unready(Disks::Archived("archived".into())), ..new() };
    assert_eq!((fixture.state(), fixture.step()), (VmState::Creating, Step::Wait(None)));
    fixture.vm.spec.run = Run::Stopped;
    assert_eq!(fixture.state(), VmState::Stopped);
}

#[test]
fn a_disk_that_failed_fails_the_vm_and_its_task() {
    let fixture = Fixture { unready: unready(Disks::Failed("volume \"x\": full".into())), ..new() };
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.state, runtime.observed_generation), (VmState::Failed, 1));
    assert_eq!((runtime.reason.as_deref(), then), (Some("volume \"x\": full"), Step::Wait(None)));
    // The disk becomes ready.
    let fixture = Fixture { runtime, unready: Vec::new(), ..fixture };
    assert_eq!(fixture.step(), Step::Do(Effect::Start { paused: false }));
}

#[test]
fn started_guest_is_reported_once_observed() {
    let mut fixture = Fixture { guest: Some(guest(Phase::Running)), ..new() };
    fixture.runtime.state = VmState::Starting;
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.state, runtime.observed_generation), (VmState::Running, 1));
    assert_eq!((runtime.pid, runtime.epoch, then), (Some(42), 3, Step::Wait(None)));
}

#[test]
fn guest_of_an_older_epoch_is_killed() {
    let mut fixture = running();
    fixture.vm.status.placement.as_mut().unwrap().epoch = 4;
    assert_eq!(fixture.step(), destroy());
    let mut fixture = running();
    fixture.vm.status.placement.as_mut().unwrap().epoch = 2;
    assert_eq!(fixture.step(), Step::Leave, "a stale view decides nothing");
}

#[test]
fn vm_on_another_node_is_ignored() {
    let mut fixture = new();
    fixture.vm.status.placement.as_mut().unwrap().node = Name::new("n2").ok();
    assert_eq!(fixture.step(), Step::Leave);
    fixture.vm.meta.deleting = Some(NOW);
    assert_eq!(fixture.step(), Step::Leave);
}

#[test]
fn deleted_vm_is_killed_then_cleaned_up() {
    let mut fixture = running();
    fixture.vm.meta.deleting = Some(NOW);
    assert_eq!(fixture.step(), destroy());
    fixture.guest = None;
    assert_eq!(fixture.step(), Step::Do(Effect::CleanUp));
}

#[test]
fn a_stop_presses_the_button_and_waits() {
    let mut fixture = to_stop(60, false);
    let press = Step::Do(Effect::PressPowerButton(Stop::PowerButton));
    assert_eq!((fixture.state(), fixture.step()), (VmState::Stopping, press));
    assert_eq!(fixture.decide().runtime.observed_generation, 1, "not reconciled yet");
    pressed(&mut fixture, 3, 3);
    assert_eq!(fixture.step(), wait(7));
}

#[test]
fn repeated_press_uses_the_guest_agent_if_available() {
    let mut fixture = to_stop(60, false);
    pressed(&mut fixture, 20, 10);
    assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
    fixture.runtime.agent = Some(novacron_model::compute::vm::GuestAgent::default());
    assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::Agent)));
}

#[test]
fn stop_timeout_kills_the_guest_only_with_force() {
    let mut fixture = to_stop(60, true);
    pressed(&mut fixture, 60, 5);
    let Decision { runtime, then } = fixture.decide();
    assert_eq!(
        (runtime.exit.map(|exit| exit.cause), then),
        (Some(ExitCause::Requested), destroy())
    );

    let mut fixture = to_stop(60, false);
    pressed(&mut fixture, 60, 5);
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.state, then), (VmState::Running, Step::Wait(None)));
    let failure = runtime.failure.clone().unwrap();
    assert_eq!((failure.action, failure.generation), (Action::Stop, 2));
    assert_eq!(runtime.observed_generation, 2);
    // The button is not pressed again.
    let fixture = Fixture { runtime, ..fixture };
    assert_eq!(fixture.step(), Step::Wait(None));
    assert_eq!(
        fixture.decide().runtime.reason.as_deref(),
        Some("the guest did not stop within 60 s")
    );
}

#[test]
fn forced_stop_without_timeout_skips_the_power_button() {
    assert_eq!(to_stop(0, true).step(), destroy());
}

#[test]
fn new_stop_request_presses_the_button_again() {
    let mut fixture = to_stop(60, false);
    let stop_request = StopRequestId { generation: 1, ..fixture.view().stop_request() };
    let long_ago = Duration::ZERO;
    fixture.local_state.power_button_press =
        Some(PowerButtonPress { stop_request, first: long_ago, last: long_ago });
    assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
}

#[test]
fn a_resume_that_has_lost_its_lease_is_tried_again() {
    let fixture = Fixture { guest: Some(guest(Phase::Paused)), ..running() };
    let (runtime, local_state) = after(&fixture.view(), &Effect::Resume, Some(&lease_lost()));
    assert_eq!(runtime.failure, None);
    assert_eq!(Fixture { runtime, local_state, ..fixture }.step(), Step::Do(Effect::Resume));
}

#[test]
fn paused_guest_is_resumed_once_before_the_button_press() {
    let mut fixture = to_stop(60, false);
    fixture.guest = Some(guest(Phase::Paused));
    assert_eq!(fixture.step(), Step::Do(Effect::Resume));
    let (_, local_state) = after(&fixture.view(), &Effect::Resume, Some(&Error::internal("no")));
    fixture.local_state = local_state;
    assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
}

#[test]
fn exit_cause_is_reported_before_the_process_is_killed() {
    let mut fixture = running();
    fixture.guest = Some(guest(Phase::ShutDown));
    let Decision { runtime, then } = fixture.decide();
    assert_eq!(then, destroy());
    assert_eq!(runtime.exit.as_ref().map(|exit| exit.cause), Some(ExitCause::Guest));
    assert!(runtime.handle.is_some() && runtime.started.is_none());
    // The daemon dies here; the next one may or may not find the process.
    let found = Fixture { runtime: runtime.clone(), ..fixture.clone() };
    assert_eq!(found.step(), destroy());
    let gone = Fixture { runtime, guest: None, ..fixture };
    assert_eq!((gone.state(), gone.step()), (VmState::Stopped, Step::Wait(None)));
}

#[test]
fn a_guest_that_exits_at_once_follows_the_restart_policy() {
    for (phase, state) in [(Phase::ShutDown, VmState::Stopped), (Phase::Crashed, VmState::Failed)] {
        let mut fixture = new();
        fixture.vm.spec.restart = RestartPolicy::Never;
        (fixture.runtime, fixture.guest) = (fixture.decide().runtime, Some(guest(phase)));
        (fixture.runtime, fixture.guest) = (fixture.decide().runtime, None);
        assert_eq!((fixture.state(), fixture.step()), (state, Step::Wait(None)));
    }
}

#[test]
fn guest_shutdown_restarts_only_with_policy_always() {
    let exit =
        Exit { cause: ExitCause::Guest, time: NOW, generation: 1, detail: None, refused: None };
    let mut fixture = new();
    fixture.runtime = Runtime {
        state: VmState::Stopping,
        observed_generation: 1,
        exit: Some(exit),
        ..Runtime::default()
    };
    assert_eq!((fixture.state(), fixture.step()), (VmState::Stopped, Step::Wait(None)));
    fixture.vm.spec.restart = RestartPolicy::Always;
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.retry_at, then), (Some(NOW.plus(Seconds(1))), wait(1)));
}

#[test]
fn crash_follows_the_restart_policy() {
    let Decision { runtime, then } = vanished().decide();
    assert_eq!(runtime.exit.as_ref().map(|exit| exit.cause), Some(ExitCause::Crash));
    assert_eq!((runtime.state, runtime.handle.clone(), then), (VmState::Failed, None, wait(1)));
    // The back-off has elapsed.
    let due = Runtime { retry_at: Some(NOW), ..runtime };
    let Decision { runtime, then } = Fixture { runtime: due, ..vanished() }.decide();
    assert_eq!((runtime.restarts, then), (1, Step::Do(Effect::Start { paused: false })));

    let mut never = vanished();
    never.vm.spec.restart = RestartPolicy::Never;
    let Decision { runtime, then } = never.decide();
    assert_eq!((runtime.state, then), (VmState::Failed, Step::Wait(None)));
    let down = Fixture { runtime, ..never };
    assert_eq!(down.step(), Step::Wait(None), "it stays down");
    assert!({
        let mut vm = down.vm.clone();
        vm.status.runtime = Some(down.runtime.clone());
        is_idle(&vm)
    });
}

#[test]
fn host_reboot_is_not_a_crash() {
    let mut fixture = Fixture { boot: "boot-2", ..vanished() };
    fixture.vm.spec.restart = RestartPolicy::Never;
    let Decision { runtime, then } = fixture.decide();
    assert_eq!(runtime.exit.map(|exit| exit.cause), Some(ExitCause::HostBoot));
    assert_eq!((runtime.restarts, then), (0, Step::Do(Effect::Start { paused: false })));
}

#[test]
fn explicit_start_skips_the_back_off() {
    let mut fixture = new();
    fixture.runtime = Runtime {
        state: VmState::Failed,
        observed_generation: 1,
        restarts: 5,
        retry_at: Some(NOW.plus(Seconds(30))),
        ..Runtime::default()
    };
    assert_eq!(fixture.step(), wait(30));
    fixture.vm.meta.generation = 2;
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.restarts, then), (0, Step::Do(Effect::Start { paused: false })));
}

#[test]
fn failed_start_is_reported_and_retried() {
    let fixture = new();
    let error = Error::conflict("port 8080 on 127.0.0.1 is in use on the host");
    let effect = Effect::Start { paused: false };
    let (runtime, _) = after(&fixture.view(), &effect, Some(&error));
    assert_eq!((runtime.state, runtime.observed_generation), (VmState::Failed, 1));
    assert_eq!(runtime.reason.as_deref(), Some("port 8080 on 127.0.0.1 is in use on the host"));
    assert_eq!(Fixture { runtime, ..fixture }.step(), wait(1));
}

#[test]
fn a_disk_lock_is_awaited_after_failover_whatever_the_restart_policy() {
    let mut fixture = new();
    fixture.vm.spec.restart = RestartPolicy::Never;
    fixture.vm.status.placement.as_mut().unwrap().epoch = 1;
    let retry = |fixture: &Fixture| {
        let (start, error) = (Effect::Start { paused: false }, novacron_driver::disk_locked());
        after(&fixture.view(), &start, Some(&error)).0.retry_at
    };
    assert_eq!(retry(&fixture), None, "a VM that has never moved follows its policy");
    fixture.vm.spec.ha = novacron_model::compute::vm::Ha::Restart;
    assert_eq!(retry(&fixture), Some(Time(NOW.0 + 1000)));
}

#[test]
fn restart_is_recorded_before_the_new_process_starts() {
    let mut fixture = running();
    fixture.vm.meta.generation = 2;
    fixture.vm.status.orders = RequestCounters { restart: 1, ..RequestCounters::default() };
    assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
    fixture.guest = Some(guest(Phase::ShutDown));
    let Decision { runtime, .. } = fixture.decide();
    assert_eq!(runtime.exit.as_ref().map(|exit| exit.cause), Some(ExitCause::Requested));
    let fixture = Fixture { runtime, guest: None, ..fixture };
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.done.restart, then), (1, Step::Do(Effect::Start { paused: false })));
    // The daemon died after the start: the new process is adopted, not restarted.
    let fixture = Fixture { runtime, guest: Some(guest(Phase::Running)), ..fixture };
    assert_eq!((fixture.state(), fixture.step()), (VmState::Running, Step::Wait(None)));
}

#[test]
fn a_reset_is_done_once() {
    let mut fixture = running();
    fixture.vm.meta.generation = 2;
    fixture.vm.status.orders = RequestCounters { reset: 1, ..RequestCounters::default() };
    assert_eq!(fixture.step(), Step::Do(Effect::Reset));
    let (runtime, _) = after(&fixture.view(), &Effect::Reset, None);
    assert_eq!(runtime.done, CompletedRequests { reset: 1, ..CompletedRequests::default() });
    assert_eq!(Fixture { runtime, ..fixture }.step(), Step::Wait(None));
}

#[test]
fn pause_is_tried_once_per_generation() {
    let mut fixture = running();
    (fixture.vm.spec.run, fixture.vm.meta.generation) = (Run::Paused, 2);
    assert_eq!(fixture.step(), Step::Do(Effect::Pause));
    let error = Error::unsupported("driver x cannot pause");
    let (runtime, local_state) = after(&fixture.view(), &Effect::Pause, Some(&error));
    let fixture = Fixture { runtime, local_state, ..fixture };
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.state, then), (VmState::Running, Step::Wait(None)));
    assert_eq!(runtime.reason.as_deref(), Some("driver x cannot pause"));
    assert_eq!(runtime.failure.map(|failure| failure.action), Some(Action::Pause));
}

#[test]
fn guest_paused_on_io_error_resumes_only_on_request() {
    let mut fixture = running();
    let mut halted = guest(Phase::PausedOnIoError);
    halted.observed.reason = Some("paused: the pool's disk is full".into());
    fixture.guest = Some(halted);
    let Decision { runtime, then } = fixture.decide();
    assert_eq!((runtime.state, then), (VmState::Paused, Step::Wait(None)));
    assert_eq!(runtime.reason.as_deref(), Some("paused: the pool's disk is full"));
    // Only the user's `resume` ends the pause, and it is attempted once.
    fixture.vm.meta.generation = 2;
    assert_eq!(fixture.step(), Step::Do(Effect::Resume));
    let (runtime, local_state) = after(&fixture.view(), &Effect::Resume, None);
    let fixture = Fixture { runtime, local_state, ..fixture };
    assert_eq!((fixture.state(), fixture.step()), (VmState::Paused, Step::Wait(None)));
}

#[test]
fn guest_paused_on_a_san_volume_resumes_when_that_has_grown() {
    let poll = Step::Wait(Some(Duration::from_secs(1)));
    let ready = |gib| IoRecovery::Ready { capacity: novacron_model::Bytes::gib(gib) };
    let guest = Some(guest(Phase::PausedOnIoError));
    let mut fixture = Fixture { guest, io_recovery: IoRecovery::Waiting, ..running() };
    assert_eq!(fixture.step(), poll);
    fixture.io_recovery = ready(2);
    assert_eq!(fixture.step(), Step::Do(Effect::Resume));
    fixture.local_state = after(&fixture.view(), &Effect::Resume, None).1;
    assert_eq!(fixture.step(), poll, "the error has another cause");
    let grown = Fixture { io_recovery: ready(3), ..fixture.clone() };
    assert_eq!(grown.step(), Step::Do(Effect::Resume));
    fixture.uptime += Duration::from_secs(10);
    assert_eq!(fixture.step(), Step::Do(Effect::Resume));
}

#[test]
fn guest_that_obeys_a_withdrawn_stop_is_restarted() {
    let mut fixture = running();
    fixture.vm.meta.generation = 3;
    pressed(&mut fixture, 20, 20);
    fixture.guest = Some(guest(Phase::ShutDown));
    let cause = |fixture: &Fixture| fixture.decide().runtime.exit.map(|exit| exit.cause);
    assert_eq!(cause(&fixture), Some(ExitCause::Requested));
    pressed(&mut fixture, 400, 400);
    assert_eq!(cause(&fixture), Some(ExitCause::Guest));
}

#[test]
fn restore_runs_first_and_only_while_stopped() {
    let mut fixture = vanished();
    fixture.vm.spec.run = Run::Stopped;
    fixture.runtime = Runtime { state: VmState::Stopped, ..Runtime::default() };
    let restore_from = Some("web.before".to_owned());
    fixture.vm.status.orders =
        RequestCounters { restore: 1, restore_from, ..RequestCounters::default() };
    let restore = Effect::Restore { snapshot: "web.before".into() };
    assert_eq!(fixture.step(), Step::Do(restore.clone()));
    let (runtime, _) = after(&fixture.view(), &restore, None);
    assert_eq!(Fixture { runtime, ..fixture.clone() }.step(), Step::Wait(None));
    let live = Fixture { guest: Some(guest(Phase::Running)), ..fixture };
    assert_eq!(live.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
}

#[test]
fn snapshots_are_taken_of_running_and_stopped_vms() {
    let work = SnapshotWork { name: "web.a".into(), uid: Uuid::from_u128(1), delete: false };
    for fixture in [running(), vanished()] {
        let mut fixture = Fixture { snapshots: vec![work.clone()], ..fixture };
        fixture.unready.clear();
        assert_eq!(fixture.step(), Step::Do(Effect::Snapshot(work.clone())));
    }
}

#[test]
fn snapshot_work_does_not_wait_for_a_disk_that_has_failed() {
    let work = SnapshotWork { name: "web.a".into(), uid: Uuid::from_u128(1), delete: true };
    let mut fixture = Fixture { snapshots: vec![work.clone()], ..new() };
    fixture.vm.spec.run = Run::Stopped;

    fixture.unready = unready(Disks::Waiting("not there yet".into()));
    assert_eq!(fixture.step(), Step::Wait(None));

    fixture.unready = unready(Disks::Failed("gone".into()));
    assert_eq!(fixture.step(), Step::Do(Effect::Snapshot(work)));

    fixture.vm.status.orders.restore = 1;
    assert_eq!(fixture.step(), Step::Do(Effect::CheckRestore));
}

#[test]
fn failing_snapshot_deletion_blocks_nothing() {
    let work = SnapshotWork { name: "web.a".into(), uid: Uuid::from_u128(1), delete: true };
    let taken = SnapshotWork { delete: false, ..work.clone() };
    let both = Fixture { snapshots: vec![work.clone(), taken.clone()], ..running() };
    assert_eq!(both.step(), Step::Do(Effect::Snapshot(taken)));
    let snapshots = vec![work.clone()];
    let start = Fixture { snapshots: snapshots.clone(), ..new() };
    assert_eq!(start.step(), Step::Do(Effect::Start { paused: false }));
    let mut paused_fixture = Fixture { snapshots: snapshots.clone(), ..running() };
    paused_fixture.vm.spec.run = Run::Paused;
    assert_eq!(paused_fixture.step(), Step::Do(Effect::Pause));
    let full = Fixture { guest: Some(guest(Phase::PausedOnIoError)), snapshots, ..running() };
    assert_eq!((full.state(), full.step()), (VmState::Paused, Step::Do(Effect::Snapshot(work))));
}

#[test]
fn a_back_off_that_is_due_is_counted_once() {
    for disks in [Disks::Failed("gone".into()), Disks::Waiting("not there yet".into())] {
        let mut fixture = Fixture { unready: unready(disks), ..vanished() };
        fixture.runtime = fixture.decide().runtime;
        fixture.runtime.retry_at = Some(NOW);
        fixture.runtime = fixture.decide().runtime;
        assert_eq!((fixture.runtime.restarts, fixture.runtime.retry_at), (1, None));
        assert_eq!(fixture.decide().runtime, fixture.runtime, "the next pass changes nothing");
    }
}

#[test]
fn decisions_are_idempotent() {
    let fixtures = vec![new(), running(), vanished(), to_stop(60, true), to_stop(0, true)];
    for fixture in fixtures {
        let first = fixture.decide();
        let again = Fixture { runtime: first.runtime.clone(), ..fixture.clone() }.decide();
        assert_eq!(first.runtime, again.runtime, "{:?}", fixture.runtime.state);
    }
}

/// A hold for a host shutdown.
fn hold(number: u64, force: bool) -> Hold {
    let stop = StopOptions { timeout: Seconds(90), force };
    Hold {
        number,
        boot_id: "boot-1".into(),
        since: NOW,
        stop,
        released: false,
        deferred_vms: None,
        use_vm_timeouts: false,
    }
}

#[test]
fn stop_guests_stops_and_later_restarts_under_any_policy() {
    for policy in [RestartPolicy::Never, RestartPolicy::OnFailure, RestartPolicy::Always] {
        let mut fixture = Fixture { hold: Some(hold(1, false)), ..running() };
        fixture.vm.spec.restart = policy;
        assert_eq!(fixture.state(), VmState::Stopping);
        assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
        fixture.guest = Some(guest(Phase::ShutDown));
        let Decision { runtime, then } = fixture.decide();
        assert_eq!(runtime.exit.as_ref().map(|exit| exit.cause), Some(ExitCause::Requested));
        assert_eq!(then, destroy());
        let mut fixture = Fixture { runtime, guest: None, ..fixture };
        let Decision { runtime, then } = fixture.decide();
        assert_eq!((runtime.state, runtime.held, then), (VmState::Stopped, true, Step::Wait(None)));
        assert!(runtime.reason.as_ref().is_some_and(|reason| reason.contains("n1")));
        fixture.vm.status.runtime = Some(runtime.clone());
        assert!(!is_idle(&fixture.vm), "a relist must reconcile it again");
        fixture.runtime = runtime.clone();
        assert_eq!(fixture.decide().runtime, runtime, "the next pass changes nothing");
        let released = Fixture { hold: None, boot: "boot-2", ..fixture.clone() };
        let Decision { runtime, then } = released.decide();
        assert_eq!((runtime.held, then), (false, Step::Do(Effect::Start { paused: false })));
        assert_eq!(runtime.restarts, 0);
    }
}

#[test]
fn stop_guests_leaves_an_unresponsive_guest_running_unless_forced() {
    let pressed = |fixture: &Fixture| {
        Some(PowerButtonPress {
            stop_request: fixture.view().stop_request(),
            first: Duration::from_mins(15),
            last: Duration::from_secs(985),
        })
    };
    let mut unresponsive = Fixture { hold: Some(hold(1, false)), ..running() };
    unresponsive.local_state.power_button_press = pressed(&unresponsive);
    let Decision { runtime, then } = unresponsive.decide();
    assert_eq!((runtime.state, runtime.done.hold, then), (VmState::Running, 1, Step::Wait(None)));
    unresponsive.runtime = runtime;
    assert_eq!(
        (unresponsive.state(), unresponsive.step()),
        (VmState::Running, Step::Wait(None)),
        "left alone"
    );
    // The guest shuts down after all.
    let late = Fixture { guest: Some(guest(Phase::ShutDown)), ..unresponsive.clone() };
    let exit = late.decide().runtime.exit;
    assert_eq!(exit.map(|exit| exit.cause), Some(ExitCause::Requested));
    unresponsive.hold = Some(hold(2, true));
    assert_eq!(
        unresponsive.step(),
        Step::Do(Effect::PressPowerButton(Stop::PowerButton)),
        "a new request"
    );
    unresponsive.local_state.power_button_press = pressed(&unresponsive);
    assert_eq!(unresponsive.step(), destroy());
}

#[test]
fn nothing_starts_during_stop_guests() {
    let requested = Fixture { hold: Some(hold(1, false)), ..new() };
    let mut restarted = Fixture { hold: Some(hold(1, false)), ..vanished() };
    restarted.runtime.retry_at = Some(NOW);
    restarted.runtime.state = VmState::Failed;
    restarted.runtime.started = None;
    for fixture in [requested, restarted] {
        assert_eq!((fixture.state(), fixture.step()), (VmState::Stopped, Step::Wait(None)));
        let runtime = fixture.decide().runtime;
        let released = Fixture { hold: None, runtime, ..fixture };
        assert_eq!(released.step(), Step::Do(Effect::Start { paused: false }));
    }
    // A VM that is stopped meanwhile stays stopped after the boot.
    let mut stopped = Fixture { hold: Some(hold(1, false)), ..new() };
    stopped.runtime = stopped.decide().runtime;
    stopped.vm.spec.run = Run::Stopped;
    stopped.vm.meta.generation = 2;
    stopped.runtime = stopped.decide().runtime;
    let after = Fixture { hold: None, ..stopped };
    assert_eq!((after.state(), after.step()), (VmState::Stopped, Step::Wait(None)));
    assert!(!after.runtime.held);
}

#[test]
fn long_stop_timeout_does_not_delay_a_host_shutdown() {
    let mut fixture = Fixture { hold: Some(hold(1, true)), ..to_stop(3600, false) };
    fixture.local_state.power_button_press = Some(PowerButtonPress {
        stop_request: fixture.view().stop_request(),
        first: Duration::from_mins(15),
        last: Duration::from_secs(985),
    });
    assert_eq!(fixture.step(), destroy());
}

#[test]
fn vm_stopped_before_stop_guests_stays_stopped() {
    let exit =
        Exit { cause: ExitCause::Guest, time: NOW, generation: 1, detail: None, refused: None };
    let mut fixture = Fixture { hold: Some(hold(1, false)), ..new() };
    fixture.runtime = Runtime {
        state: VmState::Stopping,
        observed_generation: 1,
        exit: Some(exit),
        ..Runtime::default()
    };
    fixture.runtime = fixture.decide().runtime;
    assert!(!fixture.runtime.held);
    let after = Fixture { hold: None, ..fixture };
    assert_eq!((after.state(), after.step()), (VmState::Stopped, Step::Wait(None)));
}

#[test]
fn detached_nic_is_reattached_if_its_bridge_exists() {
    let nic = |plug| Nic { mac: "52:00".to_owned(), bridge: Some("br0".to_owned()), plug };
    let mut fixture = running();
    fixture.nics = vec![nic(NicLink::Attached)];
    assert_eq!(fixture.step(), Step::Wait(None));
    assert_eq!(fixture.decide().runtime.nics[0].unplugged, None);
    fixture.nics = vec![nic(NicLink::Attached), nic(NicLink::Detached)];
    assert_eq!(fixture.step(), Step::Do(Effect::AttachNics));
    fixture.nics = vec![nic(NicLink::Attached), nic(NicLink::Unavailable("it is gone".to_owned()))];
    let decision = fixture.decide();
    assert_eq!(decision.then, Step::Wait(None), "there is nothing to plug it into");
    assert_eq!(decision.runtime.state, VmState::Running);
    assert_eq!(decision.runtime.reason.as_deref(), Some("NIC 1 is unplugged: it is gone"));
    // NICs that could not be observed keep their reported state.
    fixture.runtime = decision.runtime;
    fixture.nics = Vec::new();
    assert_eq!(fixture.decide().runtime.nics, fixture.runtime.nics);
}

#[test]
fn only_a_restore_of_memory_cuts_the_power_and_not_a_restart_after_its_refusal() {
    let mut fixture = running();
    fixture.vm.status.orders.restart = 1;
    fixture.vm.status.orders.restore = 1;
    fixture.vm.status.orders.restore_guest = Some(Box::new(fixture.vm.spec.hardware()));
    fixture.local_state.checked_restore = 1;
    assert_eq!(fixture.step(), destroy());

    fixture.runtime.done.restore = 1;
    assert_eq!(fixture.step(), Step::Do(Effect::PressPowerButton(Stop::PowerButton)));
}
