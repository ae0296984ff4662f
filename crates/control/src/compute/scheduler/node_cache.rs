//! The scheduler's cache of all nodes: the stored state plus the placements decided since it was
//! read.
//!
//! ```text
//!  state ─▶ follow: reads changes ─▶ best, hold, best, hold … ─▶ turn ─▶ next state ─▶ follow …
//! ```
//!
//! Data cached from earlier states saves work and never changes a result. Tentative placements are
//! discarded with the next state, which contains them if they were committed.

use novacron_model::compute::group::GroupPlace;
use novacron_model::{Object, Vm};
use novacron_store::Snapshot;
use uuid::Uuid;

use super::candidate::{self, CandidateNode};
use super::constraints::PlacementConstraints;
use super::place::unfit;
use super::ranking::Rankings;
use super::rejection::Rejection;
use super::request::PlacementRequest;
use super::{filter, score};
use crate::compute::group;

#[derive(Debug, Default)]
pub(crate) struct NodeCache {
    /// The candidate nodes, sorted by name.
    sites: Vec<CandidateNode>,
    rankings: Rankings,
    /// Group members placed since the state was read: (group, VM, index in `sites`).
    joined: Vec<(Uuid, String, usize)>,
    is_read: bool,
    has_cells: bool,
}

impl NodeCache {
    pub fn of(at: &Snapshot) -> Self {
        let mut fleet = Self::default();
        fleet.follow(at);
        fleet
    }

    /// Starts a new round: the next [`Self::follow`] reads its snapshot.
    pub fn turn(&mut self) {
        self.is_read = false;
    }

    /// Refreshes the cache from a snapshot, once after each [`Self::turn`].
    pub fn follow(&mut self, at: &Snapshot) {
        if std::mem::replace(&mut self.is_read, true) {
            return;
        }
        self.joined.clear();
        let marks = candidate::marks(at);
        let known = self.sites.iter().map(|site| site.name.as_str());
        if known.eq(marks.iter().map(|(name, _)| *name)) {
            for (number, (_, mark)) in marks.into_iter().enumerate() {
                if self.sites[number].follow(at, mark) {
                    self.rankings.touch(number);
                }
            }
        } else {
            self.rankings = Rankings::default();
            self.sites = marks
                .into_iter()
                .filter_map(|(name, mark)| CandidateNode::of(at, name, mark))
                .collect();
        }
        self.has_cells = self.sites.iter().any(|site| site.rooms.len() > 1);
    }

    pub fn candidate_nodes(&self) -> &[CandidateNode] {
        &self.sites
    }

    /// The feasible node with the highest score; ties go to the first by name.
    pub fn best(&mut self, wish: &PlacementRequest<'_>) -> Option<&CandidateNode> {
        let sites = &self.sites;
        let fits = |site: &&CandidateNode| filter::check(site, wish).is_ok();
        if let Some(ranked) = self.rankings.of(sites, wish) {
            return ranked.map(|number| &sites[number]).find(fits);
        }
        sites.iter().rev().filter(fits).max_by_key(|site| score::sum(site, wish))
    }

    /// The nodes that do not fit, each with the first reason against it.
    pub fn against<'a>(
        &'a self,
        wish: &'a PlacementRequest<'_>,
    ) -> impl Iterator<Item = (&'a CandidateNode, Rejection<'a>)> {
        self.sites.iter().filter_map(move |site| Some((site, filter::check(site, wish).err()?)))
    }

    /// Why no node fits, a reason for each.
    pub fn unfit(&self, wish: &PlacementRequest<'_>) -> String {
        let reasons = self.against(wish).map(|(site, why)| (&site.name, why));
        unfit(self.sites.len(), reasons)
    }

    /// Whether any schedulable node supports this machine feature.
    pub fn offers(&self, part: &str) -> bool {
        self.sites.iter().any(|site| site.shut.is_none() && !filter::machine::lacks(site, part))
    }

    /// Whether this node, or any node in this zone, is schedulable.
    pub fn is_open(&self, place: &str, over: GroupPlace) -> bool {
        let here = |site: &CandidateNode| group::place_on(&site.node, over) == Some(place);
        self.sites.iter().any(|site| site.shut.is_none() && here(site))
    }

    /// Adds the group members placed since the state was read to a VM's constraints.
    pub fn join(&self, ties: &mut PlacementConstraints) {
        for company in &mut ties.companies {
            let uid = company.group.meta.uid;
            for (_, vm, number) in self.joined.iter().filter(|(group, ..)| *group == uid) {
                company.add(vm, &self.sites[*number].node);
            }
        }
    }

    /// Tentatively reserves a VM's resources on a node.
    pub fn hold(&mut self, node: &str, vm: &Object<Vm>, wish: &PlacementRequest<'_>) {
        let Some(number) = self.number(node) else { return };
        let site = &mut self.sites[number];
        site.hold(wish);
        self.rankings.touch(number);
        let groups = wish.groups.iter().map(|beside| beside.group.meta.uid);
        self.joined.extend(groups.map(|group| (group, vm.name().to_owned(), number)));
    }

    /// Undoes a reservation made by [`Self::hold`].
    pub fn release(&mut self, node: &str, wish: &PlacementRequest<'_>) {
        if let Some(number) = self.number(node) {
            self.sites[number].release(wish);
            self.rankings.touch(number);
        }
    }

    /// Whether some node has several NUMA cells.
    pub fn has_cells(&self) -> bool {
        self.has_cells
    }

    /// Treats a node as unschedulable.
    pub fn shut(&mut self, node: &str, why: Rejection<'static>) {
        if let Some(number) = self.number(node) {
            self.sites[number].shut(why);
            self.rankings.touch(number);
        }
    }

    fn number(&self, node: &str) -> Option<usize> {
        self.sites.binary_search_by(|site| site.name.as_str().cmp(node)).ok()
    }
}
