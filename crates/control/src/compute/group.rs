//! Placement groups: admission, and the locations of their VMs.
//!
//! For each of the VM's groups, a placement record has [`beside`] index rows for its node and zone.
//! Strict anti-affinity is a precondition on these rows: of two conflicting concurrent placements,
//! one is rejected and planned again. Placements under strict affinity write the group's [`SEAT`]
//! section, which serializes them.

use std::collections::BTreeMap;

use novacron_model::compute::group::{GroupPlace, GroupPolicy, GroupStatus};
use novacron_model::request::Draft;
use novacron_model::{Error, Group, Name, Node, Object, Result, Vm, key};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, kept_by_project, named,
    require_unchanged, require_unchanged_record,
};
use crate::compute::vm::PLACEMENT;
use crate::index::{self, Row, row};

/// Status section that is written whenever a VM of a strict affinity is placed.
const SEAT: &str = "seat";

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
        let place = place_on(node, self.group.spec.over);
        let Some(place) = place.and_then(|place| Name::new(place).ok()) else { return };
        let party = self.others.entry(place);
        let party = party.or_insert_with(|| MembersAtLocation { count: 0, first: vm.to_owned() });
        party.count += 1;
        if vm < party.first.as_str() {
            vm.clone_into(&mut party.first);
        }
    }
}

/// The groups that a VM belongs to.
pub(crate) fn members_by_group(
    at: &Snapshot,
    home: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<Vec<GroupMembers>> {
    let own = key::object::<Vm>(Some(home.uid), vm.name());
    let mut companies = Vec::new();
    for name in &vm.spec.groups {
        if let Some(group) = object::get::<Group>(at, Some(home.uid), name.as_str())? {
            let others = members_by_location(at, &group, &own);
            companies.push(GroupMembers { group, others });
        }
    }
    Ok(companies)
}

/// The locations of a group's VMs, excluding the VM with the key `but`.
fn members_by_location(
    at: &Snapshot,
    group: &Object<Group>,
    but: &str,
) -> BTreeMap<Name, MembersAtLocation> {
    let name = beside(group.meta.uid);
    let mut parties: BTreeMap<Name, MembersAtLocation> = BTreeMap::new();
    for family in at.indexed(index::GROUP, &group.meta.uid.to_string(), "") {
        let placement = at.get(&key::section(family.as_str(), PLACEMENT));
        let rows = placement.into_iter().flat_map(|record| record.index.iter());
        let mut places = rows.filter(|(row, _)| *row == name).map(|(_, place)| place);
        let Some(place) = places.find_map(|place| read(place, group.spec.over)) else { continue };
        if family.as_str() != but {
            let first = family.as_str().rsplit('/').next().unwrap_or_default();
            let party = parties.entry(place);
            party
                .or_insert_with(|| MembersAtLocation { count: 0, first: first.to_owned() })
                .count += 1;
        }
    }
    parties
}

/// The name of the index rows that record the locations of a group's VMs.
fn beside(group: Uuid) -> String {
    format!("beside:{group}")
}

fn word(over: GroupPlace) -> &'static str {
    match over {
        GroupPlace::Node => "node",
        GroupPlace::Zone => "zone",
    }
}

fn read(place: &str, over: GroupPlace) -> Option<Name> {
    let (kind, name) = place.split_once('/')?;
    if kind == word(over) { Name::new(name).ok() } else { None }
}

/// The node, or its zone, if it has one.
pub(crate) fn place_on(node: &Object<Node>, over: GroupPlace) -> Option<&str> {
    match over {
        GroupPlace::Node => Some(node.name()),
        GroupPlace::Zone => node.spec.zone.as_ref().map(Name::as_str),
    }
}

/// All index rows for the placement of a VM on a node.
pub(crate) fn rows<'a>(
    groups: impl Iterator<Item = &'a Object<Group>>,
    node: &Object<Node>,
) -> Vec<Row> {
    let mut rows = vec![row(index::NODE, node.name())];
    for group in groups {
        let places = [GroupPlace::Node, GroupPlace::Zone];
        let places = places.into_iter().filter_map(|over| Some((over, place_on(node, over)?)));
        let name = beside(group.meta.uid);
        rows.extend(places.map(|(over, place)| (name.clone(), format!("{}/{place}", word(over)))));
    }
    rows
}

/// Adds the preconditions that enforce a strict group's rule at commit.
pub(crate) fn keep_rule(
    txn: &mut Txn,
    at: &Snapshot,
    home: &ProjectRef,
    group: &Object<Group>,
    family: &str,
    node: &Object<Node>,
) -> Result<()> {
    if group.spec.preferred {
        return Ok(());
    }
    require_unchanged(txn, Some(home.uid), group);
    match (group.spec.policy, place_on(node, group.spec.over)) {
        (GroupPolicy::AntiAffinity, Some(place)) => {
            let place = format!("{}/{place}", word(group.spec.over));
            let (name, own) = (beside(group.meta.uid), Key::new(family));
            txn.preconditions.push(Precondition::NoIndexBeside(name, place, own));
        }
        (GroupPolicy::AntiAffinity, None) => {}
        (GroupPolicy::Affinity, _) => {
            let group = key::object::<Group>(Some(home.uid), group.name());
            require_unchanged_record(txn, at, &key::section(&group, SEAT));
            object::put_section(txn, at, &group, SEAT, &family.to_owned(), Vec::new())?;
        }
    }
    Ok(())
}

impl Resource for Group {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let group = Object::<Self> { meta, spec: draft.spec, status: GroupStatus::default() };
        request.put_new(&mut txn, &group, vec![kept_by_project(&request.home()?)])?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let users = request.at.indexed(index::GROUP, &old.meta.uid.to_string(), "");
        if !users.is_empty() {
            let message = format!("group \"{}\" has {}", old.name(), named(&users));
            return Err(
                Error::conflict(message).hint("remove them first: `novacron set VM --no-group`")
            );
        }
        let (key, value) = row(index::GROUP, &old.meta.uid);
        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn complete(at: &Snapshot, group: &mut Object<Self>) {
        let vms = at.indexed(index::GROUP, &group.meta.uid.to_string(), "").len();
        let parties = members_by_location(at, group, "");
        group.status.vms = u64::try_from(vms).unwrap_or(u64::MAX);
        group.status.reason = broken(group, &parties);
    }
}

/// Describes how the group's rule is violated, if it is. That can happen if VMs were placed before
/// the rule applied, or if the rule is only preferred.
fn broken(group: &Object<Group>, parties: &BTreeMap<Name, MembersAtLocation>) -> Option<String> {
    let over = word(group.spec.over);
    match group.spec.policy {
        GroupPolicy::Affinity => {
            let places: Vec<String> = parties.keys().map(|name| format!("\"{name}\"")).collect();
            (places.len() > 1).then(|| format!("its VMs are on {over}s {}", places.join(", ")))
        }
        GroupPolicy::AntiAffinity => {
            let (place, party) = parties.iter().find(|(_, party)| party.count > 1)?;
            Some(format!("{} of its VMs are on {over} \"{place}\"", party.count))
        }
    }
}
