//! Whether this node can open a replicated volume.

use novacron_model::storage::replication::ReplicaDisk;
use novacron_model::{Object, Seconds, Volume};

use crate::node::Node;

/// How long a new volume waits for its second copy. It then needs no resync of its first content.
const PEER_WAIT: Seconds = Seconds(30);

/// Why the volume cannot be opened here yet, as a sentence. The volume changes when that ends.
pub(crate) fn blocker(node: &Node, volume: &Object<Volume>) -> Option<String> {
    let (name, here, status) = (volume.name(), &node.config.node, &volume.status);
    let (placement, set) =
        status.replication().filter(|(placed, _)| placed.pool == volume.spec.pool)?;
    let report =
        status.replica_report(here).filter(|report| report.boot_id == node.config.host.boot_id);
    // A node that has not seen its new role may still be stepping down from an earlier one.
    let has_role = placement.migration_target.as_ref() == Some(here)
        || status.location.iter().any(|location| location.node == *here);
    let is_primary =
        report.is_some_and(|report| report.is_primary && report.set_generation == set.generation);
    if set.contains(here) && has_role && is_primary {
        return None;
    }
    let is_complete = report.is_some_and(|report| report.disk == ReplicaDisk::Consistent);
    let promote = format!("`novacron volume promote {name} --node {here}`");
    Some(match (report.and_then(|report| report.error.as_ref()), set.outdated_at(here)) {
        (Some(error), _) => format!("volume \"{name}\": {error}"),
        (_, Some(_)) if is_complete && set.current.is_empty() => format!(
            "volume \"{name}\" waits for its other copy, which may be newer; {promote} uses this one"
        ),
        (_, Some(since)) if is_complete => format!(
            "the copy of volume \"{name}\" on node \"{here}\" lacks the writes since {since}; \
             to use it and lose those writes, run {promote}"
        ),
        _ => format!("waiting for the copy of volume \"{name}\" on node \"{here}\""),
    })
}

/// Whether a volume without data should wait for its second copy to connect.
pub(crate) fn is_awaiting_peer(node: &Node, volume: &Object<Volume>) -> bool {
    let is_new = volume.status.data.as_ref().is_none_or(|data| data.ready.is_none());
    volume.status.replication().is_some_and(|(placement, set)| {
        // A clock that is behind the leader's must not prolong the wait.
        let is_due = node.now() >= placement.created_at.plus(PEER_WAIT)
            || node.now().plus(PEER_WAIT) < placement.created_at;
        is_new && set.current.len() < placement.nodes.len() && !is_due
    })
}
