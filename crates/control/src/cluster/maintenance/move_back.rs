//! Moves VMs back to a node after maintenance. A VM that cannot return, or that a user has moved
//! since, stays where it is.

use novacron_model::cluster::node::{Maintenance, NodeState};
use novacron_model::compute::vm::{DrainRecord, Run, VmState};
use novacron_model::{Error, Level, Node, Object, Result, Time, Vm};
use novacron_store::{Snapshot, Txn, object};

use super::evacuate::is_on_node;
use super::requests::{self, ACTOR};
use crate::events::{self, EventDraft, display_ref};
use crate::index;
use crate::plan::Plan;

/// Takes the next step in moving the drained VMs back to their node, and ends the maintenance when
/// none is left. Nothing happens until the node is ready.
pub(super) fn plan(
    state: &Snapshot,
    node_key: &str,
    node: &Object<Node>,
    desired: &Maintenance,
    now: Time,
) -> Result<Plan> {
    if node.status.state != NodeState::Ready {
        return Ok(Plan::default());
    }

    let mut vms = drained_vms(state, node.name());
    if vms.is_empty() {
        let mut txn = Txn::new();
        super::end_maintenance(&mut txn, state, node_key);
        return Ok(Plan::commit(txn));
    }

    let in_progress = vms.iter().filter(|vm| vm.status.migration.is_some()).count();
    let at_limit = u64::try_from(in_progress).unwrap_or(u64::MAX) >= u64::from(desired.at_once);
    vms.retain(|vm| vm.status.migration.is_none() && vm.meta.deleting.is_none());

    // The first VM that can take a step gets it. If none can, wake up for the earliest retry.
    let mut wake: Option<Time> = None;
    for vm in &vms {
        // `away` is the drain's record of the VM, and `away.home` is this node.
        let Some(away) = &vm.status.away else { continue };
        let step = if desired.skip_migrations {
            NextStep::Stay(None)
        } else {
            next_step(state, vm, away, now)
        };
        let txn = match step {
            NextStep::Wait => continue,
            NextStep::RetryAt(until) => {
                wake = Some(wake.map_or(until, |wake| wake.min(until)));
                continue;
            }
            NextStep::Stay(reason) => keep_on_node(state, vm, away, reason, now)?,
            NextStep::Return if at_limit => continue,
            NextStep::Return => {
                // Only a migration that started and then failed is retried. If admission refuses
                // it, the VM stays where it is, with a warning, and the maintenance can end.
                match requests::migrate_and_record(state, vm, Some(&away.home), away.clone(), now) {
                    Ok(txn) => txn,
                    Err(reason) => keep_on_node(state, vm, away, Some(reason), now)?,
                }
            }
        };
        return Ok(Plan::commit(txn));
    }
    Ok(Plan { txn: None, wake })
}

/// The VMs that a drain moved off this node or shut down, in the order in which they return.
pub(super) fn drained_vms(state: &Snapshot, node: &str) -> Vec<Object<Vm>> {
    let mut vms = object::indexed::<Vm>(state, index::AWAY, node);
    vms.sort_by_key(|vm| vm.spec.restart_order);
    vms
}

enum NextStep {
    /// Wait for the VM to change.
    Wait,
    RetryAt(Time),
    Return,
    /// The VM stays on its current node; the error, if any, says why it could not return.
    Stay(Option<Error>),
}

fn next_step(snapshot: &Snapshot, vm: &Object<Vm>, away: &DrainRecord, now: Time) -> NextStep {
    let was_moved_again = requests::epoch(vm) > away.epoch;
    if is_on_node(vm, away.home.as_str()) || was_moved_again {
        return NextStep::Stay(None);
    }

    if let Some(failure) = requests::failed_move(snapshot, vm) {
        if failure.cancelled {
            return NextStep::Stay(Some(failure.error));
        }
        if let Some(retry_at) = failure.retry_time(now) {
            return NextStep::RetryAt(retry_at);
        }
    }

    // The original node may still be cleaning up after this VM.
    let is_cleaned_up = vm.status.left.iter().all(|left| left.node != away.home);
    let state = vm.status.runtime.as_ref().map(|runtime| runtime.state);
    let is_stable = matches!(
        state,
        Some(VmState::Running | VmState::Paused | VmState::Stopped | VmState::Failed)
    );
    if is_cleaned_up && is_stable { NextStep::Return } else { NextStep::Wait }
}

/// Deletes a VM's drain record, `away`, so that the VM stays on its current node, and starts the VM
/// if the drain shut it down. `reason` says why the VM could not move back, and becomes a warning;
/// it is `None` if the VM is back or a user has moved it elsewhere.
fn keep_on_node(
    state: &Snapshot,
    vm: &Object<Vm>,
    away: &DrainRecord,
    mut reason: Option<Error>,
    now: Time,
) -> Result<Txn> {
    // A refused start is only reported, so that one VM cannot keep the maintenance from ending.
    let mut txn = Txn::new();
    if away.stopped && vm.spec.run == Run::Stopped {
        match requests::start(state, vm, now) {
            Ok(start) => txn = start,
            Err(error) => reason = Some(error),
        }
    }
    requests::clear_away(&mut txn, state, vm)?;

    if let Some(reason) = reason {
        let vm_ref = vm.reference();
        let text =
            format!("{} was not moved back to \"{}\": {reason}", display_ref(&vm_ref), away.home);
        let event = EventDraft {
            actor: ACTOR,
            level: Level::Warning,
            kind: "vm.stays",
            object: Some(vm_ref),
            text,
        };
        events::note(&mut txn, now, event)?;
    }
    Ok(txn)
}
