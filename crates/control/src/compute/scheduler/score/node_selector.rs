//! Score for the VM's preferred zone and labels. It outweighs the capacity and balance scores.

use super::{CandidateNode, PlacementRequest};
use crate::compute::scheduler::filter::node_selector::matches;

pub(super) const MAX_POINTS: u32 = 2000;

pub(super) fn points(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> u32 {
    let wanted = request.constraints.on.as_ref().filter(|on| on.preferred);
    if wanted.is_some_and(|on| matches(candidate, on).is_ok()) { MAX_POINTS } else { 0 }
}
