//! Tells whether a VM's reported state can still be trusted.

use novacron_model::cluster::node::{Health, NodeState, PlannedRestart};
use novacron_model::compute::vm::{ObservedState, Run};
use novacron_model::{Node, Object, Result, Vm, key};
use novacron_store::{Snapshot, object};

use super::{is_live, node};
use crate::cluster::health::{ABSENCE, HEALTH};

/// Sets `observed_state` and a reason, if the VM may have a guest and its node is silent.
pub fn observe(state: &Snapshot, vm: &mut Object<Vm>) {
    let Some(name) = node(vm).filter(|_| is_live(vm) && !vm.spec.driver.is_remote()) else {
        return;
    };

    let (observed, predicate) = match silence(state, name.as_str()) {
        Ok(None) => return,
        Ok(Some(silence)) => silence,
        Err(_) => (ObservedState::Unknown, "cannot be read by this version"),
    };
    let reason = format!("node \"{name}\" {predicate}");

    // The planner's reason also says why the VM does not fail over.
    vm.status.observed_state = Some(observed);
    if vm.status.placement.as_ref().is_none_or(|placement| placement.reason.is_none()) {
        vm.status.reason = Some(reason);
    }
}

/// Marks a VM whose guest the caller has seen frozen. That guest's node has no lease, and so cannot
/// store it.
pub fn mark_frozen(vm: &mut Object<Vm>) {
    if vm.status.observed_state != Some(ObservedState::Frozen) {
        vm.status.observed_state = Some(ObservedState::Frozen);
        vm.status.reason = Some("its node has no contact with the cluster's leader".to_owned());
    }
}

/// Whether the VM is meant to have a running guest on this cluster.
pub(crate) fn should_run(vm: &Object<Vm>) -> bool {
    let runs_elsewhere = vm.status.replication.as_ref().is_some_and(|it| !it.role.may_start());
    vm.spec.run == Run::Running && vm.meta.deleting.is_none() && !runs_elsewhere
}

/// What is known of the guests of a node that does not respond, and why. This runs for every VM of
/// a list, so the whole node is decoded only if it is lost.
fn silence(state: &Snapshot, node: &str) -> Result<Option<(ObservedState, &'static str)>> {
    let node_key = key::object::<Node>(None, node);
    if state.get(&node_key).is_none() {
        return Ok(Some((ObservedState::Unknown, "was removed")));
    }

    let health: Option<Health> = object::section(state, &node_key, HEALTH)?;
    Ok(match health.map_or(NodeState::Ready, |health| health.state) {
        NodeState::Ready | NodeState::Maintenance => None,
        // The guests outlive a restart that their daemon has announced.
        NodeState::Suspect if is_restarting(state, &node_key)? => None,
        NodeState::Suspect | NodeState::Unknown => {
            Some((ObservedState::Unknown, "is not responding"))
        }
        NodeState::Lost | NodeState::Fenced => {
            let is_off = object::expect::<Node>(state, None, node)?.status.is_off();
            Some(if is_off {
                (ObservedState::Stopped, "is fenced")
            } else {
                (ObservedState::Unknown, "is lost")
            })
        }
    })
}

fn is_restarting(state: &Snapshot, node_key: &str) -> Result<bool> {
    let absence: Option<PlannedRestart> = object::section(state, node_key, ABSENCE)?;
    Ok(absence.is_some_and(|absence| !absence.is_suspension))
}
