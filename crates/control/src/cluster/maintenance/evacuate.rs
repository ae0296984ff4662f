//! Drains a node: migrates its VMs a few at a time, lowest restart order first.

use novacron_model::cluster::node::Maintenance;
use novacron_model::compute::vm::{DrainRecord, Run, VmState};
use novacron_model::{Name, Node, Object, Result, Time, Vm};
use novacron_store::{Snapshot, object};

use super::requests;
use crate::cluster::validation;
use crate::compute::vm::node as node_of;
use crate::conflict::{Activity, Subject};
use crate::index;
use crate::plan::Plan;

/// Retry interval for VMs that cannot be moved, in case no change triggers a retry. Retries fall on
/// multiples of the interval, so that many reconciliations share one timer.
const RETRY_MS: i64 = 10_000;

/// The work that keeps a running VM on its node for a limited time.
const DELAYS_MIGRATION: &[Activity] = &[
    Activity::Backup,
    Activity::BackupRestore,
    Activity::VolumeMove,
    Activity::VolumeCopy,
    Activity::TemplateCopy,
];

/// Migrates the next VM off the node, or shuts it down if it cannot move and the drain allows that.
pub(super) fn plan(
    state: &Snapshot,
    node: &Object<Node>,
    desired: &Maintenance,
    now: Time,
) -> Result<Plan> {
    let vms = vms_to_drain(state, node.name());
    let in_progress = vms.iter().filter(|vm| vm.status.migration.is_some()).count();
    // No timer is needed at the limit: the end of a migration changes its VM, which runs this
    // planner again.
    if u64::try_from(in_progress).unwrap_or(u64::MAX) >= u64::from(desired.at_once) {
        return Ok(Plan::default());
    }

    let home_node = Name::new(node.name())?;
    for vm in vms.iter().filter(|vm| vm.status.migration.is_none()) {
        if let Some(failure) = requests::failed_move(state, vm)
            && failure.retry_time(now).is_some()
        {
            // The delay after its failed migration has not passed yet.
            continue;
        }

        // The record names the node that the VM returns to after the maintenance.
        let drain_record = original_node(state, vm, &home_node);
        let any_node = None;
        let admitted = requests::migrate_and_record(state, vm, any_node, drain_record.clone(), now);
        let refused = match admitted {
            Ok(txn) => return Ok(Plan::commit(txn)),
            Err(refused) => refused,
        };
        tracing::debug!(vm = vm.name(), %refused, "cannot leave its node");

        // A VM that can migrate later must not be stopped.
        if let Some(stop_order) = &desired.stop
            && is_up(vm)
            && !can_migrate_later(state, vm)?
        {
            return requests::stop(state, vm, stop_order, drain_record, now).map(Plan::commit);
        }
    }

    if vms.is_empty() {
        return Ok(Plan::default());
    }

    // No VM can take a step now. Retries fall on multiples of the interval, so that many
    // reconciliations share one timer.
    let next_retry = Time((now.0 / RETRY_MS + 1).saturating_mul(RETRY_MS));
    Ok(Plan::wake(next_retry))
}

fn can_migrate_later(state: &Snapshot, vm: &Object<Vm>) -> Result<bool> {
    let subject = Subject::vm(state, vm)?;
    Ok(subject.has_any(DELAYS_MIGRATION) && !subject.has_failed_copy())
}

/// The VMs of a node in the order in which they leave it.
pub(super) fn vms_to_drain(state: &Snapshot, node: &str) -> Vec<Object<Vm>> {
    let mut vms = object::indexed::<Vm>(state, index::NODE, node);
    vms.retain(|vm| vm.meta.deleting.is_none() && is_on_node(vm, node));
    vms.retain(|vm| !validation::is_failover_guest(state, vm));
    vms.sort_by_key(|vm| vm.spec.restart_order);
    vms
}

pub(super) fn is_on_node(vm: &Object<Vm>, node: &str) -> bool {
    node_of(vm).is_some_and(|name| name.as_str() == node)
}

/// A node that cannot be decoded counts, so that its VMs do not forget it.
fn may_be_in_maintenance(state: &Snapshot, node: &Name) -> bool {
    let Ok(node) = object::get::<Node>(state, None, node.as_str()) else { return true };
    node.is_some_and(|node| node.status.maintenance.is_some())
}

/// The VM's original node. A VM that was drained here from another node, which is still in
/// maintenance, keeps that node.
fn original_node(state: &Snapshot, vm: &Object<Vm>, current_node: &Name) -> DrainRecord {
    if let Some(away) = &vm.status.away
        && away.epoch >= requests::epoch(vm)
        && may_be_in_maintenance(state, &away.home)
    {
        return away.clone();
    }

    DrainRecord { home: current_node.clone(), epoch: 0, task: None, stopped: false }
}

/// Whether the VM should be up and is in a stable state: running, paused or failed.
fn is_up(vm: &Object<Vm>) -> bool {
    let state = vm.status.runtime.as_ref().map(|runtime| runtime.state);
    let is_stable = matches!(state, Some(VmState::Running | VmState::Paused | VmState::Failed));
    is_stable && vm.spec.run != Run::Stopped
}
