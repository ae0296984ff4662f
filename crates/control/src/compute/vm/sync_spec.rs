//! Updates `spec.run` to match events in the guest: a guest that shut itself down stays stopped,
//! and a request that failed on the node is reverted.

use novacron_model::compute::vm::{ExitCause, RestartPolicy, Run, Runtime, VmState};
use novacron_model::task::Action;
use novacron_model::{Level, Object, Result, Time, Vm};
use novacron_store::{Snapshot, Txn};

use crate::events::{self, CONTROL, EventDraft, display_ref};

/// Sets the desired state, `spec.run`, to the guest's actual state in two cases: the guest has shut
/// itself down and its restart policy lets it stay stopped, or a stop, pause or resume has failed
/// and is given up. Returns `None` in all other cases, in which the node brings the guest to the
/// spec.
pub(super) fn plan(state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<Option<Txn>> {
    let Some(runtime) = &vm.status.runtime else { return Ok(None) };
    // A report that predates the latest request must not undo that request.
    if runtime.observed_generation < vm.meta.generation {
        return Ok(None);
    }

    let name = display_ref(&vm.reference());
    let (run, level, kind, text) = if shut_itself_down(vm, runtime) {
        let text = format!("{name} shut itself down and stays down");
        (Run::Stopped, Level::Info, "vm.shut_down", text)
    } else if let Some(run) = state_after_failed_request(vm, runtime) {
        let text = format!("{name} keeps its previous state: a request failed");
        (run, Level::Warning, "vm.request_failed", text)
    } else {
        return Ok(None);
    };

    let mut new = vm.clone();
    new.spec.run = run;
    let mut txn = Txn::new();
    let keep_index_rows = None;
    super::put_spec(&mut txn, state, vm, new, keep_index_rows)?;

    let object = Some(vm.reference());
    events::note(&mut txn, now, EventDraft { actor: CONTROL, level, kind, object, text })?;
    Ok(Some(txn))
}

fn shut_itself_down(vm: &Object<Vm>, runtime: &Runtime) -> bool {
    // Includes a guest that shut down before a requested pause took effect.
    vm.spec.run != Run::Stopped
        && vm.spec.restart != RestartPolicy::Always
        && runtime.state == VmState::Stopped
        && !runtime.held
        && runtime.exit.as_ref().is_some_and(|exit| exit.cause == ExitCause::Guest)
}

/// The guest's actual run state, if a failed request left it different from the spec.
fn state_after_failed_request(vm: &Object<Vm>, runtime: &Runtime) -> Option<Run> {
    let failure = runtime.failure.as_ref()?;
    // A stop with a sequence number is a node-wide shutdown, which the spec did not request.
    let is_power_action = matches!(failure.action, Action::Stop | Action::Pause | Action::Resume)
        && failure.order == 0;
    if !is_power_action || failure.generation != vm.meta.generation {
        return None;
    }

    let run = match runtime.state {
        VmState::Running => Run::Running,
        VmState::Paused => Run::Paused,
        VmState::Stopped => Run::Stopped,
        _ => return None,
    };
    (run != vm.spec.run).then_some(run)
}
