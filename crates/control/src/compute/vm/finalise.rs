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
use novacron_store::{Key, Snapshot as At, Txn, object};

use super::{PLACEMENT, attach, node};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record, rewrite};
use crate::cluster::fence;
use crate::compute::{capacity, migration};
use crate::events;
use crate::index::{self, row};
use crate::storage::storage_placement;
use crate::storage::volume::ATTACHMENT;

/// Status section whose index rows wake the VM when one of its volumes is gone.
const RELEASING: &str = "releasing";

pub(super) fn plan(at: &At, family: &str, vm: &Object<Vm>, now: Time) -> Result<Option<Txn>> {
    if let Some(txn) = migration::forget_lost(at, family, vm) {
        return Ok(Some(txn));
    }
    let off = node(vm).filter(|node| fence::is_off(at, node));
    let cleaned = node(vm).is_none_or(|node| storage_placement::is_cleaned(at, family, node));
    if !(cleaned || off.is_some()) || !vm.status.left.is_empty() {
        return Ok(None);
    }
    let mut txn = step(at, family, vm, now)?;
    if let (Some(txn), Some(off)) = (&mut txn, off) {
        fence::while_lost(txn, at, off.as_str());
    }
    Ok(txn)
}

/// The next step once nothing of the guest is left.
fn step(at: &At, family: &str, vm: &Object<Vm>, now: Time) -> Result<Option<Txn>> {
    let home = ProjectRef::of(at, vm)?;
    let held = held_volumes(at, &home, vm)?;
    let own: Vec<_> = held.iter().filter(|(_, owned)| *owned).map(|(volume, _)| volume).collect();
    if own.iter().any(|volume| volume.meta.deleting.is_none()) {
        return release(at, family, &home, vm, &own, now).map(Some);
    }
    if !own.iter().all(|volume| is_out_of_reach(at, volume)) {
        return Ok(None);
    }
    let others: Vec<_> = held.iter().map(|(volume, _)| volume).collect();
    remove(at, family, &home, vm, &others, now).map(Some)
}

/// The volumes that are attached to this VM, and whether they were made with it.
fn held_volumes(
    at: &At,
    home: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<Vec<(Object<Volume>, bool)>> {
    let mut held = Vec::new();
    for disk in &vm.spec.disks {
        let Some(name) = &disk.volume else { continue };
        let Some(volume) = object::get::<Volume>(at, Some(home.uid), name.as_str())? else {
            continue;
        };
        let attachment = volume.status.attachment.as_ref();
        if attachment.is_some_and(|attachment| attachment.vm_uid == vm.meta.uid) {
            held.push((volume, disk.owned));
        }
    }
    held.extend(attach::leaving(at, vm).into_iter().map(|volume| (volume, false)));
    Ok(held)
}

/// Whether the volume is in a local pool of a fenced node.
fn is_out_of_reach(at: &At, volume: &Object<Volume>) -> bool {
    let location = volume.status.location.as_ref();
    let shared = storage_placement::shared(at, &volume.spec.pool).is_ok_and(|pool| pool.is_some());
    !shared && location.is_some_and(|location| fence::is_off(at, &location.node))
}

fn release(
    at: &At,
    family: &str,
    home: &ProjectRef,
    vm: &Object<Vm>,
    own: &[&Object<Volume>],
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn { frees: true, ..Txn::new() };
    require_unchanged(&mut txn, Some(home.uid), vm);
    let mut rows = Vec::new();
    for volume in own {
        let marked = object::mark_deleting(volume, now);
        rewrite(&mut txn, at, Some(home.uid), volume, &marked, None)?;
        rows.push(row(index::WAITS_ON, &key::object::<Volume>(Some(home.uid), volume.name())));
    }
    object::put_section(&mut txn, at, family, RELEASING, &true, rows)?;
    Ok(txn)
}

fn remove(
    at: &At,
    family: &str,
    home: &ProjectRef,
    vm: &Object<Vm>,
    others: &[&Object<Volume>],
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn { frees: true, ..Txn::new() };
    object::remove(&mut txn, at, Some(home.uid), vm);
    require_unchanged_record(&mut txn, at, &key::section(family, PLACEMENT));
    for volume in others {
        let volume = key::object::<Volume>(Some(home.uid), volume.name());
        let attachment = key::section(&volume, ATTACHMENT);
        require_unchanged_record(&mut txn, at, &attachment);
        txn.deletes.push(Key::from(attachment));
    }
    for snapshot in object::indexed::<Snapshot>(at, index::VM, &vm.meta.uid.to_string()) {
        object::remove(&mut txn, at, Some(home.uid), &snapshot);
    }
    if let Some(placement) = &vm.status.placement {
        txn.counters.extend(capacity::release(placement));
    }
    let about = vm.reference();
    let note = events::EventDraft {
        actor: events::CONTROL,
        level: novacron_model::Level::Info,
        kind: "vm.deleted",
        text: format!("{} is gone", events::display_ref(&about)),
        object: Some(about),
    };
    events::note(&mut txn, now, note)?;
    Ok(txn)
}
