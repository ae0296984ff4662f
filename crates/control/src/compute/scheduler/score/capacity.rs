//! Capacity score, by project policy: prefers the emptiest node (spread) or the fullest (binpack).

use novacron_model::tenancy::project::PlacementPolicy;

use super::{CandidateNode, PlacementRequest};

pub(super) const MOST: u32 = 1000;

pub(super) fn points(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    let (cpu, memory) = site.fullness(wish);
    match wish.ties.policy {
        // The scarcer resource determines how full the node is.
        PlacementPolicy::Spread => MOST - cpu.max(memory),
        PlacementPolicy::Binpack => MOST - waste(u32::midpoint(cpu, memory), site.neighbours(wish)),
    }
}

/// The penalty for free capacity, which shrinks with the number of VMs on the node: a node with few
/// VMs may soon become empty if it gets no more. `docs/benchmarks.md` compares this with other
/// rules.
fn waste(full: u32, neighbours: u64) -> u32 {
    let free = u64::from(MOST - full);
    u32::try_from((free * free / (neighbours + 1)).isqrt()).unwrap_or(MOST)
}
