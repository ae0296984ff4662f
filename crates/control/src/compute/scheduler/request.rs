//! A placement request: the properties of a VM that the scheduler uses.

use std::collections::BTreeMap;

use novacron_model::compute::group::GroupPolicy;
use novacron_model::compute::vm::CellShare;
use novacron_model::{Group, Name, Object, Vm};

use super::constraints::PlacementConstraints;
use super::node_cache::NodeCache;
use crate::compute::capacity::Capacity;
use crate::compute::capacity::cells::ResourceRequest;
use crate::compute::group::{GroupMembers, MembersAtLocation};

#[derive(Debug, Clone)]
pub(crate) struct PlacementRequest<'a> {
    pub size: ResourceRequest,
    pub ties: &'a PlacementConstraints,
    /// Required machine features that at least one node supports. If no node supports a feature,
    /// the VM is placed anywhere and reports the error when it starts.
    pub parts: Vec<&'static str>,
    pub groups: Vec<GroupConstraint<'a>>,
    /// The VM's current node and its allocation there.
    pub own: Option<(&'a Name, Capacity)>,
    /// The VM's allocation in the NUMA cells of its current node.
    pub own_cells: &'a [CellShare],
    /// Some nodes have several NUMA cells.
    pub cells: bool,
}

/// One of the VM's placement groups, as the scheduler uses it.
#[derive(Debug, Clone)]
pub(crate) struct GroupConstraint<'a> {
    pub group: &'a Object<Group>,
    /// The locations of the other members. Affinity ignores members on unschedulable nodes, so the
    /// first VM to move leads the others.
    pub others: BTreeMap<&'a str, &'a MembersAtLocation>,
}

impl<'a> GroupConstraint<'a> {
    fn of(fleet: &NodeCache, company: &'a GroupMembers) -> Self {
        let spec = &company.group.spec;
        let stay = |place: &str| {
            spec.policy == GroupPolicy::AntiAffinity || fleet.is_open(place, spec.over)
        };
        let others = company.others.iter().map(|(place, party)| (place.as_str(), party));
        Self { group: &company.group, others: others.filter(|(place, _)| stay(place)).collect() }
    }
}

impl<'a> PlacementRequest<'a> {
    pub fn of(fleet: &NodeCache, vm: &'a Object<Vm>, ties: &'a PlacementConstraints) -> Self {
        let placement = vm.status.placement.as_ref();
        let own = placement.and_then(|placement| {
            let held = Capacity { cpu: placement.cpu, memory: placement.memory };
            Some((placement.node.as_ref()?, held))
        });
        let parts = ties.parts.iter().copied().filter(|part| fleet.offers(part));
        Self {
            size: ResourceRequest::of(&vm.spec),
            parts: parts.collect(),
            groups: ties.companies.iter().map(|each| GroupConstraint::of(fleet, each)).collect(),
            ties,
            own,
            own_cells: placement.map(|placement| &*placement.cells).unwrap_or_default(),
            cells: fleet.has_cells(),
        }
    }
}
