//! Adds a learner: gives a replica to a worker that must become a voter, because it was promoted, a
//! voter was removed, or its zone has too few voters.
//!
//! Marking the member as a replica lets it fetch the cluster's keys and makes Raft send it the log.
//! Like any new member, it votes once it has caught up.

use novacron_model::{Level, Member, Name, Node, Object, Result, Time};
use novacron_store::version::{WORKER_PROMOTION, active};
use novacron_store::{ReadExt, Snapshot, Txn, object};

use super::{Candidate, numbers, voters};
use crate::admission::rewrite;
use crate::cluster::host_operation::is_responding;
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

/// Chooses the next Raft learner: the first member that should be a voter but has no replica of the
/// store. A learner receives the log and the cluster's keys. Returns `None` if there is no such
/// member, or if the cluster version is too old to give a replica to an existing member.
fn next_learner<'a>(state: &Snapshot, members: &'a [Object<Member>]) -> Option<&'a Object<Member>> {
    let eligible = members.iter().filter(|member| member.spec.role.may_vote());
    let without_replica: Vec<_> = eligible.clone().filter(|member| !member.spec.replica).collect();
    if without_replica.is_empty() || active(state.state()) < WORKER_PROMOTION {
        return None;
    }

    let mut member_nodes = Vec::new();
    for member in eligible.clone() {
        // A missing or unreadable node counts as silent (not renewing its lease) and has no zone.
        let node = object::get::<Node>(state, None, member.name()).skip_undecodable();
        member_nodes.push((member, node));
    }

    // Ignore zones until every replica has one; until then, any zone could seem to lack a voter.
    let ignores_zones = member_nodes.iter().any(|(member, node)| {
        member.spec.replica && node.as_ref().is_some_and(|node| node.spec.zone.is_none())
    });

    let mut candidates = Vec::new();
    for (member, node) in &member_nodes {
        let zone = match node {
            Some(node) if !ignores_zones => node.spec.zone.as_ref().map(Name::as_str),
            _ => None,
        };

        // Two kinds of member are treated as reachable even if they are silent:
        // - One with a replica. Otherwise each outage would give the cluster's keys to a new node.
        // - One that must vote. A cluster recovery may have lost the record that it has a replica,
        //   and it then stays silent until it is chosen here again.
        let role = member.spec.role;
        let reachable =
            member.spec.replica || role.must_vote() || node.as_ref().is_some_and(is_responding);
        candidates.push(Candidate { number: member.spec.number, role, zone, reachable });
    }

    // The replicas stand in for the current voters, whom the selection prefers.
    let replicas = eligible.filter(|member| member.spec.replica);
    let replica_numbers = replicas.map(|member| member.spec.number).collect();
    let wanted = voters(&candidates, &replica_numbers);
    without_replica.into_iter().find(|member| wanted.contains(&member.spec.number))
}
