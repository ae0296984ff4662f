//! Rejoining: a node that returns after the cluster continued without it first kills the guests it
//! no longer owns, then reports that it is back.
//!
//! After a cluster recovery, no VM starts until every other member has rejoined, been fenced or
//! been removed. A fenced node's VMs may have been started elsewhere. Until it has rejoined, it
//! gets no new VMs and starts none of its own, because the cluster may still reassign them.

use novacron_driver::Handle;
use novacron_model::compute::vm::Placement;
use novacron_model::monitoring::event::Level;
use novacron_model::{Error, Member, Node as NodeKind, Object, Result, Vm, key};
use novacron_store::{Precondition, ReadExt, Snapshot, Txn, object};

use crate::node::{Node, object_key_of};
use crate::{log_span, report};

/// The reason why no VM may start on this node now, as a sentence.
pub(crate) fn start_blocker(node: &str, state: &Snapshot) -> Option<String> {
    if let Some(reason) = fence_blocker(node, state) {
        return Some(reason);
    }

    // Only keys are read: this runs before every start, and a cluster may have many members.
    let prefix = key::prefix::<Member>(None);
    let mut records = state.scan(&prefix, &prefix);
    let absent = records.find(|record| record.key.section() == Some("awaited"))?;
    let name = &absent.key.object_key()[prefix.len()..];
    Some(format!(
        "the cluster was recovered, and node \"{name}\" has not come back: start it, or confirm \
         that it is powered off with `novacron node fence {name}`"
    ))
}

/// The part of [`start_blocker`] that concerns only this node.
pub(crate) fn fence_blocker(node: &str, state: &Snapshot) -> Option<String> {
    state.get(&fence_key(node))?;
    Some(format!("node \"{node}\" was fenced and must first confirm which VMs it still owns"))
}

/// A precondition that this node has not been fenced since `state`.
pub(crate) fn unfenced(node: &str, state: &Snapshot) -> Precondition {
    report::unchanged(state, &fence_key(node))
}

fn fence_key(node: &str) -> String {
    key::section(&key::object::<NodeKind>(None, node), "fence")
}

/// Kills guests whose VMs now belong to other nodes, then reports that this node is back. Does
/// nothing unless the node was fenced, or the cluster was recovered without it and awaits it.
pub(crate) async fn rejoin_cluster(node: &Node, state: &Snapshot) -> Result<()> {
    if is_fenced(node, state) {
        clear_fence(node, state).await?;
    }

    // A recovery rebuilds a cluster that has lost its quorum. It marks the absent members as
    // `awaited`, and no VM starts until each has rejoined, been fenced or been removed.
    let member = object::get::<Member>(state, None, node.name())?;
    let is_awaited = member.is_some_and(|member| member.status.awaited.is_some());
    if !is_awaited {
        return Ok(());
    }

    let is_elsewhere = |vm: &Object<Vm>| {
        let placement = vm.status.placement.as_ref();
        placement.and_then(|placement| placement.node.as_ref()) != Some(&node.config.node)
    };
    for vm in object::list::<Vm>(state, None).iter().filter(|vm| is_elsewhere(vm)) {
        if let Some(guest) = node.driver(vm).find(vm.meta.uid).await? {
            let span = match object_key_of(state, vm) {
                Ok(vm_key) => log_span::for_object(node, state, &vm_key),
                Err(_) => node.span().clone(),
            };
            tracing::warn!(
                parent: &span,
                vm = vm.name(),
                "killing a guest whose VM moved to another node in the recovery"
            );
            node.driver(vm).destroy(&guest).await?;
        }
    }

    if object::try_list::<Vm>(state, None).is_err() {
        kill_moved_guests_of_undecodable_vms(node, state).await?;
    }

    // This lets the other nodes start those VMs, so their guests here must be gone first.
    let key = key::object::<Member>(None, node.name());
    let txn = Txn::new().delete(key::section(&key, "awaited"));
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
    tracing::info!("the node has rejoined the recovered cluster");
    Ok(())
}

/// Whether this node is marked as fenced and the cluster has since seen it alive.
pub(crate) fn is_fenced(node: &Node, state: &Snapshot) -> bool {
    let own = object::get::<NodeKind>(state, None, node.name()).skip_undecodable();
    own.is_some_and(|own| own.status.fence.is_some() && !own.status.is_lost())
}

/// Kills each guest whose VM cannot be decoded, unless its placement names this node.
async fn kill_moved_guests_of_undecodable_vms(node: &Node, state: &Snapshot) -> Result<()> {
    for guest in node.drivers.guests().await? {
        let placement = placement_of(node, state, &guest).skip_undecodable();
        if placement.is_some_and(|placement| placement.node.as_ref() == Some(&node.config.node)) {
            continue;
        }
        if let Err(error) = object::by_uid::<Vm>(state, None, guest.uid) {
            let span = log_span::for_guest(node, guest.uid);
            tracing::warn!(parent: &span, %error, "killing a guest whose VM may have moved");
            node.drivers.of_handle(&guest).destroy(&guest).await?;
        }
    }
    Ok(())
}

/// The placement of a guest's VM, if that is assigned to this node. The rest of the VM need not be
/// decodable.
fn placement_of(node: &Node, state: &Snapshot, guest: &Handle) -> Result<Option<Placement>> {
    let assigned = state.indexed(key::NODE_INDEX, node.name(), "");
    match object::key_with_uid::<Vm>(state, assigned, guest.uid)? {
        Some(vm_key) => object::section(state, vm_key.as_str(), "placement"),
        None => Ok(None),
    }
}

/// Kills the guests that this node does not own in `state`, then deletes its fence: the record that
/// lets the cluster start this node's VMs elsewhere, and keeps this node from starting any.
async fn clear_fence(node: &Node, state: &Snapshot) -> Result<()> {
    // Without a readable placement a guest is killed, because its VM may run on another node.
    let is_own = |guest: &Handle| {
        let placement = placement_of(node, state, guest).skip_undecodable();
        placement.is_some_and(|placement| {
            placement.node.as_ref() == Some(&node.config.node) && placement.owns_epoch(guest.epoch)
        })
    };

    for guest in node.drivers.guests().await?.iter().filter(|guest| !is_own(guest)) {
        let span = log_span::for_guest(node, guest.uid);
        tracing::warn!(
            parent: &span,
            uid = %guest.uid,
            "killing a guest reassigned during fencing"
        );
        node.drivers.of_handle(guest).destroy(guest).await?;
        node.drivers.of_handle(guest).forget(guest.uid).await?;
        node.config.cidata.remove(guest.uid).await?;
    }

    let own = object::expect::<NodeKind>(state, None, node.name())?;
    let key = key::object::<NodeKind>(None, node.name());
    let mut txn = Txn::new().delete(fence_key(node.name()));
    // If the node was marked lost again just now, more of its VMs may have been reassigned.
    txn.preconditions.push(report::unchanged(state, &key::section(&key, "health")));
    let text = format!("node \"{}\" is back and runs only its own VMs", node.name());
    report::add_event(&mut txn, node, &own, Level::Info, "node.unfenced", text)?;

    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
    tracing::info!("the node has cleared its fence");
    Ok(())
}
