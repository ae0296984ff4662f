//! Voter selection.
//!
//! Members whose role requires a vote always vote. Eligible members fill the set up to 1, 3, 5 or
//! 7, the largest size that there are candidates for: an even number of voters tolerates no more
//! failures than the odd number below it.

use std::collections::BTreeSet;

use novacron_model::cluster::member::MemberRole;

/// More than seven voters commit more slowly and tolerate more failures than anyone plans for.
const MOST: usize = 7;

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
    let fit = members.iter().filter(|member| member.role.may_vote());
    let fit = fit.filter(|member| member.reachable || votes(member));
    let (forced, spare): (Vec<_>, Vec<_>) = fit.copied().partition(|it| it.role.must_vote());
    let target = largest(forced.len() + spare.len());
    let mut chosen = Chosen::default();
    chosen.fill(forced, MOST, current);
    chosen.fill(spare.clone(), target.max(chosen.company()), current);
    chosen.spread(&spare, current);
    if chosen.members.is_empty() {
        return current.clone();
    }
    chosen.members.iter().map(|member| member.number).collect()
}

/// The largest valid voter count for this many candidates.
fn largest(candidates: usize) -> usize {
    let most = candidates.min(MOST);
    most - usize::from(most.is_multiple_of(2) && most > 0)
}

#[derive(Default)]
struct Chosen<'a> {
    members: Vec<Candidate<'a>>,
}

impl<'a> Chosen<'a> {
    /// The minimum voter count, given the mandatory voters chosen so far. Witnesses never form the
    /// whole voter set if another member may vote. A single mandatory voter gets a second one:
    /// replacing the existing voter would tolerate no more failures.
    fn company(&self) -> usize {
        let witnesses = self.members.iter().all(|member| member.role == MemberRole::Witness);
        let more = self.members.len() == 1 || (witnesses && !self.members.is_empty());
        (self.members.len() + usize::from(more)).min(MOST)
    }

    /// Adds the best candidates from `from` until there are `target` voters.
    fn fill(&mut self, mut from: Vec<Candidate<'a>>, target: usize, current: &BTreeSet<u64>) {
        while self.members.len() < target {
            let rank = |member: &Candidate<'a>| {
                let new = !current.contains(&member.number);
                (new, !member.reachable, self.beside(member), member.number)
            };
            let best = from.iter().enumerate().min_by_key(|(_, member)| rank(member));
            let Some((place, _)) = best else { return };
            self.members.push(from.swap_remove(place));
        }
    }

    /// Moves votes to zones with fewer voters, because nodes become voters before their zones are
    /// set. Swaps one for one and only to reachable members, so an existing quorum is preserved.
    fn spread(&mut self, spare: &[Candidate<'a>], current: &BTreeSet<u64>) {
        loop {
            let zoned = spare.iter().filter(|member| member.zone.is_some());
            let (voting, idle): (Vec<_>, Vec<_>) =
                zoned.copied().partition(|member| self.members.contains(member));
            let from = voting.iter().max_by_key(|it| (self.beside(it), !it.reachable, it.number));
            let idle = idle.iter().filter(|member| member.reachable);
            let to =
                idle.min_by_key(|it| (self.beside(it), !current.contains(&it.number), it.number));
            let (Some(from), Some(to)) = (from, to) else { return };
            if self.beside(from) < self.beside(to) + 2 {
                return;
            }
            self.members.retain(|member| member != from);
            self.members.push(*to);
        }
    }

    /// The number of voters in a member's zone.
    fn beside(&self, member: &Candidate<'_>) -> usize {
        self.members.iter().filter(|it| it.zone == member.zone).count()
    }
}
