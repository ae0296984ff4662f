//! Adds a learner: gives a replica to a worker that must become a voter, because it was promoted, a
//! voter was removed, or its zone has too few voters.
//!
//! Marking the member as a replica lets it fetch the cluster's keys and makes Raft send it the log.
//! Like any new member, it votes once it has caught up.

use novacron_model::cluster::node::NodeState;
use novacron_model::{Level, Member, Name, Node, Object, Result, Time};
use novacron_store::version::{RECRUITS, active};
use novacron_store::{Snapshot, Txn, object};

use super::{Candidate, numbers, voters};
use crate::admission::rewrite;
use crate::events::{self, EventDraft};

/// Marks one member that should vote but has no replica; the transaction is empty if there is none.
/// `members` are all members in `at`. Existing replicas count as reachable, so that the keys do not
/// spread to another node whenever one goes down.
pub fn add_learner(at: &Snapshot, now: Time, members: &[Object<Member>]) -> Result<Txn> {
    let mut txn = Txn::new();
    let Some(member) = next(at, members) else { return Ok(txn) };
    let mut recruited = member.clone();
    recruited.spec.replica = true;
    rewrite(&mut txn, at, None, member, &recruited, None)?;
    numbers::touch(&mut txn, at)?;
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

fn next<'a>(at: &Snapshot, members: &'a [Object<Member>]) -> Option<&'a Object<Member>> {
    let able = members.iter().filter(|member| member.spec.role.may_vote());
    let lacking: Vec<_> = able.clone().filter(|member| !member.spec.replica).collect();
    if lacking.is_empty() || active(at.state()) < RECRUITS {
        return None;
    }
    let node = |member: &Object<Member>| object::get::<Node>(at, None, member.name()).ok()?;
    let nodes: Vec<_> = able.clone().map(node).collect();
    let answers = |node: &Object<Node>| {
        matches!(node.status.state, NodeState::Ready | NodeState::Maintenance)
    };
    let all = able.clone().zip(nodes.iter().map(Option::as_ref));
    // Ignore zones until every replica has one; until then, any zone could seem to lack a voter.
    let mut holders = all.clone().filter_map(|(member, node)| node.filter(|_| member.spec.replica));
    let told = holders.all(|node| node.spec.zone.is_some());
    let candidates = all.map(|(member, node)| Candidate {
        number: member.spec.number,
        role: member.spec.role,
        zone: node.filter(|_| told).and_then(|node| node.spec.zone.as_ref()).map(Name::as_str),
        // A member that became a replica after the recovered state is silent until it is marked
        // again.
        reachable: member.spec.replica || member.spec.role.must_vote() || node.is_some_and(answers),
    });
    let copies = able.filter(|it| it.spec.replica).map(|it| it.spec.number).collect();
    let wanted = voters(&candidates.collect::<Vec<_>>(), &copies);
    lacking.into_iter().find(|member| wanted.contains(&member.spec.number))
}
