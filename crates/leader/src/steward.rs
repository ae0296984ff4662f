//! Takes Raft's membership to what the store says it should be. Who should vote is `control`'s to say.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use novacron_control::member::{Candidate, voters, was_given};
use novacron_model::{Member, Name, Node, Object};
use novacron_raft::{RaftStore, Wanted};
use novacron_store::{Snapshot, Store, object};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often it is looked whether members or voters have to change.
const LOOK: Duration = Duration::from_millis(500);
/// How long one change may take; a majority may be out of reach.
const CHANGE_PATIENCE: Duration = Duration::from_secs(30);

/// Whether a member listens to what Raft says on another one with a copy of the state: to all but those that it knows
/// to be removed. Who has joined while it was away may lead by now, and alone can tell it so.
pub fn listens_to(store: &RaftStore, number: u64) -> bool {
    if store.may_be_member(number) {
        return true;
    }
    let at = store.snapshot();
    let is_it = |member: &Object<Member>| member.spec.number == number && member.spec.replica;
    !was_given(&at, number) || object::list::<Member>(&at, None).iter().any(is_it)
}

/// Brings members and voters to what they should be, step by step.
pub async fn tend(store: Arc<RaftStore>, term: CancellationToken) {
    while term.run_until_cancelled(tokio::time::sleep(LOOK)).await.is_some() {
        let wanted = wanted(&store).await;
        let step = tokio::time::timeout(CHANGE_PATIENCE, store.step_towards(&wanted));
        match term.run_until_cancelled(step).await {
            None | Some(Ok(Ok(_))) => {}
            Some(Ok(Err(why))) => warn!(%why, "the members were not changed"),
            Some(Err(_)) => {
                warn!("a change of members takes long: is a majority of the voters there?");
            }
        }
    }
}

async fn wanted(store: &RaftStore) -> Wanted {
    let seen = store.members().await;
    let at = store.snapshot();
    let mut members = object::list::<Member>(&at, None);
    // The others have no log that Raft could send them.
    members.retain(|member| member.spec.replica);
    let current: BTreeSet<u64> =
        seen.iter().filter(|member| member.voter).map(|member| member.number).collect();
    let zones: Vec<Option<Name>> = members.iter().map(|member| zone(&at, member)).collect();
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
