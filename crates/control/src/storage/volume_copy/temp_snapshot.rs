//! Temporary snapshots for cloning a VM that is not stopped. Each is deleted when its last copy
//! finishes.

use novacron_model::request::{Draft, DraftMeta};
use novacron_model::storage::snapshot::SnapshotSpec;
use novacron_model::{Meta, Name, Object, Result, Snapshot, Time, Vm, Volume, key};
use novacron_store::{Snapshot as StateSnapshot, Txn, object};

use super::require_not_being_copied;
use crate::admission::{ProjectRef, Request, rewrite};
use crate::index::{self, row};
use crate::storage::snapshot;

/// Status section that names the clone that a snapshot was taken for.
const TAKEN_FOR: &str = "taken_for";

/// Takes a snapshot of a VM that is not stopped, for a clone of it.
pub(crate) fn take_temporary_snapshot(
    request: &mut Request<'_>,
    txn: &mut Txn,
    vm: &Object<Vm>,
    clone: &Meta,
) -> Result<Object<Snapshot>> {
    let uid = clone.uid.simple().to_string();
    // The name is unique because the tail of a `UUIDv7` is random.
    let name = format!("{}.clone-{}", vm.name(), &uid[20..]);
    let meta = DraftMeta { name, ..DraftMeta::default() };
    snapshot::take(request, txn, vm, Draft { meta, spec: SnapshotSpec::of(Name::new(vm.name())?) })
}

/// Links a temporary snapshot to its clone, so that it is reconciled whenever a copy changes and
/// deleted after the last one.
pub(crate) fn link_to_clone(
    txn: &mut Txn,
    state: &StateSnapshot,
    project: &ProjectRef,
    snapshot: &Object<Snapshot>,
    clone: &Object<Vm>,
) -> Result<()> {
    let volumes = clone.spec.disks.iter().filter_map(|disk| disk.volume.as_ref());
    let rows = volumes
        .map(|name| row(index::WAITS_ON, &key::object::<Volume>(Some(project.uid), name.as_str())));
    let snapshot_key = key::object::<Snapshot>(Some(project.uid), snapshot.name());
    object::put_section(txn, state, &snapshot_key, TAKEN_FOR, &clone.reference(), rows.collect())
}

/// Marks a temporary snapshot for deletion once no copy reads from it.
pub(crate) fn delete_if_unused(
    state: &StateSnapshot,
    project: &ProjectRef,
    snapshot: &Object<Snapshot>,
    now: Time,
) -> Result<Option<Txn>> {
    let mut txn = Txn::new().allow_when_store_full();
    if snapshot.status.taken_for.is_none()
        || require_not_being_copied(state, &mut txn, snapshot).is_err()
    {
        return Ok(None);
    }

    let marked = object::mark_deleting(snapshot, now);
    rewrite(&mut txn, state, Some(project.uid), snapshot, &marked, None)?;
    Ok(Some(txn))
}
