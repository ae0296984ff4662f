//! Handles a VM whose node has been removed from the cluster by force.
//!
//! Nobody knows whether its guest still runs there, and the node can no longer be fenced. Stopping
//! the VM is therefore the operator's statement that it does not. A VM without a guest moves to
//! another node, so that it can be started, cloned and exported.

use novacron_model::compute::vm::{Run, Runtime, VmState};
use novacron_model::{Name, Object, Result, Time, Vm};
use novacron_store::{Snapshot, Txn, object};

use super::{firmware_can_move, is_live, put_placement_reason};
use crate::admission::{ProjectRef, require_unchanged};
use crate::compute::scheduler::{self, NodeCache};
use crate::plan::Plan;

const RUNTIME: &str = "runtime";

/// Plans for a VM whose node was removed from the cluster by force. Records a requested stop, or
/// places the VM on another node, or records why it cannot be placed.
pub(super) fn plan(
    state: &Snapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    node: &Name,
    now: Time,
    cache: &mut NodeCache,
) -> Result<Plan> {
    let project = ProjectRef::of(state, vm)?;
    // The node can no longer report or be fenced. Stopping the VM is therefore the operator's
    // statement that no guest runs there, and lets the VM move.
    if vm.spec.run == Run::Stopped {
        let txn = record_stop(state, vm_key, &project, vm, now)?;
        if !txn.is_empty() {
            return Ok(Plan::commit(txn));
        }
    }

    let why_not_moved = if is_live(vm) {
        // The guest may still run, and a second one would write to the same disks.
        "if its machine is off, stop the VM and start it again".to_owned()
    } else if vm.spec.tpm && !firmware_can_move(state, vm)? {
        "its TPM state was stored on that node".to_owned()
    } else {
        match scheduler::assign(state, vm_key, &project, vm, now, cache)? {
            Ok(txn) => return Ok(Plan::commit(txn)),
            Err(reason) => reason,
        }
    };

    let reason = format!("node \"{node}\" was removed; {why_not_moved}");
    let mut txn = Txn::new();
    put_placement_reason(&mut txn, state, vm_key, vm, Some(reason))?;
    Ok(Plan { wake: Some(scheduler::next_retry(now)), ..Plan::commit(txn) })
}

/// Records that the VM is stopped, which the agent of its removed node can no longer report.
fn record_stop(
    state: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    vm: &Object<Vm>,
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn::new();

    // If the node has never reported on the VM, there is no state to correct.
    let Some(last) = vm.status.runtime.clone() else { return Ok(txn) };
    if last.state == VmState::Stopped && last.observed_generation == vm.meta.generation {
        return Ok(txn);
    }

    // Two fields outlive the guest. `epoch` shows that the VM has been started, and so may have
    // firmware state. `done` keeps completed restarts, resets and restores from being repeated.
    let stopped = Runtime {
        state: VmState::Stopped,
        since: now,
        observed_generation: vm.meta.generation,
        epoch: last.epoch,
        done: last.done,
        ..Runtime::default()
    };
    require_unchanged(&mut txn, Some(project.uid), vm);
    object::put_section(&mut txn, state, vm_key, RUNTIME, &stopped, Vec::new())?;
    Ok(txn)
}
