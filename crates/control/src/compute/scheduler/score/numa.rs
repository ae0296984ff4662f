//! NUMA score: prefers nodes where the VM's memory and CPUs fit in one cell.

use novacron_model::compute::vm::NumaPolicy;

use super::{CandidateNode, PlacementRequest};
use crate::compute::scheduler::filter::numa::shares;

pub(super) const MAX_POINTS: u32 = 500;

/// Decreases with each cell that the VM spans, unless it asks for interleaving. Zero if no node has
/// several cells.
pub(super) fn points(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> u32 {
    if !request.has_cells {
        return 0;
    }

    let spanned_cells = match request.size.numa {
        NumaPolicy::Interleave => 1,
        _ => shares(candidate, request).map_or(1, |shares| shares.len().max(1)),
    };
    MAX_POINTS / u32::try_from(spanned_cells).unwrap_or(MAX_POINTS)
}
