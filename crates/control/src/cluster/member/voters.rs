//! Voter selection.
//!
//! Members whose role requires a vote always vote. Eligible members fill the set up to 1, 3, 5 or
//! 7, the largest size that there are candidates for: an even number of voters tolerates no more
//! failures than the odd number below it.

use std::collections::BTreeSet;

use novacron_model::cluster::member::MemberRole;

/// More than seven voters commit more slowly and tolerate more failures than anyone plans for.
const VOTERS_MAX: usize = 7;

/// The properties of a member that voter selection uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate<'a> {
    pub number: u64,
    pub role: MemberRole,
    pub zone: Option<&'a str>,
    /// An unreachable member is not made a voter, which would only raise the quorum. An existing
    /// voter does not lose its vote for being unreachable.
    pub reachable: bool,
}

/// Returns the numbers of the members that should vote, given the `current` voters. Prefers current
/// voters, then zones with the fewest voters, then the lowest number. A zone with two more voters
/// than another gives one up. The result is empty only if `current` is empty and no member may
/// vote.
pub fn voters(members: &[Candidate<'_>], current: &BTreeSet<u64>) -> BTreeSet<u64> {
    let votes = |member: &Candidate<'_>| current.contains(&member.number);
    let eligible = members.iter().filter(|member| member.role.may_vote());
    let eligible = eligible.filter(|member| member.reachable || votes(member));
    let (mandatory, optional): (Vec<_>, Vec<_>) =
        eligible.copied().partition(|member| member.role.must_vote());

    let target = voter_count(mandatory.len() + optional.len());
    let mut chosen = VoterSet::default();
    chosen.fill(mandatory, VOTERS_MAX, current);
    chosen.fill(optional.clone(), target.max(chosen.minimum_count()), current);
    chosen.spread_over_zones(&optional, current);

    if chosen.members.is_empty() {
        return current.clone();
    }
    chosen.members.iter().map(|member| member.number).collect()
}

/// The largest valid voter count for this many candidates.
fn voter_count(candidates: usize) -> usize {
    let count = candidates.min(VOTERS_MAX);
    if count > 0 && count.is_multiple_of(2) { count - 1 } else { count }
}

#[derive(Default)]
struct VoterSet<'a> {
    members: Vec<Candidate<'a>>,
}

impl<'a> VoterSet<'a> {
    /// The minimum voter count, given the mandatory voters chosen so far. Witnesses never form the
    /// whole voter set if another member may vote. A single mandatory voter gets a second one:
    /// replacing the existing voter would tolerate no more failures.
    fn minimum_count(&self) -> usize {
        let count = self.members.len();
        let has_only_witnesses =
            count > 0 && self.members.iter().all(|member| member.role == MemberRole::Witness);
        let needs_another = count == 1 || has_only_witnesses;
        (count + usize::from(needs_another)).min(VOTERS_MAX)
    }

    /// Adds the best candidates from `from` until there are `target` voters.
    fn fill(&mut self, mut from: Vec<Candidate<'a>>, target: usize, current: &BTreeSet<u64>) {
        while self.members.len() < target {
            let rank = |member: &Candidate<'a>| {
                let new = !current.contains(&member.number);
                (new, !member.reachable, self.voters_in_zone(member), member.number)
            };
            let best = from.iter().enumerate().min_by_key(|(_, member)| rank(member));
            let Some((position, _)) = best else { return };
            self.members.push(from.swap_remove(position));
        }
    }

    /// Moves votes to zones with fewer voters, because nodes become voters before their zones are
    /// set. Swaps one for one and only to reachable members, so an existing quorum is preserved.
    /// `optional` are the members that may vote but need not, and `current` are the numbers of
    /// Raft's present voters.
    fn spread_over_zones(&mut self, optional: &[Candidate<'a>], current: &BTreeSet<u64>) {
        loop {
            let zoned = optional.iter().filter(|member| member.zone.is_some());
            let (voting, non_voting): (Vec<_>, Vec<_>) =
                zoned.copied().partition(|member| self.members.contains(member));

            // The zone with the most voters gives up a vote, preferably an unreachable member's.
            let from = voting.iter().max_by_key(|member| {
                (self.voters_in_zone(member), !member.reachable, member.number)
            });
            let Some(from) = from else { return };

            // The zone with the fewest gets it, preferably for a member that votes in Raft already.
            let reachable = non_voting.iter().filter(|member| member.reachable);
            let to = reachable.min_by_key(|member| {
                (self.voters_in_zone(member), !current.contains(&member.number), member.number)
            });
            let Some(to) = to else { return };

            // With a difference of one, the vote would move back and forth for ever.
            if self.voters_in_zone(from) < self.voters_in_zone(to) + 2 {
                return;
            }
            self.members.retain(|member| member != from);
            self.members.push(*to);
        }
    }

    /// The number of voters in a member's zone.
    fn voters_in_zone(&self, member: &Candidate<'_>) -> usize {
        self.members.iter().filter(|voter| voter.zone == member.zone).count()
    }
}
