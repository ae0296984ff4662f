//! Decisions about a guest that runs or is paused. Pure.

use std::time::Duration;

use novacron_driver::NicLink;
use novacron_driver::{Phase, Stop};
use novacron_model::compute::vm::VmState;
use novacron_model::compute::vm::{ExitCause, Failure, NicState, Run, Runtime, StopOptions};
use novacron_model::task::Action;
use novacron_model::{Code, Error, Seconds};

use super::decide::{end_run, enter};
use super::view::{Decision, Effect, Guest, Nic, PowerButtonPress, Step, View};
use super::{hotplug_plan, io_recovery, lease};
use crate::storage::pool::IoRecovery;

/// A booting guest ignores the power button, so it is pressed again at this interval.
const PRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Retry interval for a NIC that could not be attached to its bridge.
const NIC_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// A shutdown this soon after a button press is attributed to the press, even if the user has since
/// withdrawn the request.
const PRESS_ATTRIBUTION_WINDOW: Duration = Duration::from_mins(5);

/// Why a guest must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    Spec,
    Restart,
    Restore,
    /// The node has a hold: all its guests must shut down.
    Hold,
}

/// Chooses the most urgent step for a live guest: a stop, its registration with the fencing
/// watchdog, a reset, a pause or resume, and last the changes of devices and snapshots.
pub fn decide(view: &View<'_>, guest: &Guest, mut runtime: Runtime) -> Decision {
    if let Some(why) = stop_wanted(view) {
        // A snapshot restore is checked before the shutdown begins, so that the guest is not
        // stopped for a restore that is then refused.
        let is_checked = view.local_state.checked_restore == view.vm.status.orders.restore;
        if why == StopReason::Restore && !is_checked && runtime.state != VmState::Stopping {
            return Decision { runtime, then: Step::Do(Effect::CheckRestore) };
        }
        return stop(view, guest, runtime, why);
    }

    // This also updates `runtime.leased`, which tells the cluster that the guest stops when the
    // node's lease expires, so that a failover is safe.
    if let Some(effect) = lease::sync_watchdog_registration(view.lease, &mut runtime) {
        return Decision { runtime, then: Step::Do(effect) };
    }

    let orders = &view.vm.status.orders;
    if orders.reset > view.runtime.done.reset {
        return Decision { runtime, then: Step::Do(Effect::Reset) };
    }

    // `before_restore` is set while the spec has the hardware of the snapshot. After a refused
    // restore, nothing may be hot-plugged until the planner has reverted the spec.
    if orders.before_restore.is_some() && runtime.has_failed_restore() {
        return Decision { runtime, then: Step::Wait(None) };
    }

    // A guest that can fail over may run only under the node's lease, but may have migrated here
    // while the node had none. A new lease wakes this actor.
    let lacks_lease = view.lease.needed && view.lease.held.is_none();
    match pause_or_resume(view, guest) {
        Some(Effect::Resume) if lacks_lease => return Decision { runtime, then: Step::Wait(None) },
        Some(effect) => return Decision { runtime, then: Step::Do(effect) },
        None => {}
    }

    record_stable_state(&mut runtime, view, guest);
    update_devices_and_snapshots(view, runtime)
}

/// The effect that gives the guest the run state of its spec, which is tried once per generation.
/// After an I/O error, the guest resumes only on a new request or once its pool has recovered.
fn pause_or_resume(view: &View<'_>, guest: &Guest) -> Option<Effect> {
    let untried = view.local_state.pause_or_resume_generation != Some(view.vm.meta.generation);
    match (view.vm.spec.run, guest.observed.phase) {
        (Run::Paused, Phase::Running) if untried => Some(Effect::Pause),
        (Run::Running, Phase::Paused) if untried => Some(Effect::Resume),
        (Run::Running, Phase::PausedOnIoError) if untried && view.spec_changed() => {
            Some(Effect::Resume)
        }
        (Run::Running, Phase::PausedOnIoError) if io_recovery::is_due(view) => Some(Effect::Resume),
        _ => None,
    }
}

/// Chooses the next change of NICs, devices or snapshots, or else waits for the earliest retry.
fn update_devices_and_snapshots(view: &View<'_>, mut runtime: Runtime) -> Decision {
    let nic_delay = nic_retry_delay(view);
    if nic_delay == Some(Duration::ZERO) {
        return Decision { runtime, then: Step::Do(Effect::AttachNics) };
    }

    if let Some(change) = hotplug_plan::next_change(view, &mut runtime) {
        return Decision { runtime, then: Step::Do(Effect::Hotplug(change)) };
    }

    // Snapshots come last: a failing deletion, on a full disk for example, is retried forever.
    let to_take = view.snapshots.iter().find(|work| !work.delete);
    if let Some(work) = to_take.or(view.snapshots.first()) {
        return Decision { runtime, then: Step::Do(Effect::Snapshot(work.clone())) };
    }

    let io_poll = (view.io_recovery != IoRecovery::Manual).then_some(io_recovery::POLL_INTERVAL);
    let delays = [nic_delay, hotplug_plan::wait(view, &runtime), io_poll];
    Decision { runtime, then: Step::Wait(delays.into_iter().flatten().min()) }
}

/// The time until detached NICs are plugged in again; `None` if there are none.
fn nic_retry_delay(view: &View<'_>) -> Option<Duration> {
    if !view.nics.iter().any(|nic| nic.plug == NicLink::Detached) {
        return None;
    }

    let Some(failure) = &view.local_state.nic_attach_failure else { return Some(Duration::ZERO) };
    Some(NIC_RETRY_INTERVAL.saturating_sub(view.uptime.saturating_sub(failure.since)))
}

/// Why the guest must stop, if it must.
pub fn stop_wanted(view: &View<'_>) -> Option<StopReason> {
    let orders = &view.vm.status.orders;
    let done = &view.runtime.done;
    let is_held = view.hold.is_some_and(|hold| hold.number > done.hold);
    match view.vm.spec.run {
        Run::Stopped if view.spec_changed() => Some(StopReason::Spec),
        _ if orders.restore > done.restore => Some(StopReason::Restore),
        _ if is_held && view.predecessor.is_none() => Some(StopReason::Hold),
        Run::Running | Run::Paused if orders.restart > done.restart => Some(StopReason::Restart),
        _ => None,
    }
}

/// Whether the power button was pressed recently and the stop has not timed out. A guest that
/// complies after the timeout counts as having shut itself down.
pub fn pressed_recently(view: &View<'_>) -> bool {
    let Some(pressed) = view.local_state.power_button_press else { return false };
    let failure = view.runtime.failure.as_ref();
    let given_up =
        failure.is_some_and(|failure| failure.generation >= pressed.stop_request.generation);
    !given_up && view.uptime.saturating_sub(pressed.last) < PRESS_ATTRIBUTION_WINDOW
}

/// Records the stable state of a guest that matches its spec as far as possible.
fn record_stable_state(runtime: &mut Runtime, view: &View<'_>, guest: &Guest) {
    let generation = view.vm.meta.generation;
    let state = match guest.observed.phase {
        Phase::Running => VmState::Running,
        _ => VmState::Paused,
    };

    let failure = runtime.failure.as_ref().filter(|failure| failure.generation == generation);
    let failure = failure.map(|failure| failure.error.message.clone());
    record_nics(runtime, view);
    let unplugged = unplugged_reason(&runtime.nics);
    let io_pause = (view.io_recovery != IoRecovery::Manual).then(io_recovery::pause_reason);
    let reason = io_pause.or(guest.observed.reason.clone()).or(failure).or(unplugged);
    enter(runtime, state, reason, view.now);

    // A guest that an older version started has the hardware of its spec.
    runtime.hardware.get_or_insert_with(|| view.vm.spec.hardware());
    if generation > runtime.observed_generation {
        runtime.restarts = 0;
        runtime.observed_generation = generation;
    }
}

/// Records the NIC states. If they could not be observed, the previous states remain.
fn record_nics(runtime: &mut Runtime, view: &View<'_>) {
    if view.nics.is_empty() {
        return;
    }

    let last_error =
        view.local_state.nic_attach_failure.as_ref().map(|failure| failure.reason.as_str());
    let state = |nic: &Nic| NicState {
        mac: nic.mac.clone(),
        bridge: nic.bridge.clone(),
        unplugged: match &nic.plug {
            NicLink::Attached => None,
            NicLink::Detached => {
                Some(last_error.unwrap_or("it was detached from its bridge").to_owned())
            }
            NicLink::Unavailable(reason) => Some(reason.clone()),
        },
    };
    runtime.nics = view.nics.iter().map(state).collect();
}

/// A sentence that lists the unplugged NICs and the reasons.
fn unplugged_reason(nics: &[NicState]) -> Option<String> {
    let mut reasons = Vec::new();
    for (index, nic) in nics.iter().enumerate() {
        if let Some(reason) = &nic.unplugged {
            reasons.push(format!("NIC {index} is unplugged: {reason}"));
        }
    }
    if reasons.is_empty() { None } else { Some(reasons.join("; ")) }
}

/// The next step of a shutdown: resume, press the power button, wait, and on timeout power off or
/// give up.
fn stop(view: &View<'_>, guest: &Guest, mut runtime: Runtime, why: StopReason) -> Decision {
    let stop_options = effective_stop_options(view, why);
    let timeout = Duration::from_secs(stop_options.timeout.0);
    enter(&mut runtime, VmState::Stopping, None, view.now);

    // The timeout runs from the first press for this request. Earlier requests do not count.
    let stop_request = view.stop_request();
    let pressed =
        view.local_state.power_button_press.filter(|pressed| pressed.stop_request == stop_request);
    let time_left = match pressed {
        Some(pressed) => (pressed.first + timeout).saturating_sub(view.uptime),
        None => timeout,
    };

    if time_left.is_zero() && stop_options.force {
        let detail = "the power was cut".to_owned();
        end_run(&mut runtime, view, ExitCause::Requested, Some(detail));
        return Decision { runtime, then: Step::Do(Effect::Destroy) };
    }
    // A stop without force presses the button at least once, even with a timeout of zero.
    if time_left.is_zero() && pressed.is_some() {
        give_up(&mut runtime, view, guest, why, stop_options);
        return Decision { runtime, then: Step::Wait(None) };
    }

    // A paused guest cannot react to the power button. The resume is tried once for each request,
    // so that one that keeps failing cannot keep the timeout from starting.
    let needs_resume =
        guest.observed.phase != Phase::Running && view.local_state.woken != Some(stop_request);
    let then = match pressed {
        _ if needs_resume => Step::Do(Effect::Resume),
        None => Step::Do(Effect::PressPowerButton(Stop::PowerButton)),
        Some(pressed) => {
            let next_press = (pressed.last + PRESS_INTERVAL).saturating_sub(view.uptime);
            if next_press.is_zero() {
                press_again(&runtime)
            } else {
                Step::Wait(Some(next_press.min(time_left)))
            }
        }
    };
    Decision { runtime, then }
}

/// How to stop the guest. A host shutdown overrides a longer timeout of the user's.
pub fn effective_stop_options(view: &View<'_>, why: StopReason) -> StopOptions {
    // Saved memory replaces the guest, so it needs no shutdown.
    let orders = &view.vm.status.orders;
    if why == StopReason::Restore && orders.restore_guest.is_some() {
        return StopOptions { timeout: Seconds(0), force: true };
    }

    let own = orders.stop;
    match view.hold.map(|hold| hold.stop_options(&view.vm.spec)) {
        None => own,
        Some(stop) if why == StopReason::Hold => stop,
        Some(stop) => {
            StopOptions { timeout: own.timeout.min(stop.timeout), force: own.force || stop.force }
        }
    }
}

fn press_again(runtime: &Runtime) -> Step {
    let how = if runtime.agent.is_some() { Stop::Agent } else { Stop::PowerButton };
    Step::Do(Effect::PressPowerButton(how))
}

/// The guest did not stop and force is not allowed: it keeps running, and the failure is reported.
fn give_up(
    runtime: &mut Runtime,
    view: &View<'_>,
    guest: &Guest,
    why: StopReason,
    stop_options: StopOptions,
) {
    let seconds = stop_options.timeout.0;
    let text = format!("the guest did not stop within {seconds} s");
    let error = Error::new(Code::Timeout, text).hint("stop it with force, or check its console");
    fail(runtime, view, why, error);

    let state = match guest.observed.phase {
        Phase::Running => VmState::Running,
        _ => VmState::Paused,
    };
    let reason = runtime.failure.as_ref().map(|failure| failure.error.message.clone());
    enter(runtime, state, reason, view.now);
}

/// Records that the request failed and will not be retried.
pub fn fail(runtime: &mut Runtime, view: &View<'_>, why: StopReason, error: Error) {
    let orders = &view.vm.status.orders;
    let (action, order) = match why {
        StopReason::Spec => (Action::Stop, 0),
        StopReason::Hold => (Action::Stop, view.stop_request().hold),
        StopReason::Restart => (Action::Restart, orders.restart),
        StopReason::Restore => (Action::Restore, orders.restore),
    };

    match why {
        StopReason::Spec => runtime.observed_generation = view.vm.meta.generation,
        StopReason::Restart => runtime.done.restart = orders.restart,
        StopReason::Restore => runtime.done.restore = orders.restore,
        StopReason::Hold => runtime.done.hold = view.stop_request().hold,
    }

    let generation = view.vm.meta.generation;
    runtime.failure = Some(Failure { action, generation, order, error });
}

/// The record of a power button press made now.
pub fn pressed_now(view: &View<'_>) -> PowerButtonPress {
    let stop_request = view.stop_request();
    let first =
        view.local_state.power_button_press.filter(|pressed| pressed.stop_request == stop_request);
    let first = first.map_or(view.uptime, |pressed| pressed.first);
    PowerButtonPress { stop_request, first, last: view.uptime }
}
