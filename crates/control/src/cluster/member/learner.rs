//! Adds a learner: gives a replica to a worker that must become a voter, because it was promoted, a
//! voter was removed, or its zone has too few voters.
//!
//! Marking the member as a replica lets it fetch the cluster's keys and makes Raft send it the log.
//! Like any new member, it votes once it has caught up.

use novacron_model::cluster::node::NodeState;
use novacron_model::{Level, Member, Name, Node, Object, Result, Time};
use novacron_store::version::{WORKER_PROMOTION, active};
use novacron_store::{Snapshot, Txn, object};

use super::{Candidate, numbers, voters};
use crate::admission::rewrite;
use crate::events::{self, EventDraft};

/// Marks one member that should vote but has no replica; the transaction is empty if there is none.
/// `members` are all members in `state`. Existing replicas count as reachable, so that the keys do
/// not spread to another node whenever one goes down.
pub fn add_learner(state: &Snapshot, now: Time, members: &[Object<Member>]) -> Result<Txn> {
    let mut txn = Txn::new();
    let Some(member) = next_learner(state, members) else { return Ok(txn) };
    let mut learner = member.clone();
    learner.spec.replica = true;
    rewrite(&mut txn, state, None, member, &learner, None)?;
    numbers::touch(&mut txn, state)?;
    let note = EventDraft {
        actor: events::CONTROL,
        level: Level::Info,
        kind: "member.recruited",
        object: Some(member.reference()),
        text: format!("node \"{}\" gets a replica and keys to become a voter", member.name()),
    };
    events::note(&mut txn, now, note)?;
    Ok(txn)
}

fn next_learner<'a>(state: &Snapshot, members: &'a [Object<Member>]) -> Option<&'a Object<Member>> {
    let eligible = members.iter().filter(|member| member.spec.role.may_vote());
    let without_replica: Vec<_> = eligible.clone().filter(|member| !member.spec.replica).collect();
    if without_replica.is_empty() || active(state.state()) < WORKER_PROMOTION {
        return None;
    }
    let node = |member: &Object<Member>| object::get::<Node>(state, None, member.name()).ok()?;
    let nodes: Vec<_> = eligible.clone().map(node).collect();
    let is_responding = |node: &Object<Node>| {
        matches!(node.status.state, NodeState::Ready | NodeState::Maintenance)
    };
    let all = eligible.clone().zip(nodes.iter().map(Option::as_ref));
    // Ignore zones until every replica has one; until then, any zone could seem to lack a voter.
    let mut replica_nodes =
        all.clone().filter_map(|(member, node)| node.filter(|_| member.spec.replica));
    let zones_known = replica_nodes.all(|node| node.spec.zone.is_some());
    let candidates = all.map(|(member, node)| Candidate {
        number: member.spec.number,
        role: member.spec.role,
        zone: node
            .filter(|_| zones_known)
            .and_then(|node| node.spec.zone.as_ref())
            .map(Name::as_str),
        // A member that became a replica after the recovered state is silent until it is marked
        // again.
        reachable: member.spec.replica
            || member.spec.role.must_vote()
            || node.is_some_and(is_responding),
    });
    let replicas = eligible.filter(|it| it.spec.replica).map(|it| it.spec.number).collect();
    let wanted = voters(&candidates.collect::<Vec<_>>(), &replicas);
    without_replica.into_iter().find(|member| wanted.contains(&member.spec.number))
}
