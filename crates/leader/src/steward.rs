//! Takes Raft's membership to what the store says it should be. Who should vote is `control`'s to say.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use novacron_control::member::{Candidate, recruit, voters, was_given};
use novacron_control::refusal;
use novacron_model::{Member, Name, Node, Object, Result, Time};
use novacron_raft::{Member as Seen, RaftStore, Wanted};
use novacron_store::{Snapshot, Store, object};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::leases::Clocks;

/// How often it is looked whether members or voters have to change.
const LOOK: Duration = Duration::from_millis(500);
/// How long one change may take; a majority may be out of reach.
const CHANGE_PATIENCE: Duration = Duration::from_secs(30);

/// Whether a member listens to what Raft says on another one with a copy of the state: to all but those that it knows
/// to be removed. Who has joined, or got its copy, while it was away may lead by now, and alone can tell it so.
pub fn listens_to(store: &RaftStore, number: u64) -> bool {
    if store.may_be_member(number) {
        return true;
    }
    let at = store.snapshot();
    let is_it = |member: &Object<Member>| member.spec.number == number;
    !was_given(&at, number) || object::list::<Member>(&at, None).iter().any(is_it)
}

/// Brings members and voters to what they should be, step by step.
pub async fn tend(store: Arc<RaftStore>, clocks: Arc<dyn Clocks>, term: CancellationToken) {
    while term.run_until_cancelled(tokio::time::sleep(LOOK)).await.is_some() {
        let step = tokio::time::timeout(CHANGE_PATIENCE, step(&store, clocks.now()));
        match term.run_until_cancelled(step).await {
            None | Some(Ok(Ok(_))) => {}
            Some(Ok(Err(why))) => warn!(%why, "the members were not changed"),
            Some(Err(_)) => {
                warn!("a change of members takes long: is a majority of the voters there?");
            }
        }
    }
}

async fn step(store: &RaftStore, now: Time) -> std::result::Result<bool, String> {
    let seen = store.members().await;
    let at = store.snapshot();
    let members = object::list::<Member>(&at, None);
    match reinforce(store, &at, now, &members).await {
        Ok(true) => return Ok(true),
        Ok(false) => {}
        Err(error) => warn!(%error, "a member that is to vote got no copy of the state"),
    }
    store.step_towards(&wanted(&at, &seen, members)).await
}

/// Gives a copy to a member that needs one; whether there was one.
async fn reinforce(
    store: &RaftStore,
    at: &Snapshot,
    now: Time,
    members: &[Object<Member>],
) -> Result<bool> {
    let txn = recruit(at, now, members)?;
    if txn.is_empty() {
        return Ok(false);
    }
    store.commit_leading(txn).await.transpose().map(|_| true).map_err(|error| refusal(&error))
}

fn wanted(at: &Snapshot, seen: &[Seen], mut members: Vec<Object<Member>>) -> Wanted {
    // The others have no log that Raft could send them.
    members.retain(|member| member.spec.replica);
    let current: BTreeSet<u64> =
        seen.iter().filter(|member| member.voter).map(|member| member.number).collect();
    let zones: Vec<Option<Name>> = members.iter().map(|member| zone(at, member)).collect();
    let candidates = members.iter().zip(&zones).map(|(member, zone)| {
        let number = member.spec.number;
        let reachable = seen.iter().any(|seen| seen.number == number && seen.reachable);
        Candidate {
            number,
            role: member.spec.role,
            zone: zone.as_ref().map(Name::as_str),
            reachable,
        }
    });
    let voters = voters(&candidates.collect::<Vec<_>>(), &current);
    let address = |member: &Object<Member>| (member.spec.number, member.spec.address.clone());
    Wanted { members: members.iter().map(address).collect(), voters }
}

fn zone(at: &Snapshot, member: &Object<Member>) -> Option<Name> {
    let node = object::get::<Node>(at, None, member.name()).ok().flatten()?;
    node.spec.zone
}
