//! Chooses and replaces the node of a volume's secondary copy. The volumes of a VM share it.

use std::cmp::Reverse;

use novacron_model::storage::pool::ThinPoolGeometry;
use novacron_model::storage::replication::ReplicaReport;
use novacron_model::{Bytes, Name, Node, Object, Pool, Result, Seconds, Time, Vm};
use novacron_store::{ReadExt, Snapshot, Txn, object};

use super::{ReplicatedVolume, is_lost};
use crate::cluster::hosting;
use crate::compute::{migration, scheduler};
use crate::plan::Plan;
use crate::storage::storage_placement;

/// How often a volume that needs another copy looks for a node. Only the changes of nodes that have
/// a copy wake its planner.
const RETRY_DELAY: Seconds = Seconds(60);
const MIGRATION_RETRY_DELAY: Seconds = Seconds(2);

/// Whether the node is ready and has the pool.
pub(crate) fn is_up(state: &Snapshot, pool: &Object<Pool>, node: &Name) -> bool {
    let found = object::get::<Node>(state, None, node.as_str()).skip_undecodable();
    found.is_some_and(|found| hosting::unavailability(state, &found).is_none())
        && storage_placement::can_access(pool, node.as_str())
}

/// The free space of a pool on a node; `None` if the node lacks the pool.
pub(crate) fn free_space(pool: &Object<Pool>, node: &str) -> Option<Bytes> {
    pool.status.on(node).filter(|usage| usage.error.is_none()).map(|usage| usage.free)
}

/// The space that new copies of these volumes take in one pool on `node`.
fn required_space(pool: &Object<Pool>, volumes: &[ReplicatedVolume], node: &Name) -> Bytes {
    let geometry = pool.status.geometry_on(node.as_str());
    let resyncs_thinly = geometry.is_none_or(ThinPoolGeometry::resyncs_thinly);
    let copy_size = |replicated: &ReplicatedVolume| {
        let placement = &replicated.placement;
        let is_first_peer = placement.skips_initial_sync && replicated.secondary().is_none();
        if resyncs_thinly || is_first_peer || placement.nodes.contains(node) {
            replicated.volume.status.data.as_ref().map_or(0, |data| data.used.0)
        } else {
            replicated.set.device_size.0
        }
    };

    let in_pool = volumes.iter().filter(|volume| volume.placement.pool.as_str() == pool.name());
    Bytes(in_pool.map(copy_size).sum())
}

/// Whether the primary can be the source of a new copy.
fn can_fill_copy(state: &Snapshot, replicated: &ReplicatedVolume) -> bool {
    replicated.primary().is_some_and(|primary| {
        let report = replicated.volume.status.replica_report(primary);
        let has_failed = report.is_some_and(ReplicaReport::has_failed);
        replicated.set.contains(primary) && !has_failed && !is_lost(state, primary)
    })
}

/// The first reason why `node` cannot get copies of these volumes; `None` if it can. Volumes that
/// have a copy there already are skipped. The caller names the node, which the text calls "it".
pub(crate) fn why_cannot_get_copies(
    state: &Snapshot,
    volumes: &[ReplicatedVolume],
    node: &Name,
) -> Result<Option<String>> {
    for replicated in volumes.iter().filter(|volume| !volume.placement.nodes.contains(node)) {
        let pool = replicated.pool(state)?;
        let name = replicated.volume.name();
        let pool_name = pool.name();
        let has_other_sectors =
            |primary: &Name| pool.status.sector_sizes_differ(primary.as_str(), node.as_str());

        // A new copy displaces the secondary, so the primary must be known to have all the data.
        // Unknown free space is `None`, which compares as too little.
        let reason = if !can_fill_copy(state, replicated) {
            format!("the primary copy of volume \"{name}\" is stale, failed or out of reach")
        } else if replicated.set.is_unconfirmed {
            format!("the primary of volume \"{name}\" has not confirmed that its copy works")
        } else if !is_up(state, &pool, node) {
            format!("it is not ready, or cannot access pool \"{pool_name}\"")
        } else if replicated.primary().is_some_and(has_other_sectors) {
            format!("its disks in pool \"{pool_name}\" have another sector size than the primary's")
        } else if replicated.placement.removing.contains(node) {
            format!("it still has an earlier copy of volume \"{name}\", which is to be deleted")
        } else if free_space(&pool, node.as_str()) <= Some(required_space(&pool, volumes, node)) {
            format!("its pool \"{pool_name}\" has no space for another copy")
        } else {
            continue;
        };
        return Ok(Some(reason));
    }
    Ok(None)
}

/// Removes a copy from the placement and the set. Even a stale copy may take writes alone until the
/// remaining member has disconnected from it.
pub(super) fn drop_copy(replicated: &mut ReplicatedVolume, node: &Name, now: Time) {
    replicated.placement.nodes.retain(|other| other != node);
    replicated.placement.skips_initial_sync = false;
    replicated.set = replicated.set.without(node, now);
    replicated.set.is_unconfirmed = !replicated.set.current.is_empty();
}

/// Replaces the secondary copies of these volumes with new ones on `node`, or adds one where there
/// is none. The caller must have checked with [`why_cannot_get_copies`] that the primaries can fill
/// them.
///
/// A replaced copy is not deleted at once: its node keeps it as a fallback while the new copy is
/// being filled.
pub(super) fn replace(
    state: &Snapshot,
    volumes: &[ReplicatedVolume],
    node: &Name,
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn::new();
    for replicated in volumes.iter().filter(|volume| !volume.placement.nodes.contains(node)) {
        let mut next = replicated.clone();
        if let Some(old) = replicated.secondary() {
            // The old copy no longer counts as current. `removing` asks its node to delete it once
            // it is no longer needed as a fallback.
            drop_copy(&mut next, old, now);
            next.placement.removing.push(old.clone());

            let text = format!(
                "a copy of volume \"{}\" is moving from node \"{old}\" to node \"{node}\"; until \
                 it has been filled, only one copy is current",
                replicated.volume.name()
            );
            replicated.note(&mut txn, now, "volume.replica_moving", text)?;
        }

        // The new copy joins the set of current copies only after its resync.
        next.placement.nodes.push(node.clone());
        next.put(&mut txn, state)?;
    }
    Ok(txn)
}

/// Brings back the copy that was replaced last, because the copy on `primary` cannot fill its
/// successor.
pub(super) fn undo_replacement(replicated: &mut ReplicatedVolume, primary: &Name) {
    let placement = &mut replicated.placement;
    let is_new = |peer: &&Name| replicated.set.outdated_at(peer).is_none();
    let Some(new) = placement.peer_of(primary).filter(is_new).cloned() else { return };
    let Some(old) = placement.removing.pop() else { return };

    placement.removing.push(new);
    placement.nodes = vec![primary.clone(), old];
}

/// The volume together with the other replicated volumes of its VM.
pub(super) fn siblings(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    vm: Option<&Object<Vm>>,
) -> Result<Vec<ReplicatedVolume>> {
    if let Some(vm) = vm {
        let volumes = ReplicatedVolume::of_vm(state, vm)?;
        if volumes.iter().any(|volume| volume.key == replicated.key) {
            return Ok(volumes);
        }
    }
    Ok(vec![replicated.clone()])
}

/// Moves the secondary copy to where a migration or the VM's other volumes need it, or rebuilds it
/// if it is missing or has been out of reach for too long.
pub(super) fn plan(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    vm: Option<&Object<Vm>>,
    now: Time,
) -> Result<Plan> {
    let volumes = siblings(state, replicated, vm)?;
    let migration = vm.and_then(|vm| vm.status.migration.as_ref());
    let wanted_node = match migration {
        Some(migration) if migration::is_preparing(migration) => Some(&migration.to),
        // A migration that is past its preparation relies on the copies where they are.
        Some(_) => return Ok(Plan::default()),
        // The volumes of a VM follow the first of them that has a secondary.
        None => volumes.iter().find_map(ReplicatedVolume::secondary),
    };

    let node_lacking_copy = wanted_node.filter(|node| !replicated.placement.nodes.contains(node));
    if let Some(node) = node_lacking_copy {
        let can_get_copies = why_cannot_get_copies(state, &volumes, node)?.is_none();
        if can_get_copies {
            return replace(state, &volumes, node, now).map(Plan::commit);
        }
        if migration.is_some() {
            return Ok(Plan::wake(now.plus(MIGRATION_RETRY_DELAY)));
        }
        // The other volumes have their secondary on a lost node. This one waits for them: with a
        // secondary elsewhere, the VM's volumes would have no pair of nodes in common.
        if replicated.secondary().is_none() && is_lost(state, node) {
            return Ok(Plan::wake(now.plus(RETRY_DELAY)));
        }
    }

    // No node is wanted, or it has its copy, or it cannot get one now. A rebuild may still be due.
    // Changes of a node without a copy do not wake this planner, so it retries on a timer.
    let retry_at = now.plus(RETRY_DELAY);
    let needs_retry = node_lacking_copy.is_some();

    let mut rebuild_at = rebuild_time(state, replicated)?;
    if migration.is_some() {
        // A rebuild would take the copy away from the target of the migration.
        rebuild_at = None;
    }
    let Some(rebuild_at) = rebuild_at else {
        return Ok(if needs_retry { Plan::wake(retry_at) } else { Plan::default() });
    };
    if now < rebuild_at {
        let wake = if needs_retry { retry_at.min(rebuild_at) } else { rebuild_at };
        return Ok(Plan::wake(wake));
    }

    if let Some(node) = choose_node(state, &volumes, replicated, vm)? {
        return replace(state, &volumes, &node, now).map(Plan::commit);
    }

    // No node qualifies, perhaps only because one keeps a replaced copy as a fallback until the
    // secondary is current. Dropping the unusable secondary lets that node delete its copy and
    // qualify in a later pass. `give_up_secondary` does so only if the primary's copy is current
    // and confirmed to work.
    Ok(match give_up_secondary(state, replicated, now)? {
        Some(txn) => Plan::commit(txn),
        None => Plan::wake(retry_at),
    })
}

/// Drops a secondary that cannot be filled, if a working node waits for that to delete its earlier
/// copy. That node can then get a new one.
fn give_up_secondary(
    state: &Snapshot,
    replicated: &ReplicatedVolume,
    now: Time,
) -> Result<Option<Txn>> {
    let pool = replicated.pool(state)?;
    let is_awaited = replicated.placement.removing.iter().any(|node| is_up(state, &pool, node));
    let is_safe = can_fill_copy(state, replicated) && !replicated.set.is_unconfirmed;
    if !is_awaited || !is_safe {
        return Ok(None);
    }
    let Some(secondary) = replicated.secondary() else { return Ok(None) };

    let mut next = replicated.clone();
    drop_copy(&mut next, secondary, now);
    next.placement.removing.push(secondary.clone());
    next.to_txn(state).map(Some)
}

/// When the secondary copy is to be built on another node; `None` while it works or can catch up.
fn rebuild_time(state: &Snapshot, replicated: &ReplicatedVolume) -> Result<Option<Time>> {
    let Some(secondary) = replicated.secondary() else { return Ok(Some(Time::default())) };

    let node = object::get::<Node>(state, None, secondary.as_str())?;
    let report = replicated.volume.status.replica_report(secondary);
    let is_broken = report.is_some_and(|report| report.has_failed() || report.error.is_some());
    let is_in_maintenance = node.is_some_and(|node| node.status.is_in_maintenance());
    if replicated.set.contains(secondary) || is_in_maintenance {
        return Ok(None);
    }
    if !is_broken && !is_lost(state, secondary) {
        return Ok(None);
    }

    let settings = replicated.pool(state)?.spec.replication.unwrap_or_default();
    let since = replicated.set.outdated_at(secondary).unwrap_or(replicated.placement.created_at);
    Ok(Some(since.plus(settings.rebuild_delay)))
}

/// The best node for new copies of `volumes`, which are `replicated` and the other volumes of its
/// VM; `None` if no node can take them. It prefers a node where the VM could restart, then one in
/// another zone than the primary, and then the one with the most free space.
fn choose_node(
    state: &Snapshot,
    volumes: &[ReplicatedVolume],
    replicated: &ReplicatedVolume,
    vm: Option<&Object<Vm>>,
) -> Result<Option<Name>> {
    let pool = replicated.pool(state)?;
    let primary = match replicated.primary() {
        Some(name) => object::get::<Node>(state, None, name.as_str())?,
        None => None,
    };
    let primary_zone = primary.and_then(|node| node.spec.zone);
    let hosts = match vm {
        Some(vm) => scheduler::possible_hosts(state, vm)?,
        None => Vec::new(),
    };

    // Each tuple lists the criteria by priority. Ties go to the first node by name.
    let mut candidates = Vec::new();
    for node in storage_placement::ready_nodes(state) {
        let name = Name::new(node.name())?;
        if !replicated.placement.nodes.contains(&name)
            && why_cannot_get_copies(state, volumes, &name)?.is_none()
        {
            let can_run_vm = hosts.contains(&name);
            let is_in_other_zone = node.spec.zone != primary_zone;
            let free = free_space(&pool, node.name());
            candidates.push((can_run_vm, is_in_other_zone, free, Reverse(name)));
        }
    }
    Ok(candidates.into_iter().max().map(|(.., Reverse(name))| name))
}
