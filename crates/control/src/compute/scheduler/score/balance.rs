//! Resource balance score: prefers nodes whose CPU and memory fill evenly, so that neither is
//! stranded.

use super::{CandidateNode, PlacementRequest};

pub(super) const MOST: u32 = 250;

pub(super) fn points(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    let (cpu, memory) = site.fullness(wish);
    MOST - cpu.abs_diff(memory) / (1000 / MOST)
}
