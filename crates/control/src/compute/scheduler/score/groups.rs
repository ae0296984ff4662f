//! Score for preferred placement groups. A fully satisfied rule outweighs the capacity and balance
//! scores.

use novacron_model::compute::group::GroupPolicy;

use super::{CandidateNode, PlacementRequest};
use crate::compute::group::place_on;
use crate::compute::scheduler::request::GroupConstraint;

pub(super) const MOST: u32 = 2000;

/// The mean over the VM's groups.
pub(super) fn points(site: &CandidateNode, wish: &PlacementRequest<'_>) -> u32 {
    let preferred = wish.groups.iter().filter(|beside| beside.group.spec.preferred);
    let (sum, count) = preferred.fold((0_u64, 0_u64), |(sum, count), beside| {
        (sum + u64::from(MOST) * u64::from(kept(site, beside)) / 1000, count + 1)
    });
    u32::try_from(sum / count.max(1)).unwrap_or(MOST)
}

/// How well the rule would be satisfied, in thousandths.
fn kept(site: &CandidateNode, beside: &GroupConstraint<'_>) -> u32 {
    let place = place_on(&site.node, beside.group.spec.over);
    let here = place.and_then(|place| beside.others.get(place)).map_or(0, |party| party.count);
    match beside.group.spec.policy {
        GroupPolicy::AntiAffinity => 1000 / (1 + 3 * here),
        GroupPolicy::Affinity => {
            let all: u32 = beside.others.values().map(|party| party.count).sum();
            1000 * here / all.max(1)
        }
    }
}
