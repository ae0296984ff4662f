//! Cluster membership: the leader's view of the members, and the steps to the desired membership.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::{BasicNode, ChangeMembers, RaftMetrics, ServerState};
use serde::{Deserialize, Serialize};

use crate::network::LastContact;
use crate::peers::Peer;
use crate::types::Raft;

/// A member that has not responded for this long is considered unreachable.
const REACHABLE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum lag, in log entries, of a learner that becomes a voter, so that commits need not
/// wait for it.
const MAX_PROMOTION_LAG: u64 = 100;

/// One member as the leader sees it, or as this member sees it if there is no leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub number: u64,
    /// `host:port`.
    pub address: String,
    pub voter: bool,
    pub leader: bool,
    pub reachable: bool,
    /// Log entries that it has not acknowledged yet. Only a leader that it has answered knows them.
    pub lag: Option<u64>,
}

/// The desired membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DesiredMembership {
    /// Addresses by member number.
    pub members: BTreeMap<u64, String>,
    /// The members that should vote.
    pub voters: BTreeSet<u64>,
}

/// The voters, as one member knows them.
pub struct Voters {
    /// The sets that each need a majority: two during a change of the voters, and otherwise one.
    pub sets: Vec<BTreeSet<u64>>,
    /// All voters except that member.
    pub others: Vec<Peer>,
    pub includes_self: bool,
}

impl Voters {
    pub fn known_to(raft: &Raft) -> Self {
        let metrics = raft.metrics();
        let current = metrics.borrow();
        let membership = current.membership_config.membership();

        let others = membership.voter_ids().filter(|number| *number != current.id);
        let peer = |number| {
            let node: &BasicNode = membership.get_node(&number)?;
            Some(Peer { number, address: node.addr.clone() })
        };

        Self {
            sets: membership.get_joint_config().clone(),
            others: others.filter_map(peer).collect(),
            includes_self: membership.voter_ids().any(|number| number == current.id),
        }
    }

    pub fn is_quorum(&self, members: &BTreeSet<u64>) -> bool {
        self.sets.iter().all(|voters| voters.intersection(members).count() * 2 > voters.len())
    }
}

/// Returns Raft's members with their reachability and lag, or `None` if this node is not the
/// leader.
pub fn leader_view(
    current: &RaftMetrics<u64, BasicNode>,
    last_contact: &LastContact,
) -> Option<Vec<Member>> {
    if current.state != ServerState::Leader {
        return None;
    }

    let replication = current.replication.as_ref()?;
    let membership = current.membership_config.membership();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let log_end = current.last_log_index.map_or(0, |index| index + 1);

    let member = |(number, node): (&u64, &BasicNode)| {
        let leader = *number == current.id;
        // The lag, in log entries, is unknown until the member has acknowledged one to this leader.
        let acknowledged = replication.get(number).copied().flatten();
        let lag = acknowledged.map(|id| log_end.saturating_sub(id.index + 1));
        Member {
            number: *number,
            address: node.addr.clone(),
            voter: voters.contains(number),
            leader,
            reachable: leader || last_contact.within(*number, REACHABLE_TIMEOUT),
            lag: if leader { Some(0) } else { lag },
        }
    };
    Some(membership.nodes().map(member).collect())
}

/// The next membership change; `None` if none is needed or it has to wait.
///
/// New members join as learners and become voters once all desired voters have caught up. A member
/// is removed only after it has stopped voting. So no voter is replaced by one that is not ready.
/// `joint` says that Raft is in the joint configuration of an unfinished change of the voters.
pub fn next_step(
    current_members: &[Member],
    joint: bool,
    wanted: &DesiredMembership,
) -> Option<ChangeMembers<u64, BasicNode>> {
    let by_number: BTreeMap<u64, &Member> =
        current_members.iter().map(|member| (member.number, member)).collect();
    let node = |address: &String| BasicNode { addr: address.clone() };

    // Update addresses first, because new members must be able to reach the existing ones.
    for (number, address) in &wanted.members {
        if by_number.get(number).is_some_and(|known| known.address != *address) {
            return Some(ChangeMembers::SetNodes(BTreeMap::from([(*number, node(address))])));
        }
    }

    for (number, address) in &wanted.members {
        if !by_number.contains_key(number) {
            return Some(ChangeMembers::AddNodes(BTreeMap::from([(*number, node(address))])));
        }
    }

    let voters: BTreeSet<u64> =
        current_members.iter().filter(|member| member.voter).map(|member| member.number).collect();
    // Repeating the change completes a joint configuration. An empty set of voters is never
    // applied, because it could form no quorum.
    let must_change_voters = joint || voters != wanted.voters;
    if must_change_voters && !wanted.voters.is_empty() {
        let is_ready = |number: &u64| by_number.get(number).copied().is_some_and(is_ready_to_vote);
        if !wanted.voters.iter().all(is_ready) {
            // Removals wait too, because an unwanted member may still be a voter.
            return None;
        }
        return Some(ChangeMembers::ReplaceAllVoters(wanted.voters.clone()));
    }

    // Only learners are left to remove, unless `wanted.voters` is empty. Even then no voter is
    // lost, because openraft refuses to remove one with `RemoveNodes`.
    let removed: BTreeSet<u64> =
        by_number.keys().filter(|number| !wanted.members.contains_key(number)).copied().collect();
    if removed.is_empty() { None } else { Some(ChangeMembers::RemoveNodes(removed)) }
}

fn is_ready_to_vote(member: &Member) -> bool {
    let has_caught_up = member.lag.is_some_and(|lag| lag <= MAX_PROMOTION_LAG);
    member.voter || (member.reachable && has_caught_up)
}

/// Applies the next membership change, if one is due; returns whether it did.
pub async fn step(
    raft: &Raft,
    last_contact: &LastContact,
    wanted: &DesiredMembership,
) -> Result<bool, String> {
    let change = {
        let metrics = raft.metrics();
        let current = metrics.borrow();
        let joint = current.membership_config.membership().get_joint_config().len() > 1;
        leader_view(&current, last_contact)
            .and_then(|current_members| next_step(&current_members, joint, wanted))
    };
    let Some(change) = change else { return Ok(false) };

    // A former voter keeps its replica until a later step removes it.
    let retain_as_learners = true;
    let changed = raft.change_membership(change.clone(), retain_as_learners).await;
    changed.map_err(|error| error.to_string())?;
    tracing::info!(?change, "changed the Raft membership");
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(number: u64, voter: bool, lag: u64) -> Member {
        let address = format!("h{number}:7601");
        Member { number, address, voter, leader: number == 1, reachable: true, lag: Some(lag) }
    }

    fn wanted(members: &[u64], voters: &[u64]) -> DesiredMembership {
        let address = |number: &u64| (*number, format!("h{number}:7601"));
        DesiredMembership {
            members: members.iter().map(address).collect(),
            voters: voters.iter().copied().collect(),
        }
    }

    fn voters(numbers: &[u64]) -> ChangeMembers<u64, BasicNode> {
        ChangeMembers::ReplaceAllVoters(numbers.iter().copied().collect())
    }

    #[test]
    fn no_learner_is_promoted_before_all_have_caught_up() {
        let three = wanted(&[1, 2, 3], &[1, 2, 3]);
        let alone = [member(1, true, 0)];
        let added = next_step(&alone, false, &three);
        assert!(matches!(added, Some(ChangeMembers::AddNodes(nodes)) if nodes.contains_key(&2)));
        let behind = [member(1, true, 0), member(2, false, 0), member(3, false, 5000)];
        assert_eq!(next_step(&behind, false, &three), None);
        let ready = [member(1, true, 0), member(2, false, 0), member(3, false, 7)];
        assert_eq!(next_step(&ready, false, &three), Some(voters(&[1, 2, 3])));
    }

    #[test]
    fn a_voter_leaves_once_its_successor_votes() {
        let lost = Member { reachable: false, ..member(3, true, 900) };
        let successor = wanted(&[1, 2, 4], &[1, 2, 4]);
        let behind = [member(1, true, 0), member(2, true, 0), lost.clone(), member(4, false, 5000)];
        assert_eq!(next_step(&behind, false, &successor), None);
        let ready = [member(1, true, 0), member(2, true, 0), lost.clone(), member(4, false, 0)];
        assert_eq!(next_step(&ready, false, &successor), Some(voters(&[1, 2, 4])));
        let voting = [
            member(1, true, 0),
            member(2, true, 0),
            Member { voter: false, ..lost },
            member(4, true, 0),
        ];
        let removed = next_step(&voting, false, &successor);
        assert_eq!(removed, Some(ChangeMembers::RemoveNodes(BTreeSet::from([3]))));
    }

    #[test]
    fn interrupted_joint_change_is_completed() {
        let current_members = [member(1, true, 0), member(2, true, 0), member(3, true, 0)];
        let all = wanted(&[1, 2, 3], &[1, 2, 3]);
        assert_eq!(next_step(&current_members, true, &all), Some(voters(&[1, 2, 3])));
        assert_eq!(next_step(&current_members, false, &all), None);
    }

    #[test]
    fn changed_address_is_updated() {
        let mut all = wanted(&[1, 2], &[1]);
        all.members.insert(2, "elsewhere:7601".to_owned());
        let step = next_step(&[member(1, true, 0), member(2, false, 0)], false, &all);
        assert!(
            matches!(step, Some(ChangeMembers::SetNodes(nodes)) if nodes[&2].addr == "elsewhere:7601")
        );
    }
}
