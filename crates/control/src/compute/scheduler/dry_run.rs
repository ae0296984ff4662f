//! Dry runs that show where a node's VMs would go if the node were unavailable.

use novacron_model::compute::placement::{Rehearsal, Rehearsed};
use novacron_model::{Node, Object, Result, Vm};
use novacron_store::{Snapshot, object};

use super::constraints::{PlacementConstraints, moving, placement_constraints};
use super::node_cache::NodeCache;
use super::rejection::Rejection;
use super::request::PlacementRequest;
use crate::admission::ProjectRef;
use crate::index;

/// Where each VM of a node would be placed, in order, if the node failed.
pub fn without(at: &Snapshot, node: &Object<Node>) -> Result<Rehearsal> {
    suppose(at, node, &|vm| placement_constraints(at, &ProjectRef::of(at, vm)?, vm))
}

/// Like [`without`], but the node is still up, so its local disks can be copied.
pub(crate) fn emptied(at: &Snapshot, node: &Object<Node>) -> Result<Rehearsal> {
    suppose(at, node, &|vm| moving(at, &ProjectRef::of(at, vm)?, vm, None))
}

fn suppose(
    at: &Snapshot,
    node: &Object<Node>,
    tie: &dyn Fn(&Object<Vm>) -> Result<PlacementConstraints>,
) -> Result<Rehearsal> {
    let mut fleet = NodeCache::of(at);
    fleet.shut(node.name(), Rejection::Supposed);
    let mut vms = Vec::new();
    for vm in object::indexed::<Vm>(at, index::NODE, node.name()) {
        if vm.meta.deleting.is_none() {
            vms.push(dry_run_placement(&mut fleet, &vm, tie(&vm)?));
        }
    }
    let (all, stuck) = (vms.len(), vms.iter().filter(|each| each.node.is_none()).count());
    let summary = match (all, stuck) {
        (0, _) => format!("no VM is on node \"{}\"", node.name()),
        (_, 0) => format!("all VMs of node \"{}\" would fit on other nodes", node.name()),
        _ => format!("{stuck} of {all} VMs of node \"{}\" would fit on no other node", node.name()),
    };
    Ok(Rehearsal { summary, vms })
}

fn dry_run_placement(
    fleet: &mut NodeCache,
    vm: &Object<Vm>,
    mut ties: PlacementConstraints,
) -> Rehearsed {
    fleet.join(&mut ties);
    let wish = PlacementRequest::of(fleet, vm, &ties);
    let node = fleet.best(&wish).map(|site| site.name.clone());
    let reason = node.is_none().then(|| reason(fleet, &wish));
    if let Some(node) = &node {
        fleet.hold(node.as_str(), vm, &wish);
    }
    Rehearsed { vm: vm.reference(), node, reason }
}

/// Why the VM fits nowhere. If all nodes fail because its disks are on the lost node, says so once.
fn reason(fleet: &NodeCache, wish: &PlacementRequest<'_>) -> String {
    let mut others =
        fleet.against(wish).map(|(_, why)| why).filter(|why| *why != Rejection::Supposed);
    match others.next() {
        None => "there is no other node".to_owned(),
        Some(first @ Rejection::Elsewhere(..)) if others.all(|why| why == first) => {
            first.to_string()
        }
        Some(_) => fleet.unfit(wish),
    }
}
