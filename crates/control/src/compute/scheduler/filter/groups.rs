//! Filter for strict placement groups.

use novacron_model::compute::group::{GroupPlace, GroupPolicy};

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::group::place_on;
use crate::compute::scheduler::request::GroupConstraint;

pub(super) fn check<'a>(
    site: &'a CandidateNode,
    wish: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let mut strict = wish.groups.iter().filter(|beside| !beside.group.spec.preferred);
    strict.try_for_each(|beside| keeps(site, beside))
}

fn keeps<'a>(site: &CandidateNode, beside: &'a GroupConstraint<'a>) -> Result<(), Rejection<'a>> {
    let (name, spec) = (beside.group.name(), &beside.group.spec);
    let place = place_on(&site.node, spec.over);
    let (word, there) = match spec.over {
        GroupPlace::Node => ("node", "there"),
        GroupPlace::Zone => ("zone", "in the same zone"),
    };
    match (spec.policy, place) {
        (GroupPolicy::AntiAffinity, None) => Err(Rejection::NoZone(name)),
        (GroupPolicy::AntiAffinity, Some(place)) => {
            let party = beside.others.get(place);
            party.map_or(Ok(()), |party| Err(Rejection::Apart(name, &party.first, there)))
        }
        (GroupPolicy::Affinity, place) => {
            let Some((elsewhere, _)) = beside.others.first_key_value() else { return Ok(()) };
            if place.is_some_and(|place| beside.others.contains_key(place)) {
                return Ok(());
            }
            Err(Rejection::Together(name, word, elsewhere))
        }
    }
}
