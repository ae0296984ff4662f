//! The membership reconciler: moves Raft's membership towards the members in the store. `control`
//! chooses the voters.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use novacron_control::cluster::member::{Candidate, add_learner, voters, was_assigned};
use novacron_control::commit_error;
use novacron_model::{Member, Name, Node, Object, Result, Time};
use novacron_raft::{DesiredMembership, Member as RaftMember, RaftStore};
use novacron_store::{Snapshot, Store, object};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::leases::Clocks;

/// How often the membership is reconciled.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one membership change; a quorum may be unreachable.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether this member accepts Raft messages from replica `number`. It accepts them from every
/// member that it does not know to be removed: a member that joined or became a replica while this
/// one was offline may be the leader now, and only that leader can report the change.
pub fn accepts_raft_from(store: &RaftStore, number: u64) -> bool {
    if store.may_be_member(number) {
        return true;
    }

    let state = store.snapshot();
    let has_number = |member: &Object<Member>| member.spec.number == number;
    !was_assigned(&state, number) || object::list::<Member>(&state, None).iter().any(has_number)
}

/// Reconciles Raft members and voters, one step at a time.
pub async fn reconcile_membership(
    store: Arc<RaftStore>,
    clocks: Arc<dyn Clocks>,
    term: CancellationToken,
) {
    while term.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_some() {
        let step = tokio::time::timeout(CHANGE_TIMEOUT, step(&store, clocks.now()));
        match term.run_until_cancelled(step).await {
            None | Some(Ok(Ok(_))) => {}
            Some(Ok(Err(error))) => warn!(%error, "cannot change the Raft membership"),
            Some(Err(_)) => {
                warn!("membership change timed out; check that a quorum is reachable");
            }
        }
    }
}

/// Takes at most one step towards the desired membership.
async fn step(store: &RaftStore, now: Time) -> std::result::Result<bool, String> {
    let observed = store.members().await;
    let state = store.snapshot();
    let members = object::list::<Member>(&state, None);

    match add_missing_learner(store, &state, now, &members).await {
        Ok(true) => return Ok(true),
        Ok(false) => {}
        Err(error) => warn!(%error, "cannot add a future voter as a replica"),
    }

    store.step_towards(&desired_membership(&state, &observed, members)).await
}

/// Makes one future voter a replica, if any needs it. Returns whether it did.
async fn add_missing_learner(
    store: &RaftStore,
    state: &Snapshot,
    now: Time,
    members: &[Object<Member>],
) -> Result<bool> {
    let txn = add_learner(state, now, members)?;
    if txn.is_empty() {
        return Ok(false);
    }

    match store.commit_leading(txn).await {
        None | Some(Ok(_)) => Ok(true),
        Some(Err(error)) => Err(commit_error(&error)),
    }
}

/// Returns the replicas that Raft should have, and which of them should vote. `observed` is Raft's
/// current membership, and `members` are the cluster's members in the store.
fn desired_membership(
    state: &Snapshot,
    observed: &[RaftMember],
    mut members: Vec<Object<Member>>,
) -> DesiredMembership {
    // Members without a replica have no Raft log.
    members.retain(|member| member.spec.replica);

    let current_voters: BTreeSet<u64> =
        observed.iter().filter(|member| member.voter).map(|member| member.number).collect();

    // The candidates borrow their zones from this list, which is in the order of `members`.
    let zones: Vec<Option<Name>> = members.iter().map(|member| zone(state, member)).collect();
    let candidates = members.iter().zip(&zones).map(|(member, zone)| {
        let number = member.spec.number;
        let reachable =
            observed.iter().any(|observed| observed.number == number && observed.reachable);
        Candidate {
            number,
            role: member.spec.role,
            zone: zone.as_ref().map(Name::as_str),
            reachable,
        }
    });
    let voters = voters(&candidates.collect::<Vec<_>>(), &current_voters);

    let address = |member: &Object<Member>| (member.spec.number, member.spec.address.clone());
    DesiredMembership { members: members.iter().map(address).collect(), voters }
}

fn zone(state: &Snapshot, member: &Object<Member>) -> Option<Name> {
    let node = object::get::<Node>(state, None, member.name()).ok().flatten()?;
    node.spec.zone
}
