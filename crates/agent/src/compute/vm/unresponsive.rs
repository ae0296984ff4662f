//! Decisions about a guest whose hypervisor process does not answer. Pure.
//!
//! The process may only be waiting for its storage, so it is never killed just for not answering.
//! A forced stop, a deletion, a new placement or the rollback of an incoming migration kills it.

use std::time::Duration;

use novacron_driver::Handle;
use novacron_model::compute::vm::{ExitCause, MigrationStep, VmState};
use novacron_model::{Code, Error};

use super::decide::{destroy, end_run, enter, is_superseded, unchanged};
use super::migration::is_serving_memory;
use super::observe;
use super::running::{StopReason, effective_stop_options, fail, pressed_now, stop_wanted};
use super::view::{Decision, PowerButtonPress, Step, View};

const REASON: &str = "the hypervisor is not responding";
const HINT: &str = "check the storage of the VM's disks, or stop it with force";

/// The delay can be short, because each query waits for its own timeout.
const ASK_AGAIN: Step = Step::Wait(Some(Duration::from_millis(100)));

/// Decides for a hypervisor process that does not answer: kills it if nothing needs it any more or
/// a forced stop is due. Otherwise it is left alone, since it may only be waiting for its storage.
pub fn decide(view: &View<'_>, handle: &Handle) -> Decision {
    // The VM has been placed again since this process started. Only the source of a post-copy
    // migration is then still needed, for the pages that the target lacks.
    if is_superseded(view, handle) && !is_serving_memory(view) {
        return unchanged(view, destroy());
    }
    // Only the VM's own node reports on it or stops it. But the target of a failed migration is
    // killed, because the source waits until that process is gone.
    if !view.is_placed_here() {
        let then = if is_target_of_rollback(view) { destroy() } else { ASK_AGAIN };
        return unchanged(view, then);
    }

    // A status with this handle but no start time means that the guest's exit is already recorded.
    let is_reported = observe::handle(view.runtime).as_ref() == Some(handle);
    let run_is_over = is_reported && view.runtime.started.is_none();
    if run_is_over || view.vm.meta.deleting.is_some() {
        return unchanged(view, destroy());
    }

    let mut runtime = view.runtime.clone();

    // A failed start can leave a process that hangs on its storage. The leader must not take the VM
    // for one without a guest, and move it.
    if !is_reported && matches!(runtime.state, VmState::Failed | VmState::Stopped) {
        enter(&mut runtime, VmState::Starting, None, view.now);
    }
    runtime.reason = Some(format!("{REASON}; {HINT}"));
    let Some(why) = stop_wanted(view) else { return Decision { runtime, then: ASK_AGAIN } };

    // The process gets as long to recover as the guest would get to shut down.
    let options = effective_stop_options(view, why);
    let waited = time_since_stop_request(view);
    if waited < Duration::from_secs(options.timeout.0) {
        return Decision { runtime, then: ASK_AGAIN };
    }

    // A restore may kill the guest only after its snapshot has been checked, which is not done
    // here.
    if options.force && why != StopReason::Restore {
        end_run(&mut runtime, view, ExitCause::Requested, Some(REASON.to_owned()));
        return Decision { runtime, then: destroy() };
    }

    // The request fails, and the VM counts as running again because its process still exists.
    fail(&mut runtime, view, why, Error::new(Code::Timeout, REASON).hint(HINT));
    if runtime.state == VmState::Stopping {
        enter(&mut runtime, VmState::Running, Some(REASON.to_owned()), view.now);
    }
    Decision { runtime, then: ASK_AGAIN }
}

/// How long ago the actor first acted on the current stop request. [`stop_timer`] keeps that time.
fn time_since_stop_request(view: &View<'_>) -> Duration {
    view.uptime.saturating_sub(pressed_now(view).first)
}

/// The source of a failed migration waits until the target's process is gone.
fn is_target_of_rollback(view: &View<'_>) -> bool {
    view.vm.status.migration.as_ref().is_some_and(|migration| {
        migration.to.as_str() == view.node
            && matches!(migration.step, MigrationStep::Undo | MigrationStep::Release)
    })
}

/// A stop's timeout runs from the first press of the power button. For a process that cannot take
/// the press, it runs from when the request is seen.
pub fn stop_timer(view: &View<'_>) -> Option<PowerButtonPress> {
    if view.unresponsive.is_some() && stop_wanted(view).is_some() {
        Some(pressed_now(view))
    } else {
        view.local_state.power_button_press
    }
}
