//! Score for the VM's preferred zone and labels. It outweighs the capacity and balance scores.

use super::{CandidateNode, PlacementRequest};
use crate::compute::scheduler::filter::node_selector::matches;

pub(super) const MOST: u32 = 2000;

pub(super) fn points(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    let wanted = wish.ties.on.as_ref().filter(|on| on.preferred);
    if wanted.is_some_and(|on| matches(site, on).is_ok()) { MOST } else { 0 }
}
