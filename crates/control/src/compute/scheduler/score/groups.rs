//! Score for preferred placement groups. A fully satisfied rule outweighs the capacity and balance
//! scores.

use novacron_model::compute::group::GroupPolicy;

use super::{CandidateNode, PlacementRequest};
use crate::compute::group::location_of;
use crate::compute::scheduler::request::GroupConstraint;

pub(super) const MAX_POINTS: u32 = 2000;

/// The mean over the VM's preferred groups.
pub(super) fn points(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> u32 {
    let mut sum = 0_u64;
    let mut count = 0_u64;
    for constraint in &request.groups {
        if constraint.group.spec.preferred {
            sum += u64::from(MAX_POINTS) * u64::from(satisfaction(candidate, constraint)) / 1000;
            count += 1;
        }
    }
    u32::try_from(sum / count.max(1)).unwrap_or(MAX_POINTS)
}

/// How well the rule would be satisfied, in thousandths.
fn satisfaction(candidate: &CandidateNode, constraint: &GroupConstraint<'_>) -> u32 {
    let location = location_of(&candidate.node, constraint.group.spec.over);
    let members = location.and_then(|location| constraint.others.get(location));
    let members_here = members.map_or(0, |members| members.count);

    match constraint.group.spec.policy {
        // The first member at the same location costs three quarters of the points.
        GroupPolicy::AntiAffinity => 1000 / (1 + 3 * members_here),
        GroupPolicy::Affinity => {
            let total: u32 = constraint.others.values().map(|members| members.count).sum();
            1000 * members_here / total.max(1)
        }
    }
}
