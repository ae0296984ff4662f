//! NUMA filter: checks that the VM's memory and CPUs fit in the node's cells under its NUMA policy.

use novacron_model::compute::vm::CellShare;

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::capacity::cells::{self, NumaMisfit};

/// Passes if the node as a whole is too small, because the capacity filter reports that.
pub(super) fn check<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let (left, asked) = (site.left(wish), site.size(wish));
    if left.memory < asked.memory || left.cpu < asked.cpu {
        return Ok(());
    }
    shares(site, wish).map(drop).map_err(Rejection::Cells)
}

/// The allocation that the VM would get in the node's cells.
pub(in crate::compute::scheduler) fn shares(
    site: &CandidateNode,
    wish: &PlacementRequest<'_>,
) -> Result<Vec<CellShare>, NumaMisfit> {
    let is_own = wish.own.as_ref().is_some_and(|(name, _)| **name == site.name);
    if !is_own || wish.own_cells.is_empty() {
        return cells::fit(&site.rooms, &wish.size);
    }
    let mut rooms = site.rooms.clone();
    cells::release_cells(&mut rooms, wish.own_cells);
    cells::fit(&rooms, &wish.size)
}
