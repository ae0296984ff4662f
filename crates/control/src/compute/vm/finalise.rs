//! Completes a VM's deletion once its node has cleaned up, or if it has no node or the node was
//! removed.
//!
//! ```text
//!  #cleaned ─▶ owned volumes marked ─▶ owned volumes gone ─▶ VM, snapshots, allocation removed
//! ```
//!
//! The VM stays listed until its owned volumes are gone, so nothing that uses disk space disappears
//! early, and all names become free together. On a fenced node the deletion does not wait: local
//! volumes stay listed on their own until the machine returns or the node is removed.

use novacron_model::{Object, Result, Snapshot, Time, Vm, Volume, key};
use novacron_store::{Key, Snapshot as StateSnapshot, Txn, object};

use super::{PLACEMENT, node};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record, rewrite};
use crate::cluster::fence;
use crate::compute::{capacity, migration};
use crate::events;
use crate::index::{self, row};
use crate::storage::snapshot::memory;
use crate::storage::storage_placement;
use crate::storage::volume::ATTACHMENT;

/// Status section whose index rows wake the VM when one of its volumes is gone.
const RELEASING: &str = "releasing";

/// Plans the next step of a VM's deletion. Returns `None` while it waits for a node or a volume.
pub(super) fn plan(
    state: &StateSnapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    now: Time,
) -> Result<Option<Txn>> {
    // `status.left` lists the VM's former nodes that have yet to clean up after it, and must be
    // empty before the deletion continues. This step drops the nodes that need not be awaited:
    // removed ones, and fenced ones that have no files to delete.
    if let Some(txn) = migration::drop_lost_cleanup(state, vm_key, vm) {
        return Ok(Some(txn));
    }

    // The volumes stay until no guest can have them open. The VM's node must have reported its
    // cleanup, or be removed or fenced.
    let fenced_node = node(vm).filter(|node| fence::is_fenced(state, node));
    let is_cleaned = node(vm)
        .is_none_or(|node| storage_placement::is_cleaned_or_node_removed(state, vm_key, node));
    let is_guest_gone = is_cleaned || fenced_node.is_some();
    if !is_guest_gone || !vm.status.left.is_empty() {
        return Ok(None);
    }

    let Some(mut txn) = next_step(state, vm_key, vm, now)? else { return Ok(None) };
    if let Some(fenced_node) = fenced_node {
        // The node's cleanup was not awaited, so the commit must fail if it has returned meanwhile.
        fence::require_still_lost(&mut txn, state, fenced_node.as_str());
    }
    Ok(Some(txn))
}

/// The next step once nothing of the guest is left.
fn next_step(
    state: &StateSnapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    now: Time,
) -> Result<Option<Txn>> {
    let project = ProjectRef::of(state, vm)?;
    let attached = attached_volumes(state, &project, vm)?;
    let owned_volumes: Vec<_> =
        attached.iter().filter(|disk| disk.is_owned).map(|disk| &disk.volume).collect();
    if owned_volumes.iter().any(|volume| volume.meta.deleting.is_none()) {
        return delete_owned_volumes(state, vm_key, &project, vm, &owned_volumes, now).map(Some);
    }

    // Wait for the owned volumes, except those whose node cannot delete them now.
    if !owned_volumes.iter().all(|volume| is_on_fenced_node(state, volume)) {
        return Ok(None);
    }

    let remaining_volumes: Vec<_> = attached.iter().map(|disk| &disk.volume).collect();
    remove_vm(state, vm_key, &project, vm, &remaining_volumes, now).map(Some)
}

/// The last step of a deletion, without waiting for the guest or the volumes. Only for dry runs.
pub(crate) fn preview_removal(
    state: &StateSnapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    now: Time,
) -> Result<Txn> {
    let project = ProjectRef::of(state, vm)?;
    let attached = attached_volumes(state, &project, vm)?;
    let volumes: Vec<_> = attached.iter().map(|disk| &disk.volume).collect();
    remove_vm(state, vm_key, &project, vm, &volumes, now)
}

struct AttachedVolume {
    volume: Object<Volume>,
    /// It was created with the VM, and is deleted with it.
    is_owned: bool,
}

/// The volumes that are attached to this VM, including those that are being detached.
fn attached_volumes(
    state: &StateSnapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<Vec<AttachedVolume>> {
    let mut attached = Vec::new();
    for disk in &vm.spec.disks {
        let Some(name) = &disk.volume else { continue };
        let Some(volume) = object::get::<Volume>(state, Some(project.uid), name.as_str())? else {
            continue;
        };
        let attachment = volume.status.attachment.as_ref();
        if attachment.is_some_and(|attachment| attachment.vm_uid == vm.meta.uid) {
            attached.push(AttachedVolume { volume, is_owned: disk.owned });
        }
    }

    for volume in object::try_indexed(state, index::LEAVING, &vm.meta.uid.to_string())? {
        attached.push(AttachedVolume { volume, is_owned: false });
    }
    Ok(attached)
}

/// Whether the volume is in a local pool of a fenced node, or has a copy on a lost one.
fn is_on_fenced_node(state: &StateSnapshot, volume: &Object<Volume>) -> bool {
    let location = volume.status.location.as_ref();
    // A pool that cannot be decoded may be shared, so the deletion waits for the volume.
    let is_local =
        storage_placement::shared(state, &volume.spec.pool).is_ok_and(|pool| pool.is_none());
    if is_local && location.is_some_and(|location| fence::is_fenced(state, &location.node)) {
        return true;
    }

    let copies = &volume.status.replicas;
    copies.iter().any(|copy| crate::storage::replication::is_lost(state, &copy.node))
}

/// Marks the volumes for deletion, and has the VM's planner woken when each is gone.
fn delete_owned_volumes(
    state: &StateSnapshot,
    vm_key: &str,
    project: &ProjectRef,
    vm: &Object<Vm>,
    owned_volumes: &[&Object<Volume>],
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn { frees: true, ..Txn::new() };
    require_unchanged(&mut txn, Some(project.uid), vm);

    let mut rows = Vec::new();
    for volume in owned_volumes {
        let marked = object::mark_deleting(volume, now);
        rewrite(&mut txn, state, Some(project.uid), volume, &marked, None)?;
        rows.push(row(index::WAITS_ON, &key::object::<Volume>(Some(project.uid), volume.name())));
    }
    object::put_section(&mut txn, state, vm_key, RELEASING, &true, rows)?;
    Ok(txn)
}

/// Removes the VM with its snapshots and ports, detaches its remaining volumes, and releases its
/// reservations.
///
/// This is the last step of a deletion, when no guest is left. `remaining_volumes` are those that
/// outlive the VM, and those whose deletion waits for a lost node.
fn remove_vm(
    state: &StateSnapshot,
    vm_key: &str,
    project: &ProjectRef,
    vm: &Object<Vm>,
    remaining_volumes: &[&Object<Volume>],
    now: Time,
) -> Result<Txn> {
    // With `frees`, the store accepts the transaction even when its disk is nearly full.
    let mut txn = Txn { frees: true, ..Txn::new() };
    object::remove(&mut txn, state, Some(project.uid), vm);
    // The capacity that is released below is computed from this placement.
    require_unchanged_record(&mut txn, state, &key::section(vm_key, PLACEMENT));

    for volume in remaining_volumes {
        let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
        let attachment = key::section(&volume_key, ATTACHMENT);
        require_unchanged_record(&mut txn, state, &attachment);
        txn.deletes.push(Key::from(attachment));
    }

    for snapshot in object::try_indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string())? {
        // Saved memory is in a separate volume, which has to be deleted too. For the snapshot of
        // the disks, this step removes only the record.
        memory::delete_volume(state, &mut txn, project, snapshot.spec.memory_volume, now)?;
        object::remove(&mut txn, state, Some(project.uid), &snapshot);
    }
    let suspended_memory = vm.status.orders.suspend.map(|order| order.volume);
    memory::delete_volume(state, &mut txn, project, suspended_memory, now)?;

    for port in crate::network::port::try_of_vm(state, vm.meta.uid)? {
        object::remove(&mut txn, state, Some(project.uid), &port);
    }

    if let Some(placement) = &vm.status.placement {
        txn.counters.extend(capacity::release(placement));
    }
    super::replicas::release_reservation(&mut txn, state, vm_key, vm);

    let reference = vm.reference();
    let note = events::EventDraft {
        actor: events::CONTROL,
        level: novacron_model::Level::Info,
        kind: "vm.deleted",
        text: format!("{} is gone", events::display_ref(&reference)),
        object: Some(reference),
    };
    events::note(&mut txn, now, note)?;
    Ok(txn)
}
