//! NUMA score: prefers nodes where the VM's memory and CPUs fit in one cell.

use novacron_model::compute::vm::NumaPolicy;

use super::{CandidateNode, PlacementRequest};
use crate::compute::scheduler::filter::numa::shares;

pub(super) const MOST: u32 = 500;

/// Decreases with each cell that the VM spans, unless it asks for interleaving. Zero if no node has
/// several cells.
pub(super) fn points(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    if !wish.cells {
        return 0;
    }
    let spread = match wish.size.numa {
        NumaPolicy::Interleave => 1,
        _ => shares(site, wish).map_or(1, |shares| shares.len().max(1)),
    };
    MOST / u32::try_from(spread).unwrap_or(MOST)
}
