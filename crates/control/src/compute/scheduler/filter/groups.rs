//! Filter for strict placement groups.

use novacron_model::compute::group::{GroupPolicy, GroupTopology};

use super::{CandidateNode, PlacementRequest, Rejection};
use crate::compute::group::location_of;
use crate::compute::scheduler::request::GroupConstraint;

pub(super) fn check<'a>(
    candidate: &'a CandidateNode,
    request: &'a PlacementRequest<'a>,
) -> Result<(), Rejection<'a>> {
    let mut strict = request.groups.iter().filter(|constraint| !constraint.group.spec.preferred);
    strict.try_for_each(|constraint| check_group(candidate, request, constraint))
}

/// Checks that the VM would keep one group's rule on this node. A location is a node or a zone,
/// depending on the group, and `constraint.others` holds the locations of the group's other VMs.
fn check_group<'a>(
    candidate: &CandidateNode,
    request: &PlacementRequest<'_>,
    constraint: &'a GroupConstraint<'a>,
) -> Result<(), Rejection<'a>> {
    let name = constraint.group.name();
    let spec = &constraint.group.spec;
    let location = location_of(&candidate.node, spec.over);
    let (domain, relation) = match spec.over {
        GroupTopology::Node => ("node", "there"),
        GroupTopology::Zone => ("zone", "in the same zone"),
    };

    match (spec.policy, location) {
        // A node without a zone cannot be shown to be in another zone than the other VMs.
        (GroupPolicy::AntiAffinity, None) => Err(Rejection::NoZone(name)),
        (GroupPolicy::AntiAffinity, Some(location)) => match constraint.others.get(location) {
            Some(members) => Err(Rejection::AntiAffinity(name, &members.first, relation)),
            None => Ok(()),
        },
        (GroupPolicy::Affinity, location) => {
            let Some((elsewhere, _)) = constraint.others.first_key_value() else {
                // This VM is the first member, and decides the group's location. If the group is by
                // zone and the cluster has zones (`has_zones`), it needs a node in a zone, or no
                // other member could join it. A VM that has a node is exempt, so that one outside
                // all zones can still fail over.
                let needs_zone = constraint.has_zones && request.current.is_none();
                if needs_zone && location.is_none() {
                    return Err(Rejection::NoZone(name));
                }
                return Ok(());
            };

            // If the group is split already, the location of any of its VMs is accepted.
            if location.is_some_and(|location| constraint.others.contains_key(location)) {
                return Ok(());
            }
            Err(Rejection::Affinity(name, domain, elsewhere))
        }
    }
}
