//! Image locality score. A node fetches each image only once, so the weight is small: it breaks
//! near ties without piling VMs onto the first node.

use super::{CandidateNode, PlacementRequest};

pub(super) const MOST: u32 = 5;

pub(super) fn points(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    let holders = &wish.ties.holders;
    let has_all = !holders.is_empty() && holders.iter().all(|nodes| nodes.contains(&site.name));
    if has_all { MOST } else { 0 }
}
