//! The nodes in the order in which they suit VMs of one kind, kept while nodes fill and empty.
//!
//! Most VMs have one of a few sizes and ask for nothing else. For each such kind all nodes are judged
//! once, and from then on only those that have changed since the kind was asked for last.
//!
//! A kind has all of a VM that scores look at, or there is no ranking for it. What else speaks against
//! a node is up to the filters: whoever asks goes down the ranking until they let him.

use super::site::Site;
use super::ties::Ties;
use super::tournament::Tournament;
use super::wish::Wish;
use super::{filter, score};
use crate::capacity::cells::Ask;

/// Kinds that are remembered; of more, those that were asked for last.
const KINDS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Rankings {
    rankings: Vec<Ranking>,
    /// Numbers of the sites that have changed, in the order in which they did.
    changes: Vec<usize>,
}

#[derive(Debug)]
struct Ranking {
    size: Ask,
    parts: Vec<&'static str>,
    /// Nothing but what scores look at.
    ties: Ties,
    cells: bool,
    /// How many of the changes are in here.
    seen: usize,
    /// The points of each site on which such a VM can run.
    points: Tournament,
}

impl Rankings {
    /// A site is not as it was.
    pub fn touch(&mut self, site: usize) {
        self.changes.push(site);
    }

    /// Numbers of the sites from the best to the worst, without those on which no VM of this kind can
    /// run.
    pub fn of(&mut self, sites: &[Site], wish: &Wish<'_>) -> Option<impl Iterator<Item = usize>> {
        if wish.own.is_some() || wish.groups.iter().any(|beside| beside.group.spec.preferred) {
            return None;
        }
        if self.changes.len() > 16 * sites.len().max(64) {
            *self = Self::default();
        }
        let known = self.rankings.iter().position(|ranking| ranking.is_for(wish));
        let number = known.unwrap_or_else(|| self.add(sites, wish));
        let ranking = &mut self.rankings[number];
        ranking.follow(sites, &self.changes);
        Some(ranking.points.ranked())
    }

    /// Where there are too many, the one that was asked for least recently makes room.
    fn add(&mut self, sites: &[Site], wish: &Wish<'_>) -> usize {
        if self.rankings.len() >= KINDS {
            let oldest = self.rankings.iter().enumerate().min_by_key(|(_, ranking)| ranking.seen);
            let oldest = oldest.map_or(0, |(number, _)| number);
            self.rankings.swap_remove(oldest);
        }
        self.rankings.push(Ranking::new(sites, wish, self.changes.len()));
        self.rankings.len() - 1
    }
}

impl Ranking {
    fn new(sites: &[Site], wish: &Wish<'_>, seen: usize) -> Self {
        let (on, holders) = (wish.ties.on.clone(), wish.ties.holders.clone());
        let ties = Ties { on, holders, policy: wish.ties.policy, ..Ties::default() };
        let (size, parts) = (wish.size, wish.parts.clone());
        let (cells, points) = (wish.cells, Tournament::default());
        let mut ranking = Self { size, parts, ties, cells, seen, points };
        ranking.points = Tournament::new(sites.iter().map(|site| ranking.judge(site)));
        ranking
    }

    fn is_for(&self, wish: &Wish<'_>) -> bool {
        self.size == wish.size
            && self.cells == wish.cells
            && self.ties.policy == wish.ties.policy
            && self.parts == wish.parts
            && self.ties.on == wish.ties.on
            && self.ties.holders == wish.ties.holders
    }

    fn follow(&mut self, sites: &[Site], changes: &[usize]) {
        // VMs often fill one site after the other.
        for same in changes[self.seen..].chunk_by(|one, next| one == next) {
            let points = self.judge(&sites[same[0]]);
            self.points.set(same[0], points);
        }
        self.seen = changes.len();
    }

    fn judge(&self, site: &Site) -> Option<u32> {
        let wish = Wish {
            size: self.size,
            ties: &self.ties,
            parts: self.parts.clone(),
            groups: Vec::new(),
            own: None,
            own_cells: &[],
            cells: self.cells,
        };
        filter::check(site, &wish).is_ok().then(|| score::sum(site, &wish))
    }
}
