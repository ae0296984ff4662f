//! Fails a deletion task that waits for a node that is down. The object stays marked, so the
//! deletion still completes when the node returns or is removed.

use novacron_model::cluster::node::NodeState;
use novacron_model::{Error, Image, KindId, Name, Node, ObjectRef, Result, Vm, Volume, key};
use novacron_store::{Key, ReadExt, Snapshot, object};

use crate::admission::ProjectRef;
use crate::events::display_ref;
use crate::index;
use crate::storage::{snapshot, storage_placement};

/// Returns the error for a deletion that cannot proceed: only nodes that are down can complete it,
/// or a remote hypervisor has refused it. With `None`, the task keeps waiting. An error fails only
/// the task: the object stays marked for deletion.
pub(super) fn blocked_by_node(
    state: &Snapshot,
    project: &ProjectRef,
    target: &ObjectRef,
) -> Result<Option<Error>> {
    let Some(kind) = KindId::from_name(&target.kind) else { return Ok(None) };
    let object_key =
        key::prefix_of(kind.name(), kind.info().scope, Some(project.uid)) + &target.name;

    if kind == KindId::Vm
        && let Some(vm) = object::by_key::<Vm>(state, &object_key)?
        && let Some(error) = crate::compute::vm::remote::deletion_error(&vm)
    {
        return Ok(Some(error));
    }

    // A node that was removed from the cluster no longer has to clean up.
    let mut nodes = nodes_to_clean(state, kind, &object_key)?;
    nodes.retain(|node| node_state(state, node).is_some());

    // A lost node is unreachable, while a fenced one is known to run no guests. A VM's deletion
    // completes without a fenced node: the VM's local volumes stay listed until that node returns.
    let is_down = |node: &Name| match node_state(state, node) {
        Some(NodeState::Lost) => true,
        Some(NodeState::Fenced) => kind != KindId::Vm,
        _ => false,
    };
    let Some(node) = nodes.first() else { return Ok(None) };
    // As long as one of the nodes is up, the deletion can still make progress.
    if !nodes.iter().all(is_down) {
        return Ok(None);
    }

    let message = format!(
        "{} is marked for deletion, but node \"{node}\" holds its data and is down",
        display_ref(target)
    );
    Ok(Some(Error::unavailable(message).hint(format!(
        "the deletion completes when the node returns; if it will not return, remove it from the \
         cluster by force (CLI: `novacron cluster remove {node} --force`)"
    ))))
}

/// The tasks to evaluate again after a node has changed: all open ones, if it is down.
pub(crate) fn tasks_waiting_for(state: &Snapshot, node: &str) -> Vec<Key> {
    let found = object::get::<Node>(state, None, node).skip_undecodable();
    if found.is_some_and(|node| matches!(node.status.state, NodeState::Lost | NodeState::Fenced)) {
        return state.indexed(index::TASK, index::OPEN, "");
    }
    Vec::new()
}

fn node_state(state: &Snapshot, node: &Name) -> Option<NodeState> {
    Some(object::get::<Node>(state, None, node.as_str()).skip_undecodable()?.status.state)
}

/// Returns the nodes that have yet to delete their files of an object. A volume or image in a
/// shared pool has none, because any node can delete its file.
fn nodes_to_clean(state: &Snapshot, kind: KindId, object_key: &str) -> Result<Vec<Name>> {
    let is_local = |pool: &Name| storage_placement::shared(state, pool).map(|pool| pool.is_none());
    let node_of_vm = |vm_key: &str| -> Result<Option<Name>> {
        Ok(object::by_key::<Vm>(state, vm_key)?.and_then(|vm| vm.status.placement?.node))
    };

    let mut nodes = Vec::new();
    let home_node = match kind {
        KindId::Vm => node_of_vm(object_key)?,
        KindId::Snapshot => match snapshot::vm_of(object_key) {
            Some(vm_key) => node_of_vm(vm_key.as_str())?,
            None => None,
        },
        KindId::Volume => match object::by_key::<Volume>(state, object_key)? {
            Some(volume) if is_local(&volume.spec.pool)? => {
                volume.status.location.map(|location| location.node)
            }
            _ => None,
        },
        KindId::Image => match object::by_key::<Image>(state, object_key)? {
            Some(image) if is_local(&image.spec.pool)? => {
                // Each node that has fetched the image must delete its copy too.
                nodes.extend(image.status.copies.into_iter().map(|copy| copy.node));
                image.status.location.map(|location| location.node)
            }
            _ => None,
        },
        _ => None,
    };

    if let Some(home_node) = home_node
        && !storage_placement::is_cleaned_or_node_removed(state, object_key, &home_node)
    {
        nodes.push(home_node);
    }
    Ok(nodes)
}
