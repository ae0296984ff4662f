//! Assigns images and volumes to nodes, and handles their deletion.

use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState;
use novacron_model::storage::volume::Location;
use novacron_model::{Kind, Member, Name, Node, Object, Pool, Result, key};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};

use crate::admission::{require_unchanged, require_unchanged_record};
use crate::cluster::hosting;
use crate::index::{self, row};

/// Status section with the node that holds an image or a volume.
pub(crate) const LOCATION: &str = "location";

/// The nodes that take new work.
pub(crate) fn ready_nodes(state: &Snapshot) -> Vec<Object<Node>> {
    let mut nodes = object::list::<Node>(state, None);
    nodes.retain(|node| hosting::unavailability(state, node).is_none());
    nodes
}

/// Whether the node has not returned since the cluster was recovered.
pub(crate) fn is_awaited(state: &Snapshot, node: &str) -> bool {
    state.get(&key::section(&key::object::<Member>(None, node), "awaited")).is_some()
}

/// Whether the node is a witness, which only votes.
pub(crate) fn is_witness(state: &Snapshot, node: &str) -> bool {
    let member =
        object::get_spec::<Member>(state, &key::object::<Member>(None, node)).skip_undecodable();
    member.is_some_and(|member| member.spec.role == MemberRole::Witness)
}

/// Whether the node can access the pool.
pub(crate) fn can_access(pool: &Object<Pool>, node: &str) -> bool {
    pool.status.on(node).is_some_and(|usage| usage.error.is_none())
}

/// Returns the pool if it is shared between nodes.
pub(crate) fn shared(state: &Snapshot, pool: &Name) -> Result<Option<Object<Pool>>> {
    let pool_key = key::object::<Pool>(None, pool.as_str());
    let is_shared =
        object::get_spec::<Pool>(state, &pool_key)?.is_some_and(|pool| pool.spec.shared);
    if is_shared { object::by_key(state, &pool_key) } else { Ok(None) }
}

/// Whether the pool holds block volumes.
pub(crate) fn is_block(state: &Snapshot, pool: &Name) -> Result<bool> {
    let found = object::get_spec::<Pool>(state, &key::object::<Pool>(None, pool.as_str()))?;
    Ok(found.is_some_and(|pool| pool.spec.kind.is_block()))
}

/// Returns the pool if some nodes may lack it. Every node can create a local directory, unless it
/// reports otherwise.
pub(crate) fn pool_if_not_on_all_nodes(
    state: &Snapshot,
    name: &Name,
) -> Result<Option<Object<Pool>>> {
    let Some(pool) = object::get::<Pool>(state, None, name.as_str())? else { return Ok(None) };

    let reports = &pool.status.nodes;
    let failed = reports.iter().filter(|report| report.usage.error.is_some()).count();
    let fails_on_some_nodes = (1..reports.len()).contains(&failed);
    if pool.spec.kind.is_block() || fails_on_some_nodes {
        return Ok(Some(pool));
    }
    shared(state, name)
}

/// The ready node with the fewest VMs, volumes and images; ties go to the first by name. With a
/// shared pool, only nodes that can access it are considered.
pub(crate) fn emptiest_node(state: &Snapshot, pool: Option<&Object<Pool>>) -> Option<Name> {
    let mut nodes = ready_nodes(state);
    nodes.retain(|node| pool.is_none_or(|pool| can_access(pool, node.name())));

    let name = |node: &Object<Node>| Name::new(node.name()).ok();
    if let [only] = nodes.as_slice() {
        return name(only);
    }
    let load = |node: &&Object<Node>| state.indexed(index::NODE, node.name(), "").len();
    nodes.iter().min_by_key(load).and_then(name)
}

/// Assigns an image or volume to its first node.
pub(crate) fn assign_node<K: Kind>(
    txn: &mut Txn,
    state: &Snapshot,
    object: &Object<K>,
    object_key: &str,
    node: &Name,
) -> Result<()> {
    let section = key::section(object_key, LOCATION);
    txn.preconditions.push(Precondition::Absent(Key::new(&section)));
    txn.preconditions.push(Precondition::At(Key::new(object_key), object.meta.revision));
    let node_key = key::object::<Node>(None, node.as_str());
    txn.preconditions.push(Precondition::Present(Key::from(node_key)));

    let location = Location { node: node.clone() };
    object::put_section(txn, state, object_key, LOCATION, &location, vec![row(index::NODE, node)])
}

/// Makes another node responsible for a file in a shared pool. The file does not move.
pub(crate) fn relocate(
    txn: &mut Txn,
    state: &Snapshot,
    object_key: &str,
    node: &Name,
) -> Result<()> {
    require_unchanged_record(txn, state, &key::section(object_key, LOCATION));
    let location = Location { node: node.clone() };
    object::put_section(txn, state, object_key, LOCATION, &location, vec![row(index::NODE, node)])
}

/// Makes another node responsible for an image or volume in a shared pool; no data moves. That is
/// needed if its node was removed, cannot access the pool, or does not respond while the file is
/// being deleted. Returns `None` if the node is fine or no other node qualifies.
///
/// The transaction requires only that the location is unchanged. For a volume that is not being
/// deleted, the caller must also require that it stays unattached, because a VM relies on the
/// volume's present node.
pub(crate) fn reassign<K: Kind>(
    state: &Snapshot,
    object: &Object<K>,
    object_key: &str,
    pool: &Object<Pool>,
    location: &Location,
) -> Result<Option<Txn>> {
    // Any node with access can delete the file, so a deletion need not wait for one that is down.
    let node = object::get::<Node>(state, None, location.node.as_str())?;
    let deleting = object.meta.deleting.is_some();
    let is_usable = |node: &Object<Node>| {
        let is_responding = matches!(node.status.state, NodeState::Ready | NodeState::Maintenance);
        can_access(pool, node.name()) && (!deleting || is_responding)
    };
    if node.as_ref().is_some_and(is_usable) {
        return Ok(None);
    }

    let successor =
        emptiest_node(state, Some(pool)).filter(|successor| *successor != location.node);
    let Some(successor) = successor else { return Ok(None) };

    // `frees` lets a step of a deletion commit even if the store is full.
    let mut txn = Txn { frees: deleting, ..Txn::new() };
    relocate(&mut txn, state, object_key, &successor)?;
    Ok(Some(txn))
}

/// Whether the node has reported that it cleaned up a deleted object, or has been removed.
pub(crate) fn is_cleaned_or_node_removed(state: &Snapshot, object_key: &str, node: &Name) -> bool {
    state.get(&key::section(object_key, key::CLEANED)).is_some()
        || state.get(&key::object::<Node>(None, node.as_str())).is_none()
}

/// Keys of the objects of a kind that lack the given section.
pub(crate) fn object_keys_without<K: Kind>(state: &Snapshot, section: &str) -> Vec<Key> {
    let prefix = format!("{}/", K::KIND);
    let mut without: Vec<Key> = Vec::new();
    for record in state.scan(&prefix, &prefix) {
        match record.key.section() {
            None => without.push(record.key.clone()),
            Some(found) if found == section => {
                let object_key = record.key.object_key();
                if without.last().is_some_and(|last| last.as_str() == object_key) {
                    without.pop();
                }
            }
            Some(_) => {}
        }
    }
    without
}

/// Removes a deleted image or volume once its agent has cleaned up, or if it never had a node. In a
/// shared pool, another node deletes the file if the original node is gone.
///
/// Returns `None` while the deletion waits for a node.
pub(crate) fn finalise<K: Kind>(
    state: &Snapshot,
    object: &Object<K>,
    object_key: &str,
    pool: &Name,
    location: Option<&Location>,
) -> Result<Option<Txn>> {
    let is_file_deleted = state.get(&key::section(object_key, key::CLEANED)).is_some();
    let shared_pool = shared(state, pool)?;
    if !is_file_deleted
        && let Some(location) = location
        && let Some(pool) = shared_pool
    {
        // This is `None` as long as the present node can delete the file itself.
        return reassign(state, object, object_key, &pool, location);
    }

    // In a local pool, only the file's node can delete it. The deletion waits until that node has
    // reported, or was removed from the cluster; in that case the file is left behind.
    if location
        .is_some_and(|location| !is_cleaned_or_node_removed(state, object_key, &location.node))
    {
        return Ok(None);
    }

    let mut txn = Txn::new().allow_when_store_full();
    let scope = crate::admission::ProjectRef::of(state, object)?.uid;
    object::remove(&mut txn, state, Some(scope), object);
    if location.is_none() {
        // A node that is assigned meanwhile could create a file that nothing would delete.
        txn.preconditions.push(Precondition::Absent(Key::from(key::section(object_key, LOCATION))));
    }
    Ok(Some(txn))
}

/// Starts a deletion: marks the object and creates a task that waits until it is gone.
pub(crate) fn start_deletion<K: Kind>(
    request: &mut crate::Request<'_>,
    txn: &mut Txn,
    old: &Object<K>,
) -> Result<uuid::Uuid> {
    let marked = mark_for_deletion(request, txn, old)?;
    let reference = old.reference();
    let text = format!("deletion of {} was requested", crate::events::display_ref(&reference));
    request.record_event(txn, &format!("{}.deleting", K::KIND), &reference, text)?;
    crate::task::start(
        request,
        txn,
        novacron_model::task::Action::Delete,
        &marked,
        crate::task::NO_ORDER,
    )
}

/// Marks an object for deletion.
pub(crate) fn mark_for_deletion<K: Kind>(
    request: &crate::Request<'_>,
    txn: &mut Txn,
    old: &Object<K>,
) -> Result<Object<K>> {
    txn.frees = true;
    let marked = object::mark_deleting(old, request.now);
    let scope = request.project_ref()?.uid;
    require_unchanged(txn, Some(scope), old);
    crate::admission::rewrite(txn, request.state, Some(scope), old, &marked, None)?;
    Ok(marked)
}
