//! Filter for strict placement groups.

use novacron_model::group::{GroupPlace, GroupPolicy};

use super::{Site, Why, Wish};
use crate::group::place_on;
use crate::scheduler::wish::Beside;

pub(super) fn check<'a>(site: &'a Site, wish: &'a Wish<'a>) -> Result<(), Why<'a>> {
    let mut strict = wish.groups.iter().filter(|beside| !beside.group.spec.preferred);
    strict.try_for_each(|beside| keeps(site, beside))
}

fn keeps<'a>(site: &Site, beside: &'a Beside<'a>) -> Result<(), Why<'a>> {
    let (name, spec) = (beside.group.name(), &beside.group.spec);
    let place = place_on(&site.node, spec.over);
    let (word, there) = match spec.over {
        GroupPlace::Node => ("node", "there"),
        GroupPlace::Zone => ("zone", "in the same zone"),
    };
    match (spec.policy, place) {
        (GroupPolicy::AntiAffinity, None) => Err(Why::NoZone(name)),
        (GroupPolicy::AntiAffinity, Some(place)) => {
            let party = beside.others.get(place);
            party.map_or(Ok(()), |party| Err(Why::Apart(name, &party.first, there)))
        }
        (GroupPolicy::Affinity, place) => {
            let Some((elsewhere, _)) = beside.others.first_key_value() else { return Ok(()) };
            if place.is_some_and(|place| beside.others.contains_key(place)) {
                return Ok(());
            }
            Err(Why::Together(name, word, elsewhere))
        }
    }
}
