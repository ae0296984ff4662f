//! Placement groups: admission, and the locations of their VMs.
//!
//! For each of the VM's groups, a placement record has [`location_index`] index rows for its node
//! and zone. Strict anti-affinity is a precondition on these rows: of two conflicting concurrent
//! placements, one is rejected and planned again. Placements under strict affinity write the
//! group's [`AFFINITY_LOCK`] section, which serializes them.

use std::collections::BTreeMap;

use novacron_model::compute::group::{GroupPolicy, GroupStatus, GroupTopology};
use novacron_model::request::Draft;
use novacron_model::{Error, Group, Name, Node, Object, Result, Vm, key};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, display_keys, first_name, project_row,
    require_unchanged, require_unchanged_record,
};
use crate::compute::vm::PLACEMENT;
use crate::index::{self, Row, row};

/// Status section that is written whenever a VM of a strict affinity is placed.
const AFFINITY_LOCK: &str = "seat";

/// The VMs of a group on one node or in one zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MembersAtLocation {
    pub count: u32,
    /// The alphabetically first VM name.
    pub first: String,
}

/// One of a VM's groups, with the locations of the other group members.
#[derive(Debug)]
pub(crate) struct GroupMembers {
    pub group: Object<Group>,
    /// Keyed by node or zone name.
    pub others: BTreeMap<Name, MembersAtLocation>,
}

impl GroupMembers {
    /// Counts one more VM of the group on a node.
    pub fn add(&mut self, vm: &str, node: &Object<Node>) {
        let location = location_of(node, self.group.spec.over);
        let Some(location) = location.and_then(|location| Name::new(location).ok()) else { return };
        let members = self.others.entry(location);
        let members =
            members.or_insert_with(|| MembersAtLocation { count: 0, first: vm.to_owned() });
        members.count += 1;
        if vm < members.first.as_str() {
            vm.clone_into(&mut members.first);
        }
    }
}

/// The groups that a VM belongs to.
pub(crate) fn members_by_group(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<Vec<GroupMembers>> {
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    let mut groups = Vec::new();
    for name in &vm.spec.groups {
        if let Some(group) = object::get::<Group>(state, Some(project.uid), name.as_str())? {
            let others = members_by_location(state, &group, &vm_key);
            groups.push(GroupMembers { group, others });
        }
    }
    Ok(groups)
}

/// The locations of a group's VMs, excluding the VM with the key `excluded`.
fn members_by_location(
    state: &Snapshot,
    group: &Object<Group>,
    excluded: &str,
) -> BTreeMap<Name, MembersAtLocation> {
    let name = location_index(group.meta.uid);
    let mut locations: BTreeMap<Name, MembersAtLocation> = BTreeMap::new();
    for member_key in state.indexed(index::GROUP, &group.meta.uid.to_string(), "") {
        let placement = state.get(&key::section(member_key.as_str(), PLACEMENT));
        let rows = placement.into_iter().flat_map(|record| record.index.iter());
        let mut candidates = rows.filter(|(row, _)| *row == name).map(|(_, location)| location);
        let Some(location) =
            candidates.find_map(|location| parse_location(location, group.spec.over))
        else {
            continue;
        };
        if member_key.as_str() != excluded {
            let first = member_key.as_str().rsplit('/').next().unwrap_or_default();
            let members = locations.entry(location);
            members
                .or_insert_with(|| MembersAtLocation { count: 0, first: first.to_owned() })
                .count += 1;
        }
    }
    locations
}

/// The name of the index rows that record the locations of a group's VMs.
fn location_index(group: Uuid) -> String {
    format!("beside:{group}")
}

fn domain_name(over: GroupTopology) -> &'static str {
    match over {
        GroupTopology::Node => "node",
        GroupTopology::Zone => "zone",
    }
}

fn parse_location(location: &str, over: GroupTopology) -> Option<Name> {
    let (kind, name) = location.split_once('/')?;
    if kind == domain_name(over) { Name::new(name).ok() } else { None }
}

/// The node, or its zone, if it has one.
pub(crate) fn location_of(node: &Object<Node>, over: GroupTopology) -> Option<&str> {
    match over {
        GroupTopology::Node => Some(node.name()),
        GroupTopology::Zone => node.spec.zone.as_ref().map(Name::as_str),
    }
}

/// All index rows for the placement of a VM on a node.
pub(crate) fn rows<'a>(
    groups: impl Iterator<Item = &'a Object<Group>>,
    node: &Object<Node>,
) -> Vec<Row> {
    let mut rows = vec![row(index::NODE, node.name())];
    for group in groups {
        let locations = [GroupTopology::Node, GroupTopology::Zone];
        let locations =
            locations.into_iter().filter_map(|over| Some((over, location_of(node, over)?)));
        let name = location_index(group.meta.uid);
        rows.extend(
            locations.map(|(over, location)| {
                (name.clone(), format!("{}/{location}", domain_name(over)))
            }),
        );
    }
    rows
}

/// Adds the preconditions that enforce a strict group's rule at commit.
pub(crate) fn enforce_rule(
    txn: &mut Txn,
    state: &Snapshot,
    project: &ProjectRef,
    group: &Object<Group>,
    vm_key: &str,
    node: &Object<Node>,
) -> Result<()> {
    if group.spec.preferred {
        return Ok(());
    }
    require_unchanged(txn, Some(project.uid), group);
    match (group.spec.policy, location_of(node, group.spec.over)) {
        (GroupPolicy::AntiAffinity, Some(location)) => {
            let location = format!("{}/{location}", domain_name(group.spec.over));
            let (name, own_key) = (location_index(group.meta.uid), Key::new(vm_key));
            txn.preconditions.push(Precondition::NoIndexBeside(name, location, own_key));
        }
        (GroupPolicy::AntiAffinity, None) => {}
        (GroupPolicy::Affinity, _) => {
            let group = key::object::<Group>(Some(project.uid), group.name());
            require_unchanged_record(txn, state, &key::section(&group, AFFINITY_LOCK));
            object::put_section(txn, state, &group, AFFINITY_LOCK, &vm_key.to_owned(), Vec::new())?;
        }
    }
    Ok(())
}

impl Resource for Group {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let group = Object::<Self> { meta, spec: draft.spec, status: GroupStatus::default() };
        request.put_new(&mut txn, &group, vec![project_row(&request.project_ref()?)])?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let users = request.state.indexed(index::GROUP, &old.meta.uid.to_string(), "");
        if !users.is_empty() {
            let message = format!("group \"{}\" has {}", old.name(), display_keys(&users));
            return Err(Error::conflict(message).hint(format!(
                "remove them first, as with `novacron set {} --no-group`",
                first_name(&users)
            )));
        }
        let (key, value) = row(index::GROUP, &old.meta.uid);
        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, group: &mut Object<Self>) {
        let vms = state.indexed(index::GROUP, &group.meta.uid.to_string(), "").len();
        let locations = members_by_location(state, group, "");
        group.status.vms = u64::try_from(vms).unwrap_or(u64::MAX);
        group.status.reason = violation(group, &locations);
    }
}

/// Describes how the group's rule is violated, if it is. That can happen if VMs were placed before
/// the rule applied, or if the rule is only preferred.
fn violation(
    group: &Object<Group>,
    locations: &BTreeMap<Name, MembersAtLocation>,
) -> Option<String> {
    let over = domain_name(group.spec.over);
    match group.spec.policy {
        GroupPolicy::Affinity => {
            let candidates: Vec<String> =
                locations.keys().map(|name| format!("\"{name}\"")).collect();
            (candidates.len() > 1)
                .then(|| format!("its VMs are on {over}s {}", candidates.join(", ")))
        }
        GroupPolicy::AntiAffinity => {
            let (location, members) = locations.iter().find(|(_, members)| members.count > 1)?;
            Some(format!("{} of its VMs are on {over} \"{location}\"", members.count))
        }
    }
}
