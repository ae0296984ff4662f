//! Dry runs that show where a node's VMs would go if the node were unavailable.

use novacron_model::compute::placement::{DryRunVm, PlacementDryRun};
use novacron_model::{Node, Object, Result, Vm};
use novacron_store::{Snapshot, object};

use super::constraints::{PlacementConstraints, migration_constraints, placement_constraints};
use super::node_cache::NodeCache;
use super::rejection::Rejection;
use super::request::PlacementRequest;
use crate::admission::ProjectRef;
use crate::compute::vm::node as node_of;
use crate::index;

/// Where each VM of a node would be placed, in order, if the node failed.
pub fn dry_run_node_failure(state: &Snapshot, node: &Object<Node>) -> Result<PlacementDryRun> {
    dry_run_without(state, node, &|vm| {
        placement_constraints(state, &ProjectRef::of(state, vm)?, vm)?.for_failover(state)
    })
}

/// Like [`dry_run_node_failure`], but the node is still up, so its local disks can be copied.
pub(crate) fn dry_run_evacuation(state: &Snapshot, node: &Object<Node>) -> Result<PlacementDryRun> {
    dry_run_without(state, node, &|vm| {
        let mut constraints = migration_constraints(state, &ProjectRef::of(state, vm)?, vm, None)?;
        constraints.allow_new_copies(state)?;
        Ok(constraints)
    })
}

/// Dry-runs the placement of a node's VMs on the other nodes. They share one cache, so each VM
/// finds only the room that the earlier ones have left.
fn dry_run_without(
    state: &Snapshot,
    node: &Object<Node>,
    constraints_of: &dyn Fn(&Object<Vm>) -> Result<PlacementConstraints>,
) -> Result<PlacementDryRun> {
    let mut cache = NodeCache::of(state);
    cache.mark_unschedulable(node.name(), Rejection::AssumedUnavailable);

    let mut vms = Vec::new();
    for vm in object::indexed::<Vm>(state, index::NODE, node.name()) {
        // The index also lists VMs that have left the node or are migrating to it.
        let is_on_node = node_of(&vm).is_some_and(|name| name.as_str() == node.name());
        if is_on_node && vm.meta.deleting.is_none() {
            vms.push(dry_run_placement(&mut cache, &vm, constraints_of(&vm)?));
        }
    }

    let total = vms.len();
    let blocked = vms.iter().filter(|entry| entry.node.is_none()).count();
    let summary = match (total, blocked) {
        (0, _) => format!("no VM is on node \"{}\"", node.name()),
        (_, 0) => format!("all VMs of node \"{}\" would fit on other nodes", node.name()),
        _ => format!(
            "{blocked} of {total} VMs of node \"{}\" would fit on no other node",
            node.name()
        ),
    };
    Ok(PlacementDryRun { summary, vms })
}

fn dry_run_placement(
    cache: &mut NodeCache,
    vm: &Object<Vm>,
    mut constraints: PlacementConstraints,
) -> DryRunVm {
    cache.add_group_members(&mut constraints);
    let request = PlacementRequest::of(cache, vm, &constraints);

    let node = cache.best(&request).map(|candidate| candidate.name.clone());
    let reason = node.is_none().then(|| blocked_reason(cache, &request));
    if let Some(node) = &node {
        cache.reserve(node.as_str(), vm, &request);
    }
    DryRunVm { vm: vm.reference(), node, reason }
}

/// Why the VM fits nowhere. If all nodes fail because its disks are on the lost node, says so once.
fn blocked_reason(cache: &NodeCache, request: &PlacementRequest<'_>) -> String {
    let mut others = cache
        .rejections(request)
        .map(|(_, reason)| reason)
        .filter(|reason| *reason != Rejection::AssumedUnavailable);
    match others.next() {
        None => "there is no other node".to_owned(),
        Some(first @ Rejection::Elsewhere(..)) if others.all(|reason| reason == first) => {
            first.to_string()
        }
        Some(_) => cache.no_fit_reason(request),
    }
}
