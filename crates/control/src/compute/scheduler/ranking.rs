//! Cached node rankings per VM shape, updated incrementally as allocations change.
//!
//! Most VMs have one of a few sizes and no other constraints. For each such shape, all nodes are
//! scored once; after that, only the nodes that changed since the shape was last used.
//!
//! A shape includes every property of a VM that scores depend on; other VMs get no cached ranking.
//! The filters handle all other constraints: the caller walks down the ranking until a node passes
//! them.

use super::candidate::CandidateNode;
use super::constraints::PlacementConstraints;
use super::request::PlacementRequest;
use super::tournament::Tournament;
use super::{filter, score};
use crate::compute::capacity::cells::ResourceRequest;

/// Maximum number of cached shapes. The least recently used one is evicted.
const KINDS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Rankings {
    rankings: Vec<Ranking>,
    /// Indexes of the nodes that have changed, in order of change.
    changes: Vec<usize>,
}

#[derive(Debug)]
struct Ranking {
    size: ResourceRequest,
    parts: Vec<&'static str>,
    /// Only the constraints that scores depend on.
    ties: PlacementConstraints,
    cells: bool,
    /// How many entries of `changes` have been applied.
    seen: usize,
    /// The score of each node that can run a VM of this shape.
    points: Tournament,
}

impl Rankings {
    /// Records that a node has changed.
    pub fn touch(&mut self, site: usize) {
        self.changes.push(site);
    }

    /// Node indexes from best to worst, excluding nodes that cannot run a VM of this shape.
    pub fn of(
        &mut self,
        sites: &[CandidateNode],
        wish: &PlacementRequest<'_>,
    ) -> Option<impl Iterator<Item = usize>> {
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

    /// Adds a ranking, evicting the least recently used one if the cache is full.
    fn add(&mut self, sites: &[CandidateNode], wish: &PlacementRequest<'_>) -> usize {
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
    fn new(sites: &[CandidateNode], wish: &PlacementRequest<'_>, seen: usize) -> Self {
        let (on, holders) = (wish.ties.on.clone(), wish.ties.holders.clone());
        let ties = PlacementConstraints {
            on,
            holders,
            policy: wish.ties.policy,
            ..PlacementConstraints::default()
        };
        let (size, parts) = (wish.size, wish.parts.clone());
        let (cells, points) = (wish.cells, Tournament::default());
        let mut ranking = Self { size, parts, ties, cells, seen, points };
        ranking.points = Tournament::new(sites.iter().map(|site| ranking.judge(site)));
        ranking
    }

    fn is_for(&self, wish: &PlacementRequest<'_>) -> bool {
        self.size == wish.size
            && self.cells == wish.cells
            && self.ties.policy == wish.ties.policy
            && self.parts == wish.parts
            && self.ties.on == wish.ties.on
            && self.ties.holders == wish.ties.holders
    }

    fn follow(&mut self, sites: &[CandidateNode], changes: &[usize]) {
        // Consecutive changes often affect the same node; score it once.
        for same in changes[self.seen..].chunk_by(|one, next| one == next) {
            let points = self.judge(&sites[same[0]]);
            self.points.set(same[0], points);
        }
        self.seen = changes.len();
    }

    fn judge(&self, site: &CandidateNode) -> Option<u32> {
        let wish = PlacementRequest {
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
