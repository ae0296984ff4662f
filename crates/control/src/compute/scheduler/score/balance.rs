//! Resource balance score: prefers nodes whose CPU and memory fill evenly, so that neither is
//! stranded.

use super::{CandidateNode, PlacementRequest};

pub(super) const MAX_POINTS: u32 = 250;

pub(super) fn points(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> u32 {
    let (cpu, memory) = candidate.utilization(request);
    MAX_POINTS - cpu.abs_diff(memory) / (1000 / MAX_POINTS)
}
