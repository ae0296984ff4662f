//! Score for preferred placement groups. A fully satisfied rule outweighs the capacity and balance
//! scores.

use novacron_model::compute::group::GroupPolicy;

use super::{CandidateNode, PlacementRequest};
use crate::compute::group::location_of;
use crate::compute::scheduler::request::GroupConstraint;

pub(super) const MAX_POINTS: u32 = 2000;

/// The mean over the VM's groups.
pub(super) fn points(candidate: &CandidateNode, request: &PlacementRequest<'_>) -> u32 {
    let preferred = request.groups.iter().filter(|constraint| constraint.group.spec.preferred);
    let (sum, count) = preferred.fold((0_u64, 0_u64), |(sum, count), constraint| {
        (
            sum + u64::from(MAX_POINTS) * u64::from(satisfaction(candidate, constraint)) / 1000,
            count + 1,
        )
    });
    u32::try_from(sum / count.max(1)).unwrap_or(MAX_POINTS)
}

/// How well the rule would be satisfied, in thousandths.
fn satisfaction(candidate: &CandidateNode, constraint: &GroupConstraint<'_>) -> u32 {
    let place = location_of(&candidate.node, constraint.group.spec.over);
    let here =
        place.and_then(|place| constraint.others.get(place)).map_or(0, |members| members.count);
    match constraint.group.spec.policy {
        GroupPolicy::AntiAffinity => 1000 / (1 + 3 * here),
        GroupPolicy::Affinity => {
            let total: u32 = constraint.others.values().map(|members| members.count).sum();
            1000 * here / total.max(1)
        }
    }
}
