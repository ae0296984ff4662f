//! Decisions about a VM without a live process. Pure.

use std::time::Duration;

use novacron_model::compute::vm::{
    Exit, ExitCause, Ha, Hardware, RestartPolicy, Run, Runtime, SavedState, VmState,
};
use novacron_model::task::Action;
use novacron_model::{Code, Error, Reason};

use super::decide::{end_run, enter};
use super::policy::{self, Consequence};
use super::view::{Decision, Disks, Effect, Step, View};
use super::{running, start_order};

/// Records that the process is gone, and chooses a restore, a snapshot, a start or none of them.
pub fn decide(view: &View<'_>) -> Decision {
    let mut runtime = view.runtime.clone();
    // Recording an exit clears `started`, so this exit has not been recorded yet.
    if runtime.started.is_some() {
        let (cause, detail) = unexpected_exit(view);
        end_run(&mut runtime, view, cause, detail);
    }

    runtime.handle = None;
    runtime.pid = None;
    runtime.agent = None;
    runtime.nics.clear();
    runtime.tuning.clear();
    runtime.qemu_defects.clear();

    // A process holds its hardware until it is gone, which can be after its exit was recorded. The
    // hot-plug changes that it had begun or refused end with it.
    runtime.hardware = None;
    runtime.plugging = None;
    runtime.begun.clear();
    runtime.refused.clear();

    // `leased` promises that no process of the VM outlives the node's lease, which permits a
    // failover. There is no process now, and the next one waits for the lease if it needs one.
    runtime.leased = view.lease.needed;

    // Snapshots and restores wait for disks that are still being prepared. For a failed or archived
    // disk that wait would never end, so they go ahead and fail with the disk's reason.
    let are_disks_settled = view.unready.iter().all(|disk| disk.state.unusable_reason().is_some());
    let orders = &view.vm.status.orders;
    // `orders` counts the requests for each action, and `done` has the last one that was handled.
    if are_disks_settled && orders.restore > runtime.done.restore {
        return restore(view, runtime);
    }
    // Take pending snapshots before the guest writes again.
    if are_disks_settled && let Some(work) = view.snapshots.iter().find(|work| !work.delete) {
        return Decision { runtime, then: Step::Do(Effect::Snapshot(work.clone())) };
    }

    // There is no guest to reset, and the next start has the same effect.
    runtime.done.reset = orders.reset;
    let decision = stay_or_start(view, runtime);

    // Deletions of snapshots come last, so that one that keeps failing cannot prevent a start.
    match (&decision.then, view.snapshots.first()) {
        (Step::Wait(_), Some(work)) if are_disks_settled => {
            Decision { then: Step::Do(Effect::Snapshot(work.clone())), ..decision }
        }
        _ => decision,
    }
}

/// Memory is loaded under the conditions of a start. A VM that was stopped since gets only its disks.
fn restore(view: &View<'_>, runtime: Runtime) -> Decision {
    // The check refuses the restore, and names the disk.
    if !view.unready.is_empty() {
        return Decision { runtime, then: Step::Do(Effect::CheckRestore) };
    }

    let orders = &view.vm.status.orders;
    let snapshot = orders.restore_from.clone().unwrap_or_default();
    let saved = match orders.restore_guest.as_deref() {
        Some(saved) if view.vm.spec.run != Run::Stopped => saved,
        _ => return Decision { runtime, then: Step::Do(Effect::Restore { snapshot }) },
    };

    let mut decision = start(view, runtime);
    if matches!(decision.then, Step::Do(Effect::Start { .. })) {
        decision.runtime.hardware = Some(saved.clone());
        decision.runtime.done.reset = orders.reset;
        decision.then = Step::Do(Effect::RestoreMemory { snapshot });
    }
    decision
}

fn stay_or_start(view: &View<'_>, mut runtime: Runtime) -> Decision {
    if view.vm.spec.run == Run::Stopped {
        return stay_stopped(view, runtime);
    }
    if view.spec_changed() || view.vm.status.orders.restart > runtime.done.restart {
        runtime.restarts = 0;
        return start(view, runtime);
    }
    let has_failed_to_load = runtime.state == VmState::Failed && runtime.saved_state.is_some();
    if has_failed_to_load || is_left_by_failed_restore(&runtime) {
        return Decision { runtime, then: Step::Wait(None) };
    }
    apply_restart_policy(view, runtime)
}

/// Some disks may have been restored and others not, so the guest starts only on a new request.
pub fn restore_failed(view: &View<'_>, runtime: &mut Runtime, error: &Error) {
    runtime.observed_generation = view.vm.meta.generation;
    runtime.done.restart = view.vm.status.orders.restart;
    runtime.retry_at = None;
    runtime.held = false;
    enter(runtime, VmState::Failed, Some(error.message.clone()), view.now);
}

pub(crate) fn is_left_by_failed_restore(runtime: &Runtime) -> bool {
    let failed = runtime.failure.as_ref().map(|failure| (failure.action, failure.order));
    runtime.state == VmState::Failed
        && runtime.retry_at.is_none()
        && failed == Some((Action::Restore, runtime.done.restore))
}

/// The exit cause of a process that this agent did not stop.
fn unexpected_exit(view: &View<'_>) -> (ExitCause, Option<String>) {
    if start_order::ran_before_this_boot(view.runtime, view.boot_id) {
        return (ExitCause::HostBoot, None);
    }
    if view.runtime.state == VmState::Stopping && running::stop_wanted(view).is_some() {
        return (ExitCause::Requested, None);
    }
    if view.lease_expired {
        return (ExitCause::Lease, view.exit_message.map(str::to_owned));
    }
    let exit_message = view.exit_message.unwrap_or("its process exited without a message");
    (ExitCause::Crash, Some(exit_message.to_owned()))
}

/// Reports a VM that is meant to be stopped. A new one counts as created once its disks are ready.
fn stay_stopped(view: &View<'_>, mut runtime: Runtime) -> Decision {
    let never_reconciled = runtime.observed_generation == 0;
    let now = view.now;

    // An archived disk is recalled only for a start.
    let mut states = view.unready.iter().map(|unready| &unready.state);
    match states.find(|state| !matches!(state, Disks::Archived(_))).unwrap_or(&Disks::Ready) {
        Disks::Waiting(reason) if never_reconciled => {
            enter(&mut runtime, VmState::Creating, Some(reason.clone()), now);
            return Decision { runtime, then: Step::Wait(None) };
        }
        Disks::Failed(reason) if never_reconciled || runtime.state == VmState::Failed => {
            enter(&mut runtime, VmState::Failed, Some(reason.clone()), now);
        }
        _ => enter(&mut runtime, VmState::Stopped, None, now),
    }

    runtime.done.restart = view.vm.status.orders.restart;
    runtime.retry_at = None;
    runtime.held = false;
    runtime.restarts = 0;
    runtime.observed_generation = view.vm.meta.generation;
    Decision { runtime, then: Step::Wait(None) }
}

/// With no pending start request, the restart policy decides what follows the last exit.
fn apply_restart_policy(view: &View<'_>, mut runtime: Runtime) -> Decision {
    let policy = view.vm.spec.restart;

    // `end_run` leaves the VM in `Stopping`, so the policy is applied once to each exit.
    if runtime.state == VmState::Stopping
        && let Some(exit) = runtime.exit.clone()
    {
        match policy::after_exit(policy, exit.cause, runtime.restarts) {
            Consequence::Start => return start(view, runtime),
            Consequence::Stopped => enter(&mut runtime, VmState::Stopped, None, view.now),
            Consequence::Failed => {
                enter(&mut runtime, VmState::Failed, Some(exit_reason(&exit)), view.now);
            }
            Consequence::Retry(delay) => {
                runtime.retry_at = Some(view.now.plus(delay));
                enter(&mut runtime, VmState::Failed, Some(exit_reason(&exit)), view.now);
            }
        }
    }

    if let Some(due) = runtime.retry_at {
        let left_ms = policy::wait(due, view.now);
        if left_ms > 0 {
            let then = Step::Wait(Some(Duration::from_millis(left_ms)));
            return Decision { runtime, then };
        }
        runtime.restarts = runtime.restarts.saturating_add(1);
        return start(view, runtime);
    }

    // Unless its last exit keeps the VM down, this continues a start that had to wait, for example
    // for its disks or its turn.
    if stays_down(view, &runtime) {
        return Decision { runtime, then: Step::Wait(None) };
    }
    start(view, runtime)
}

fn stays_down(view: &View<'_>, runtime: &Runtime) -> bool {
    if runtime.held {
        return false;
    }

    let Some(exit) = &runtime.exit else { return false };
    let current = exit.generation == view.vm.meta.generation;
    match (runtime.state, exit.cause, view.vm.spec.restart) {
        (VmState::Stopped, ExitCause::Guest, policy) => policy != RestartPolicy::Always,
        (VmState::Failed, ExitCause::Crash, RestartPolicy::Never) => current,
        _ => false,
    }
}

fn exit_reason(exit: &Exit) -> String {
    match (exit.cause, &exit.detail) {
        (ExitCause::Guest, _) => "the guest shut itself down".to_owned(),
        (_, Some(detail)) => format!("the guest crashed: {detail}"),
        (_, None) => "the guest crashed".to_owned(),
    }
}

/// Starts the guest, or reports what it waits for: its node, its turn, disks, capacity or a lease.
fn start(view: &View<'_>, mut runtime: Runtime) -> Decision {
    let now = view.now;
    // Clear the retry even if the start has to wait. While an expired `retry_at` is set, every
    // decision counts another restart.
    runtime.retry_at = None;

    // A hold is a numbered request to keep all guests of the node stopped. `held` records that only
    // a hold, another site or the start order delays this start, so that the restart policy does not
    // keep the VM down afterwards.
    runtime.held = view.hold.is_some() || view.site_blocker.is_some() || view.predecessor.is_some();

    if let Some(node_shutdown) = view.hold {
        // The guest is down as its node has requested, even if its shutdown had failed before.
        runtime.done.hold = node_shutdown.number;
        runtime.failure = None;
        let reason = format!("node \"{}\" has shut its guests down", view.node);
        enter(&mut runtime, VmState::Stopped, Some(reason), now);
        return Decision { runtime, then: Step::Wait(None) };
    }
    if let Some(reason) = view.site_blocker {
        enter(&mut runtime, VmState::Stopped, Some(reason.to_owned()), now);
        return Decision { runtime, then: Step::Wait(None) };
    }
    if let Some(other) = view.predecessor {
        let reason = format!("waiting for VM \"{other}\", which starts first");
        enter(&mut runtime, VmState::Stopped, Some(reason), now);
        return Decision { runtime, then: Step::Wait(None) };
    }

    // A stopped VM has released its CPUs and memory, and must get them back before it starts.
    let is_released = view.vm.status.placement.as_ref().is_some_and(|placed| placed.released);
    // A VM that can fail over runs only under the node's lease, so that it never runs twice.
    let lacks_lease = view.lease.needed && view.lease.held.is_none();
    match view.disks() {
        Disks::Waiting(reason) | Disks::Archived(reason) => {
            enter(&mut runtime, VmState::Creating, Some(reason.clone()), now);
            Decision { runtime, then: Step::Wait(None) }
        }
        // Waiting does not repair a failed disk, so the request to start counts as handled.
        Disks::Failed(reason) => {
            enter(&mut runtime, VmState::Failed, Some(reason.clone()), now);
            runtime.observed_generation = view.vm.meta.generation;
            runtime.done.restart = view.vm.status.orders.restart;
            Decision { runtime, then: Step::Wait(None) }
        }
        Disks::Ready if is_released => {
            let reason = format!("waiting for free CPUs and memory on node \"{}\"", view.node);
            enter(&mut runtime, VmState::Stopped, Some(reason), now);
            Decision { runtime, then: Step::Wait(None) }
        }
        Disks::Ready if lacks_lease => {
            let reason = "waiting for a lease from the cluster's leader".to_owned();
            enter(&mut runtime, VmState::Starting, Some(reason), now);
            Decision { runtime, then: Step::Wait(None) }
        }
        Disks::Ready => announce_start(view, runtime),
    }
}

/// Reports the epoch and the hardware of the new guest, which the effect then starts.
fn announce_start(view: &View<'_>, mut runtime: Runtime) -> Decision {
    enter(&mut runtime, VmState::Starting, None, view.now);
    runtime.epoch = view.vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
    runtime.failure = None;
    runtime.awaits_lock = false;
    runtime.done.restart = view.vm.status.orders.restart;

    if let Some(saved) = view.vm.status.loadable_state(view.runtime) {
        let SavedState { cpu, platform, layout, .. } = saved.clone();
        runtime.hardware = Some(Hardware { cpu, platform, layout, ..view.vm.spec.hardware() });
        return Decision { runtime, then: Step::Do(Effect::LoadState) };
    }

    let cpu = view.cpu.cloned();
    let platform = view.platform.cloned();
    let layout = super::hotplug_plan::boot_layout(view.vm, view.numa_nodes);
    runtime.hardware = Some(Hardware { cpu, platform, layout, ..view.vm.spec.hardware() });

    let paused = view.vm.spec.run == Run::Paused;
    Decision { runtime, then: Step::Do(Effect::Start { paused }) }
}

/// Whether the start may have failed because the VM's previous node still holds its disks. A file
/// server releases a dead node's locks only when that node's lease with it expires, and until then
/// it may also delay the call that opens a disk.
fn awaits_lock(view: &View<'_>, error: &Error) -> bool {
    let has_moved = view.vm.status.placement.as_ref().is_some_and(|placement| placement.epoch > 1);
    let is_locked = error.reason == Some(Reason::DiskLocked);
    let fails_over = view.vm.spec.ha == Ha::Restart;
    let may_be_locked = is_locked || error.code == Code::Timeout;
    (has_moved && is_locked) || (fails_over && may_be_locked)
}

/// The runtime status after a failed start.
pub fn start_failed(view: &View<'_>, error: &Error) -> Runtime {
    let mut runtime = view.runtime.clone();
    let generation = view.vm.meta.generation;
    let detail = Some(error.message.clone());
    let refused = Some(error.clone());
    runtime.exit =
        Some(Exit { cause: ExitCause::Crash, time: view.now, generation, detail, refused });
    runtime.observed_generation = generation;

    // Locked disks are tried again under any restart policy, or a failover would end here.
    runtime.awaits_lock = awaits_lock(view, error);
    runtime.retry_at =
        match policy::after_exit(view.vm.spec.restart, ExitCause::Crash, runtime.restarts) {
            _ if runtime.awaits_lock => Some(view.now.plus(policy::lock_retry(runtime.restarts))),
            Consequence::Retry(delay) => Some(view.now.plus(delay)),
            _ => None,
        };
    enter(&mut runtime, VmState::Failed, Some(error.message.clone()), view.now);
    runtime
}
