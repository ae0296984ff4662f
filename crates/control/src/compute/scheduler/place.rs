//! Builds the transactions that place a VM on a node or record why it is pending.

use std::fmt::Display;

use novacron_model::compute::vm::Placement;
use novacron_model::{Kind, Level, Name, Node, Object, Result, Time, Vm, Volume, key};
use novacron_store::{Snapshot, Txn, object};

use super::constraints::{Local, PlacementConstraints};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record, rewrite};
use crate::compute::capacity::VmAllocation;
use crate::compute::vm::PLACEMENT;
use crate::compute::{capacity, group};
use crate::events::{self, EventDraft, SCHEDULER, display_ref};
use crate::index::{self, OPEN, Row, row};
use crate::storage::storage_placement;

/// Maximum number of nodes listed in the reason.
const REASONS_SHOWN: usize = 8;

/// A chosen node and the VM's allocation on it.
pub(crate) struct Assignment {
    pub node: Object<Node>,
    pub share: VmAllocation,
}

/// Places a VM on a node, or moves it there, together with its allocation and volumes.
pub(crate) fn place(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    vm: &Object<Vm>,
    berth: &Assignment,
    ties: &PlacementConstraints,
    now: Time,
) -> Result<Txn> {
    let Assignment { node, share } = berth;
    let name = Name::new(node.name())?;
    if capacity::of(node).is_none() {
        return Ok(Txn::new());
    }
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(home.uid), vm);
    require_unchanged_record(&mut txn, at, &key::section(family, PLACEMENT));
    require_unchanged(&mut txn, None, node);
    let node_key = key::object::<Node>(None, node.name());
    require_unchanged_record(&mut txn, at, &key::section(&node_key, "report"));
    let before = vm.status.placement.clone().unwrap_or_default();
    txn.counters.extend(capacity::release(&before));
    txn.counters.extend(capacity::allocate(node, share));
    let (node_name, epoch) = (Some(name.clone()), before.epoch + 1);
    let mut placement = Placement { node: node_name, epoch, ..Placement::default() };
    share.clone().write(&mut placement);
    let groups = ties.companies.iter().map(|company| &company.group);
    let rows = group::rows(groups.clone(), node);
    object::put_section(&mut txn, at, family, PLACEMENT, &placement, rows)?;
    for group in groups {
        group::keep_rule(&mut txn, at, home, group, family, node)?;
    }
    for (family, volume) in &ties.free {
        storage_placement::locate(&mut txn, at, volume, family, &name)?;
    }
    for family in &ties.follow {
        storage_placement::relocate(&mut txn, at, family, &name)?;
    }
    for local in &ties.local {
        bring(&mut txn, at, home, local, &name)?;
    }
    if !is_only(at, &node_key) {
        let about = vm.reference();
        let text = format!("{} was placed on node \"{name}\"", display_ref(&about));
        let (actor, kind, object) = (SCHEDULER, "vm.placed", Some(about));
        events::note(&mut txn, now, EventDraft { actor, level: Level::Info, kind, object, text })?;
    }
    Ok(txn)
}

/// Assigns a volume copied by storage migration to its new node and pool.
fn bring(
    txn: &mut Txn,
    at: &Snapshot,
    home: &ProjectRef,
    local: &Local,
    node: &Name,
) -> Result<()> {
    let (Some(pool), volume) = (&local.into, &local.volume) else { return Ok(()) };
    let family = key::object::<Volume>(Some(home.uid), volume.name());
    storage_placement::relocate(txn, at, &family, node)?;
    if volume.spec.pool.as_str() == pool.name() {
        return Ok(());
    }
    let mut moved = volume.clone();
    moved.spec.pool = Name::new(pool.name())?;
    let rows = at.get(&family).map(|record| record.index.to_vec()).unwrap_or_default();
    let kept = rows.into_iter().filter(|(name, _)| name != index::POOL && !is_label(name));
    let rows = kept.chain([row(index::POOL, &moved.spec.pool)]).collect();
    rewrite(txn, at, Some(home.uid), volume, &moved, Some(rows))
}

fn is_label(row: &str) -> bool {
    row.starts_with(&key::label_index(""))
}

/// Whether this is the only node, in which case placement events would be noise.
fn is_only(at: &Snapshot, node: &str) -> bool {
    let prefix = format!("{}/", Node::KIND);
    at.scan(&prefix, &prefix).all(|record| record.key.object_key() == node)
}

/// The index rows of a VM's placement, for callers that rewrite the section.
pub(crate) fn rows_of(at: &Snapshot, family: &str) -> Vec<Row> {
    let record = at.get(&key::section(family, PLACEMENT));
    record.map(|record| record.index.to_vec()).unwrap_or_default()
}

/// Updates the index rows of a placement to match the VM's groups and its node's zone.
pub(crate) fn settle(at: &Snapshot, family: &str, vm: &Object<Vm>) -> Result<Option<Txn>> {
    let placement = vm.status.placement.as_ref().filter(|placement| placement.node.is_some());
    let had = rows_of(at, family);
    let Some(placement) = placement.filter(|_| had.len() > 1 || !vm.spec.groups.is_empty()) else {
        return Ok(None);
    };
    let name = placement.node.as_ref().map(Name::as_str).unwrap_or_default();
    let Some(node) = object::get::<Node>(at, None, name)? else { return Ok(None) };
    let home = ProjectRef::of(at, vm)?;
    let groups = group::members_by_group(at, &home, vm)?;
    let rows = group::rows(groups.iter().map(|company| &company.group), &node);
    if had == rows {
        return Ok(None);
    }
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(home.uid), vm);
    require_unchanged(&mut txn, None, &node);
    require_unchanged_record(&mut txn, at, &key::section(family, PLACEMENT));
    object::put_section(&mut txn, at, family, PLACEMENT, placement, rows)?;
    Ok(Some(txn))
}

/// Records why a VM is pending.
pub(super) fn mark_pending(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    vm: &Object<Vm>,
    reason: String,
) -> Result<Txn> {
    let before = vm.status.placement.clone();
    let placement = Placement { reason: Some(reason), ..before.clone().unwrap_or_default() };
    let mut txn = Txn::new();
    if before.as_ref() == Some(&placement) {
        return Ok(txn);
    }
    require_unchanged(&mut txn, Some(home.uid), vm);
    require_unchanged_record(&mut txn, at, &key::section(family, PLACEMENT));
    let rows = vec![row(index::PENDING, OPEN)];
    object::put_section(&mut txn, at, family, PLACEMENT, &placement, rows)?;
    Ok(txn)
}

/// Formats the reasons why no node fits, one per node.
pub(super) fn unfit(
    nodes: usize,
    reasons: impl Iterator<Item = (impl Display, impl Display)>,
) -> String {
    let said = reasons.map(|(node, reason)| format!("{node}: {reason}"));
    let shown: Vec<String> = said.take(REASONS_SHOWN).collect();
    let shown = shown.join("; ");
    match nodes.saturating_sub(REASONS_SHOWN) {
        0 if nodes == 0 => "the cluster has no nodes yet".to_owned(),
        0 => format!("no node fits: {shown}"),
        more => format!("no node fits: {shown}; and {more} more"),
    }
}
