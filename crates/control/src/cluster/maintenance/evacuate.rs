//! Drains a node: migrates its VMs a few at a time, lowest restart order first.

use novacron_model::cluster::node::Maintenance;
use novacron_model::compute::vm::{Away, Run, VmState};
use novacron_model::{Name, Node, Object, Result, Time, Vm};
use novacron_store::{Snapshot, object};

use super::requests;
use crate::compute::vm::node as node_of;
use crate::index;
use crate::plan::Plan;

/// Retry interval for VMs that cannot be moved, in case no change triggers a retry. Retries fall on
/// multiples of the interval, so that many reconciliations share one timer.
const RETRY_MS: i64 = 10_000;

pub(super) fn plan(
    at: &Snapshot,
    node: &Object<Node>,
    wanted: &Maintenance,
    now: Time,
) -> Result<Plan> {
    let vms = placed(at, node.name());
    let under_way = vms.iter().filter(|vm| vm.status.migration.is_some()).count();
    if u64::try_from(under_way).unwrap_or(u64::MAX) >= u64::from(wanted.at_once) {
        return Ok(Plan::default());
    }
    let home = Name::new(node.name())?;
    for vm in vms.iter().filter(|vm| vm.status.migration.is_none()) {
        if requests::failed_move(at, vm).is_some_and(|setback| setback.pause(now).is_some()) {
            continue;
        }
        let away = belongs(at, vm, &home);
        let refused = match requests::send(at, vm, None, away.clone(), now) {
            Ok(txn) => return Ok(Plan::commit(txn)),
            Err(refused) => refused,
        };
        tracing::debug!(vm = vm.name(), %refused, "cannot leave its node");
        if let Some(how) = wanted.stop.as_ref().filter(|_| is_up(vm)) {
            return requests::stop(at, vm, how, away, now).map(Plan::commit);
        }
    }
    if vms.is_empty() {
        return Ok(Plan::default());
    }
    Ok(Plan::wake(Time((now.0 / RETRY_MS + 1).saturating_mul(RETRY_MS))))
}

/// The VMs of a node in the order in which they leave it.
pub(super) fn placed(at: &Snapshot, node: &str) -> Vec<Object<Vm>> {
    let mut vms = object::indexed::<Vm>(at, index::NODE, node);
    vms.retain(|vm| vm.meta.deleting.is_none() && is_on(vm, node));
    vms.sort_by_key(|vm| vm.spec.restart_order);
    vms
}

pub(super) fn is_on(vm: &Object<Vm>, node: &str) -> bool {
    node_of(vm).is_some_and(|name| name.as_str() == node)
}

/// The VM's original node. A VM that was drained here from another node, which is still in
/// maintenance, keeps that node.
fn belongs(at: &Snapshot, vm: &Object<Vm>, here: &Name) -> Away {
    let before = vm.status.away.clone().filter(|away| {
        let home = object::get::<Node>(at, None, away.home.as_str()).ok().flatten();
        let kept = home.is_some_and(|home| home.status.maintenance.is_some());
        kept && away.epoch >= requests::epoch(vm)
    });
    before.unwrap_or_else(|| Away { home: here.clone(), epoch: 0, task: None, stopped: false })
}

/// Whether the VM should be up and is in a stable state: running, paused or failed.
fn is_up(vm: &Object<Vm>) -> bool {
    let state = vm.status.runtime.as_ref().map(|runtime| runtime.state);
    let settled = matches!(state, Some(VmState::Running | VmState::Paused | VmState::Failed));
    settled && vm.spec.run != Run::Stopped
}
