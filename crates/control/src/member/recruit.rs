//! A member without a copy of the state is to vote: it was promoted, a voter has gone, or its zone has too few.
//!
//! Here it is listed as having one. That lets it fetch the cluster's keys and has Raft send it the log; it votes
//! once it has caught up, like any that joins.

use novacron_model::node::NodeState;
use novacron_model::{Level, Member, Name, Node, Object, Result, Time};
use novacron_store::version::{RECRUITS, active};
use novacron_store::{Snapshot, Txn, object};

use super::{Candidate, roll, voters};
use crate::admission::rewrite;
use crate::journal::{self, Note};

/// Gives a copy to one of `members`, which are all of this state, that is to vote and has none; empty if there is no
/// such one. Whoever has a copy counts as being there, so that the keys do not go further with each node that is off.
pub fn recruit(at: &Snapshot, now: Time, members: &[Object<Member>]) -> Result<Txn> {
    let mut txn = Txn::new();
    let Some(member) = next(at, members) else { return Ok(txn) };
    let mut recruited = member.clone();
    recruited.spec.replica = true;
    rewrite(&mut txn, at, None, member, &recruited, None)?;
    roll::touch(&mut txn, at)?;
    let note = Note {
        actor: journal::CONTROL,
        level: Level::Info,
        kind: "member.recruited",
        object: Some(member.reference()),
        text: format!("node \"{}\" is to vote, and gets the state and its keys", member.name()),
    };
    journal::note(&mut txn, now, note)?;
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
    // While zones are being told one by one, any might seem to lack a vote.
    let mut holders = all.clone().filter_map(|(member, node)| node.filter(|_| member.spec.replica));
    let told = holders.all(|node| node.spec.zone.is_some());
    let candidates = all.map(|(member, node)| Candidate {
        number: member.spec.number,
        role: member.spec.role,
        zone: node.filter(|_| told).and_then(|node| node.spec.zone.as_ref()).map(Name::as_str),
        // One that got its copy after the state of a recovery is silent until it is listed so again.
        reachable: member.spec.replica || member.spec.role.must_vote() || node.is_some_and(answers),
    });
    let copies = able.filter(|it| it.spec.replica).map(|it| it.spec.number).collect();
    let wanted = voters(&candidates.collect::<Vec<_>>(), &copies);
    lacking.into_iter().find(|member| wanted.contains(&member.spec.number))
}
