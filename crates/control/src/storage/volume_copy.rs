//! Volume copies: which sources are valid, what a copy waits for, and what must not change until
//! the copy is ready.
//!
//! ```text
//!  admitted ─▶ waits for its source ─▶ gets the source's node ─▶ copied by the agent ─▶ ready
//!  └──────── #copying: its index rows protect the source volume and snapshot ───────┘
//! ```
//!
//! A finished copy is independent of its source; `spec.source` only records its origin.

mod admit;
mod temp_snapshot;
mod wait;

use novacron_model::storage::volume::{Copying, VolumeSource};
use novacron_model::{Error, Kind, Object, Result, Snapshot, Vm, Volume, key};
use novacron_store::{Key, Precondition, Snapshot as StateSnapshot, Txn, object};

pub(crate) use self::admit::resolve_source;
pub(crate) use self::temp_snapshot::{delete_if_unused, link_to_clone, take_temporary_snapshot};
pub(crate) use self::wait::source_state;
use crate::admission::{ProjectRef, display_keys};
use crate::events::display_ref;
use crate::index::{self, row};

/// Status section of a copy in progress.
pub(super) const COPYING: &str = "copying";

/// A snapshot of this VM, not of an earlier one with its name.
pub(crate) fn snapshot_of_vm(
    state: &StateSnapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    name: &str,
) -> Result<Option<Object<Snapshot>>> {
    let snapshot_key = key::object::<Snapshot>(Some(project.uid), name);
    let vm_row = row(index::VM, &vm.meta.uid);
    let belongs_to_vm =
        state.get(&snapshot_key).is_some_and(|record| record.index.contains(&vm_row));
    let found = object::get::<Snapshot>(state, Some(project.uid), name)?;
    Ok(if belongs_to_vm { found } else { None })
}

pub(crate) fn attached_vm(
    state: &StateSnapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
) -> Result<Option<Object<Vm>>> {
    let Some(attachment) = &volume.status.attachment else { return Ok(None) };
    let vm = object::get::<Vm>(state, Some(project.uid), attachment.vm.as_str())?;
    Ok(vm.filter(|vm| vm.meta.uid == attachment.vm_uid))
}

/// Records the source of a new volume, with index rows that protect the source and wake the copy
/// when the source changes.
pub(crate) fn start(
    txn: &mut Txn,
    state: &StateSnapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
    copying: &Copying,
) -> Result<()> {
    let Some(source) = &volume.spec.source else { return Ok(()) };
    let waits_on = key::object::<Volume>(Some(project.uid), source.volume.as_str());
    let mut rows = vec![row(index::COPIES, &copying.volume_uid), row(index::WAITS_ON, &waits_on)];

    if let Some(uid) = &copying.snapshot_uid {
        rows.push(row(index::COPIES, uid));
        let found = object::get::<Volume>(state, Some(project.uid), source.volume.as_str())?;
        if let Some(name) = found.and_then(|found| snapshot_name(&found, source)) {
            rows.push(row(index::WAITS_ON, &key::object::<Snapshot>(Some(project.uid), &name)));
        }
    }

    let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
    object::put_section(txn, state, &volume_key, COPYING, copying, rows)
}

/// The source volume of a copy in progress; `None` if the volume is not one.
pub(crate) fn source(
    state: &StateSnapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
) -> Result<Option<Object<Volume>>> {
    let Some(source) = &volume.spec.source else { return Ok(None) };
    let Some(copying) = &volume.status.copying else { return Ok(None) };

    match object::get::<Volume>(state, Some(project.uid), source.volume.as_str())? {
        Some(found) if found.meta.uid == copying.volume_uid => Ok(Some(found)),
        _ => {
            let message = format!("the source volume \"{}\" no longer exists", source.volume);
            Err(Error::conflict(message))
        }
    }
}

/// The full snapshot name `VM.SNAPSHOT`, where `VM` is the VM that the source is attached to.
fn snapshot_name(from: &Object<Volume>, source: &VolumeSource) -> Option<String> {
    let attachment = from.status.attachment.as_ref()?;
    let short = source.snapshot.as_ref()?;
    Some(format!("{}.{short}", attachment.vm))
}

fn failure(source: &Object<Volume>) -> Option<Error> {
    let error = source.status.data.as_ref()?.error.as_ref()?;
    let message = format!("volume \"{}\" cannot be copied: {}", source.name(), error.message);
    Some(Error { message, ..error.clone() })
}

/// Releases the source once the copy is ready.
pub(crate) fn finish(object_key: &str, volume: &Object<Volume>) -> Option<Txn> {
    let is_ready = volume.status.data.as_ref().is_some_and(|data| data.ready.is_some());
    if volume.status.copying.is_none() || !is_ready {
        return None;
    }
    Some(Txn::new().delete(key::section(object_key, COPYING)))
}

/// Checks that no copy is being made from this object.
pub(crate) fn check_no_copies<K: Kind>(state: &StateSnapshot, original: &Object<K>) -> Result<()> {
    let mut copies: Vec<Key> = state.indexed(index::COPIES, &original.meta.uid.to_string(), "");
    copies.dedup();
    if copies.is_empty() {
        return Ok(());
    }

    let source = display_ref(&original.reference());
    Err(Error::conflict(format!("{source} is being copied into {}", display_keys(&copies)))
        .hint("wait until the copy is ready, or delete it"))
}

/// Requires that no copy reads an object that is about to be deleted or replaced, now or at commit.
pub(crate) fn require_not_being_copied<K: Kind>(
    state: &StateSnapshot,
    txn: &mut Txn,
    original: &Object<K>,
) -> Result<()> {
    check_no_copies(state, original)?;

    let uid = original.meta.uid.to_string();
    txn.preconditions.push(Precondition::NoIndex(index::COPIES.to_owned(), uid));
    Ok(())
}
