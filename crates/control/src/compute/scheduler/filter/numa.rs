//! NUMA filter: checks that the VM's memory and CPUs fit in the node's cells under its NUMA policy.

use novacron_model::compute::vm::CellShare;

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::capacity::cells::{self, CellCapacity, NumaMisfit};

/// Passes if the node as a whole is too small, because the capacity filter reports that.
pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    if !candidate.has_room(request) {
        return Ok(());
    }
    shares(candidate, request).map(drop).map_err(Rejection::Cells)
}

/// The allocation that the VM would get in the node's cells.
pub(in crate::compute::scheduler) fn shares(
    candidate: &CandidateNode,
    request: &PlacementRequest<'_>,
) -> Result<Vec<CellShare>, NumaMisfit> {
    if request.constraints.released {
        return Ok(Vec::new());
    }

    let devices = super::devices::assigned(candidate, request).unwrap_or_default();
    let fit = |capacities: &[CellCapacity]| {
        if let Some(shares) = cells::fit_near(capacities, &request.size, &devices) {
            return Ok(shares);
        }
        cells::fit(capacities, &request.size)
    };
    if !candidate.is_current_node(request) || request.current_cells.is_empty() {
        return fit(&candidate.cells);
    }

    // On the VM's own node, its present allocation counts as free.
    let mut cells = candidate.cells.clone();
    cells::release_cells(&mut cells, request.current_cells);
    fit(&cells)
}
