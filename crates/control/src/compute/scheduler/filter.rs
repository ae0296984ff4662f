//! Filters decide where a VM can run. Each checks one condition and returns why a node fails it.

pub(super) mod capacity;
pub(super) mod groups;
pub(super) mod machine;
pub(super) mod networks;
pub(super) mod node_selector;
pub(super) mod numa;
pub(super) mod storage;

use super::candidate::CandidateNode;
use super::rejection::Rejection;
use super::request::PlacementRequest;

type Filter = for<'a> fn(&'a CandidateNode, &'a PlacementRequest<'a>) -> Result<(), Rejection<'a>>;

/// Ordered by usefulness to the user: if a VM's disks are elsewhere, no other reason matters.
static FILTERS: [Filter; 12] = [
    barred,
    storage::beside,
    takes_vms,
    machine::check,
    storage::reached,
    storage::taken,
    networks::check,
    node_selector::check,
    groups::check,
    capacity::memory,
    capacity::cpus,
    numa::check,
];

/// The first reason against a node.
pub(super) fn check<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'_>,
) -> Result<(), Rejection<'a>> {
    FILTERS.iter().try_for_each(|filter| filter(site, wish))
}

/// All reasons against a node.
pub(super) fn all<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'_>,
) -> impl Iterator<Item = Rejection<'a>> {
    FILTERS.iter().filter_map(move |filter| filter(site, wish).err())
}

/// Rejects the nodes that the caller has excluded.
fn barred<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let barred = wish.ties.barred.iter().find(|(node, _)| *node == site.name);
    barred.map_or(Ok(()), |(_, why)| Err(Rejection::Said(why)))
}

fn takes_vms<'a>(
    site: &'a CandidateNode,
    _wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    site.shut.clone().map_or(Ok(()), Err)
}
