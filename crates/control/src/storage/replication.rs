//! The planner of replicated volumes: which nodes have a copy, and which of them is the primary.
//! The primary's agent removes a lost peer from the set, and adds it again after a resync.

pub mod monitoring;
pub(crate) mod peer;
pub mod verbs;

use novacron_model::compute::vm::Migration;
use novacron_model::storage::pool::PoolKind;
use novacron_model::storage::replication::{
    self, PLACEMENT, REPORTS, ReplicaDisk, ReplicaPlacement, ReplicaSet, SET,
};
use novacron_model::{
    Bytes, Error, Level, Name, Node, Object, Pool, Result, Time, Vm, Volume, key,
};
use novacron_store::{Key, Snapshot, Txn, object};

use super::storage_placement::{self, LOCATION};
use super::volume::ATTACHMENT;
use super::volume_copy;
use crate::admission::{ProjectRef, require_unchanged_record};
use crate::events::{self, CONTROL, EventDraft};
use crate::index::{self, row};
use crate::plan::Plan;

/// A volume that has, or is about to get, copies in a replicated pool.
#[derive(Debug, Clone)]
pub(crate) struct ReplicatedVolume {
    pub key: String,
    pub volume: Object<Volume>,
    pub placement: ReplicaPlacement,
    pub set: ReplicaSet,
}

impl ReplicatedVolume {
    /// `None` if the volume has no copies.
    pub fn read(state: &Snapshot, volume: &Object<Volume>) -> Result<Option<Self>> {
        let status = &volume.status;
        let Some(placement) = status.replica_placement.clone() else { return Ok(None) };
        let Some(set) = status.replica_set.clone() else { return Ok(None) };

        let key = key::object::<Volume>(Some(ProjectRef::of(state, volume)?.uid), volume.name());
        Ok(Some(Self { key, volume: volume.clone(), placement, set }))
    }

    /// The volumes of a VM that have copies, in the order of its disks.
    pub fn of_vm(state: &Snapshot, vm: &Object<Vm>) -> Result<Vec<Self>> {
        let project = ProjectRef::of(state, vm)?.uid;
        let mut found = Vec::new();
        for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
            let volume_key = key::object::<Volume>(Some(project), name.as_str());
            if state.get(&key::section(&volume_key, PLACEMENT)).is_some()
                && let Some(volume) = object::by_key::<Volume>(state, &volume_key)?
            {
                found.extend(Self::read(state, &volume)?);
            }
        }

        found.retain(|replicated| !replicated.placement.nodes.is_empty());
        Ok(found)
    }

    /// A volume whose only current copy is the empty one that `primary` is about to create.
    pub fn new(key: &str, volume: &Object<Volume>, pool: &Name, primary: &Name, now: Time) -> Self {
        let has_data = volume.status.data.as_ref().is_some_and(|data| data.ready.is_some());
        let placement = ReplicaPlacement {
            pool: pool.clone(),
            nodes: vec![primary.clone()],
            removing: Vec::new(),
            // A search after a state restore may have found a copy that is in use.
            skips_initial_sync: !has_data || volume.spec.pool != *pool,
            migration_target: None,
            created_at: now,
            verify_requested_at: None,
        };

        let size = replication::grown_device_size(Bytes(0), volume.spec.size, Bytes(0));
        let set = ReplicaSet { device_size: size.unwrap_or_default(), ..ReplicaSet::default() };
        let set = set.with_current(&[primary], now);
        Self { key: key.to_owned(), volume: volume.clone(), placement, set }
    }

    pub fn primary(&self) -> Option<&Name> {
        self.volume.status.location.as_ref().map(|location| &location.node)
    }

    pub fn secondary(&self) -> Option<&Name> {
        self.placement.peer_of(self.primary()?)
    }

    pub fn pool(&self, state: &Snapshot) -> Result<Object<Pool>> {
        object::expect::<Pool>(state, None, self.placement.pool.as_str())
    }

    /// Stores both sections, provided that nothing they depend on has changed.
    pub fn put(&self, txn: &mut Txn, state: &Snapshot) -> Result<()> {
        let Self { key, placement, set, volume } = self;
        require_unchanged_record(txn, state, key);
        for section in [PLACEMENT, SET, LOCATION] {
            require_unchanged_record(txn, state, &key::section(key, section));
        }

        if volume.status.replica_placement.as_ref() != Some(placement) {
            let nodes = placement.nodes.iter().chain(&placement.removing);
            let mut rows: Vec<_> = nodes.map(|node| row(replication::INDEX, node)).collect();
            rows.push(row(index::POOL, &placement.pool));
            object::put_section(txn, state, key, PLACEMENT, placement, rows)?;
        }
        if volume.status.replica_set.as_ref() != Some(set) {
            object::put_section(txn, state, key, SET, set, Vec::new())?;
        }
        Ok(())
    }

    fn to_txn(&self, state: &Snapshot) -> Result<Txn> {
        let mut txn = Txn::new();
        self.put(&mut txn, state)?;
        Ok(txn)
    }

    /// Makes the copy on `node` the primary. If the old primary is lost, its copy leaves the set in
    /// the same transaction. That excludes the old primary's own removal of its peer.
    pub fn relocate(&self, txn: &mut Txn, state: &Snapshot, node: &Name, now: Time) -> Result<()> {
        if !self.set.contains(node) {
            let name = self.volume.name();
            let message = format!("volume \"{name}\" has no current copy on node \"{node}\"");
            return Err(Error::conflict(message));
        }

        let mut moved = self.clone();
        if let Some(lost) = self.primary().filter(|old| *old != node && is_lost(state, old)) {
            moved.set = self.set.without(lost, now);
        } else if self.primary() != Some(node) {
            // Reports from before the change of primary no longer count.
            moved.set.generation += 1;
        }

        moved.put(txn, state)?;
        storage_placement::relocate(txn, state, &self.key, node)
    }

    fn note(&self, txn: &mut Txn, now: Time, kind: &str, text: String) -> Result<()> {
        let object = Some(self.volume.reference());
        let level = Level::Warning;
        events::note(txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
    }
}

/// Whether the node is lost or removed.
pub(crate) fn is_lost(state: &Snapshot, node: &Name) -> bool {
    let node = object::get::<Node>(state, None, node.as_str());
    node.is_ok_and(|node| node.is_none_or(|node| node.status.is_lost()))
}

pub(crate) fn is_replicated(state: &Snapshot, pool: &Name) -> Result<bool> {
    let found = object::get_spec::<Pool>(state, &key::object::<Pool>(None, pool.as_str()))?;
    Ok(found.is_some_and(|pool| pool.spec.kind == PoolKind::Drbd))
}

/// The replicated pool in which the volume needs copies. During a move that is either of its pools.
fn required_pool<'a>(state: &Snapshot, volume: &'a Object<Volume>) -> Result<Option<&'a Name>> {
    if volume.meta.deleting.is_some() {
        return Ok(None);
    }

    let moving = volume.status.moving.iter().flat_map(|moving| [&moving.from, &moving.to]);
    for pool in moving.chain([&volume.spec.pool]) {
        if is_replicated(state, pool)? {
            return Ok(Some(pool));
        }
    }
    Ok(None)
}

/// Plans at most one change to a volume's DRBD copies: which nodes have one, which copies are
/// current (have every acknowledged write), and which is the primary. If no change is due, the plan
/// may name a time at which to run again.
pub(super) fn plan(
    state: &Snapshot,
    volume_key: &str,
    volume: &Object<Volume>,
    now: Time,
) -> Result<Plan> {
    let Some(location) = &volume.status.location else { return Ok(Plan::default()) };
    let replicated_pool = required_pool(state, volume)?;
    // After a restore of the cluster's state, the data may be in another pool than the spec names,
    // so the volume's node searches its pools for it. Until that search has ended, no copy is
    // created or replaced, and the primary stays.
    let is_pool_known = volume.status.search_requested_at.is_none();

    let Some(replicated) = ReplicatedVolume::read(state, volume)? else {
        if is_pool_known && let Some(replicated_pool) = replicated_pool {
            let new =
                ReplicatedVolume::new(volume_key, volume, replicated_pool, &location.node, now);
            return new.to_txn(state).map(Plan::commit);
        }
        return Ok(Plan::default());
    };

    if let Some(txn) = forget_deleted_copies(state, &replicated, now)? {
        return Ok(Plan::commit(txn));
    }
    // The volume needs no copies: it is being deleted, or has moved to a pool of another kind.
    // During a move, `required_pool` counts both pools, so the copies stay until the move ends.
    if replicated_pool.is_none() && is_pool_known {
        return remove_all(state, replicated).map(Plan::commit);
    }

    let vm = volume_copy::attached_vm(state, &ProjectRef::of(state, volume)?, volume)?;

    // The set of current copies must reflect the nodes' reports before a primary or a peer is
    // chosen from it.
    if let Some(txn) = confirm_set(state, &replicated, now)? {
        return Ok(Plan::commit(txn));
    }
    if let Some(txn) = remove_failed_member(state, &replicated, now)? {
        return Ok(Plan::commit(txn));
    }
    if let Some(txn) = update_placement(state, &replicated, vm.as_ref())? {
        return Ok(Plan::commit(txn));
    }

    if !is_pool_known {
        return Ok(Plan::default());
    }
    if let Some(txn) = replace_unusable_primary(state, &replicated, vm.as_ref(), now)? {
        return Ok(Plan::commit(txn));
    }
    peer::plan(state, &replicated, vm.as_ref(), now)
}

/// Forgets one copy that its node has deleted, or whose node was removed from the cluster. Returns
/// `None` if there is no such copy; later passes handle any others.
///
/// `placement.nodes` lists the nodes that are to have a copy, and `placement.removing` those that
/// are to delete theirs. `set` lists the current copies, which have every acknowledged write.
fn forget_deleted_copies(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    now: Time,
) -> Result<Option<Txn>> {
    let ReplicatedVolume { key, volume, placement, set } = replicated;
    let is_node_removed =
        |node: &Name| state.get(&key::object::<Node>(None, node.as_str())).is_none();
    let is_deleted = |node: &&Name| {
        let report = volume.status.replica_report(node);
        // The request to delete a copy raises the set's generation. A report of the latest
        // generation shows that the node has seen the request, and will not create the copy again.
        let is_confirmed = report.is_some_and(|report| {
            let listens_for_peer = report.port.is_some();
            let is_gone = report.disk == ReplicaDisk::Absent && !listens_for_peer;
            is_gone && report.set_generation == set.generation
        });
        is_node_removed(node) || is_confirmed
    };

    // Even on a removed node, the primary stays listed until another copy has taken over. So does
    // the last current copy, so that a stale one never replaces it unless a user asks.
    let is_expendable = |node: &&Name| {
        is_node_removed(node) && replicated.primary() != Some(*node) && set.has_other_than(node)
    };
    let deleted = placement.removing.iter().find(is_deleted);
    let Some(node) = deleted.or_else(|| placement.nodes.iter().find(is_expendable)) else {
        return Ok(None);
    };

    let mut next = replicated.clone();
    next.placement.removing.retain(|other| other != node);
    if placement.nodes.contains(node) {
        peer::drop_copy(&mut next, node, now);
    }
    next.set.stale.retain(|stale| stale.node != *node);

    // Deleting a volume needs this step, so it must work even when the store is full.
    let report = key::section(key, &format!("{REPORTS}/{node}"));
    let mut txn = next.to_txn(state)?.allow_when_store_full();
    require_unchanged_record(&mut txn, state, &report);
    txn.deletes.push(Key::from(report));
    Ok(Some(txn))
}

/// Has all copies deleted, and then removes the sections.
fn remove_all(state: &Snapshot, mut replicated: ReplicatedVolume) -> Result<Txn> {
    let placement = &mut replicated.placement;
    if !placement.nodes.is_empty() {
        placement.removing.append(&mut placement.nodes);
        placement.migration_target = None;
        replicated.set.generation += 1;
        let mut txn = replicated.to_txn(state)?.allow_when_store_full();
        require_unchanged_record(&mut txn, state, &key::section(&replicated.key, "moving"));
        return Ok(txn);
    }

    if !placement.removing.is_empty() {
        return Ok(Txn::new());
    }

    let mut txn = replicated.to_txn(state)?.allow_when_store_full();
    for section in [PLACEMENT, SET] {
        txn = txn.delete(key::section(&replicated.key, section));
    }
    Ok(txn)
}

/// Applies the report of the only member of a volume's set of current copies. Returns `None` if the
/// set has another size, or the report changes nothing.
///
/// A set is unconfirmed if the other copy was dropped from it, for example to be replaced, and the
/// remaining member has not yet reported that its own disk works. A report of a consistent disk
/// confirms the set. If the member may lack writes, the set is emptied: no copy is then known to be
/// current.
fn confirm_set(state: &Snapshot, replicated: &ReplicatedVolume, now: Time) -> Result<Option<Txn>> {
    let ReplicatedVolume { volume, placement, set, .. } = replicated;
    let [member] = &set.current[..] else { return Ok(None) };
    let Some(report) = volume.status.replica_report(member) else { return Ok(None) };
    // A report from before the last change of the set may be out of date.
    if report.set_generation != set.generation {
        return Ok(None);
    }

    // Before the other copy was dropped, DRBD may have begun to resync the member from it. The
    // member's data is then incomplete.
    let is_incomplete = report.disk == ReplicaDisk::Inconsistent && set.is_unconfirmed;

    // A member whose disk has failed may lack writes: the other copy may have caught up before the
    // set recorded that, and then taken writes alone. The member is still trusted only if the set
    // is confirmed, and either the other copy was never created or the member is the primary, for
    // which DRBD itself detects missed writes.
    let peer_report = placement.peer_of(member).and_then(|peer| volume.status.replica_report(peer));
    let may_be_behind =
        report.has_failed() && set.becomes_unknown_if_member_fails(report.is_primary, peer_report);

    let mut next = replicated.clone();
    if report.disk == ReplicaDisk::Consistent && set.is_unconfirmed {
        next.set.is_unconfirmed = false;
    } else if is_incomplete || may_be_behind {
        // With an empty set, DRBD decides which copy is current once both are connected.
        next.set = set.with_current(&[], now);
        // A copy that was just replaced may have the only good data, so it is brought back.
        if set.is_unconfirmed {
            peer::undo_replacement(&mut next, member);
        }
    } else {
        return Ok(None);
    }
    next.to_txn(state).map(Some)
}

/// Removes a failed copy from the set of current copies, unless it is the only member, which
/// `confirm_set` handles. A report of an earlier generation may be out of date, and is ignored.
///
/// If the node reports that its peer has failed too, the set is emptied. Returns `None` if there is
/// no copy to remove.
fn remove_failed_member(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    now: Time,
) -> Result<Option<Txn>> {
    let ReplicatedVolume { volume, set, .. } = replicated;
    let failed = volume.status.replica_reports.iter().find(|report| {
        let is_redundant = set.contains(&report.node) && set.has_other_than(&report.node);
        report.has_failed() && report.set_generation == set.generation && is_redundant
    });
    let Some(report) = failed else { return Ok(None) };

    // If both disks have failed, it is unknown which of them took the last write. With an empty
    // set, DRBD decides that once the copies are connected.
    let mut next = replicated.clone();
    next.set = if report.has_peer_failed {
        set.with_current(&[], now)
    } else {
        set.without(&report.node, now)
    };
    let mut txn = next.to_txn(state)?;

    let name = volume.name();
    let node = &report.node;
    let text = format!("the copy of volume \"{name}\" on node \"{node}\" has failed");
    replicated.note(&mut txn, now, "volume.degraded", text)?;
    Ok(Some(txn))
}

/// Allows a second primary for as long as the VM's live migration lasts, and stops skipping the
/// initial sync once two copies are current. Returns `None` if neither changes.
fn update_placement(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    vm: Option<&Object<Vm>>,
) -> Result<Option<Txn>> {
    let ReplicatedVolume { placement, set, .. } = replicated;
    let mut next = replicated.clone();

    // `still` marks an offline migration, in which no guest has the volume open.
    let is_live = |migration: &&Migration| !migration.still && migration.step.is_in_progress();
    let migration = vm.and_then(|vm| vm.status.migration.as_ref()).filter(is_live);
    next.placement.migration_target = migration.map(|migration| migration.to.clone());
    if migration.is_some() && next.placement.migration_target != placement.migration_target {
        // The target opens the volume only after it has reported being a primary in the latest
        // generation. A new one rules out a report of an earlier role that it is still giving up.
        next.set.generation += 1;
    }

    // A new volume's first secondary needs no full resync, because the primary has tracked every
    // write since the volume was all zeros. Two current copies show that this secondary has caught
    // up. Any copy that replaces it needs a full resync.
    if set.current.len() >= 2 {
        next.placement.skips_initial_sync = false;
    }

    if next.placement == *placement {
        return Ok(None);
    }
    next.to_txn(state).map(Some)
}

/// Makes the secondary copy the primary, if the primary's copy is stale or its node is removed,
/// lost or in maintenance. Returns `None` if that is not needed, if a VM or a volume move ties the
/// primary to its node, or if the secondary cannot take over.
///
/// A lost primary may still be running. To write alone, it must first remove its peer from the set
/// of current copies. `relocate` removes the lost primary from that set instead, and only one of
/// the two changes can commit.
fn replace_unusable_primary(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    vm: Option<&Object<Vm>>,
    now: Time,
) -> Result<Option<Txn>> {
    // The primary must be on the node of its VM, so it changes only when the VM moves. A move to
    // another pool also runs on the primary's node.
    let is_pinned = vm.is_some_and(|vm| crate::compute::vm::node(vm).is_some())
        || replicated.volume.status.moving.is_some();
    if is_pinned {
        return Ok(None);
    }
    let Some(primary) = replicated.primary() else { return Ok(None) };
    let Some(secondary) = replicated.secondary() else { return Ok(None) };

    let pool = replicated.pool(state)?;
    let node = object::get::<Node>(state, None, primary.as_str())?;
    let is_away = node.is_none_or(|node| node.status.is_lost() || node.status.is_in_maintenance());
    let is_unusable = is_away || !replicated.set.contains(primary);
    if !is_unusable {
        return Ok(None);
    }
    let can_take_over = replicated.set.contains(secondary) && peer::is_up(state, &pool, secondary);
    if !can_take_over {
        return Ok(None);
    }

    // A VM that attaches the volume meanwhile relies on its present node.
    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, state, &key::section(&replicated.key, ATTACHMENT));
    replicated.relocate(&mut txn, state, secondary, now)?;
    Ok(Some(txn))
}

/// Makes the set unknown after the state was restored or recovered: either copy may have become
/// stale since, and one that was to be deleted may have become the only current one.
pub(super) fn mark_set_unknown(
    txn: &mut Txn,
    state: &Snapshot,
    volume: &Object<Volume>,
    now: Time,
) -> Result<()> {
    let Some(mut replicated) = ReplicatedVolume::read(state, volume)? else { return Ok(()) };
    for node in std::mem::take(&mut replicated.placement.removing) {
        txn.deletes.push(Key::from(key::section(&replicated.key, &format!("{REPORTS}/{node}"))));
        replicated.set.stale.retain(|stale| stale.node != node);
    }

    replicated.placement.skips_initial_sync = false;
    replicated.set = replicated.set.with_current(&[], now);
    replicated.put(txn, state)
}
