//! The volume that holds the memory of a snapshot or a suspended VM. It is an ordinary raw volume
//! on the VM's node, so it counts against quotas and keeps its pool and node from being removed. No
//! VM may attach it.

use novacron_model::compute::vm::VmState;
use novacron_model::request::DraftMeta;
use novacron_model::storage::pool::{self, PoolKind};
use novacron_model::storage::snapshot::MEMORY_OF;
use novacron_model::storage::volume::{
    DiskFormat, Location, VolumeSpec, VolumeState, VolumeStatus,
};
use novacron_model::{Bytes, Error, Name, Object, Pool, Result, Snapshot, Time, Vm, Volume, key};
use novacron_store::version::SNAPSHOT_MEMORY;
use novacron_store::{Snapshot as StateSnapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{ProjectRef, Request, require_unchanged, rewrite};
use crate::cluster::member::version;
use crate::index::{self, row};
use crate::storage::storage_placement::LOCATION;
use crate::storage::{volume, volume_copy};

const FIELD: &str = "spec.memory";
/// Room for video memory, firmware and the state of devices.
const DEVICE_STATE: Bytes = Bytes::mib(128);
/// QEMU writes an 8-byte header for each page of 4 KiB.
const HEADER_DIVISOR: u64 = 256;

/// Adds the raw volume in which a new snapshot saves the guest's memory, and returns its UID. The
/// volume is not encrypted, so a VM with encrypted disks is refused.
pub(super) fn create_volume(
    request: &mut Request<'_>,
    txn: &mut Txn,
    vm: &Object<Vm>,
    snapshot: Uuid,
) -> Result<Uuid> {
    let state = request.state;
    version::require(state, SNAPSHOT_MEMORY, "a snapshot with memory")
        .map_err(|error| error.at(FIELD))?;
    let guest = running_guest(vm)
        .map_err(|error| error.at(FIELD).hint("take a snapshot without memory"))?;
    let project = request.project_ref()?;
    crate::storage::encryption::refuse_plain_copy(state, project.uid, vm, "the saved memory")
        .map_err(|error| error.at(FIELD).hint("take the snapshot without memory"))?;

    add_volume(request, txn, vm, guest, snapshot)
}

/// Adds a volume for the memory of a [`running_guest`], and returns its UID. `owner` is the UID of
/// the snapshot, or of the VM that is suspended.
pub(crate) fn add_volume(
    request: &mut Request<'_>,
    txn: &mut Txn,
    vm: &Object<Vm>,
    (node, memory): (&Name, Bytes),
    owner: Uuid,
) -> Result<Uuid> {
    let state = request.state;
    let project = request.project_ref()?;

    // Besides the memory, QEMU writes a header for each page, and the state of the devices.
    let size = memory.0 + memory.0 / HEADER_DIVISOR + DEVICE_STATE.0;
    let mut spec = VolumeSpec {
        size: Bytes(size.next_multiple_of(Bytes::mib(1).0)),
        pool: pool_for(state, &project, vm)?,
        format: DiskFormat::Raw,
        image: None,
        image_disk: None,
        source: None,
        limits: None,
        encrypted: Some(false),
        cluster_size: None,
    };
    let rows = volume::resolve_spec(request, txn, &project, &mut spec, FIELD)?;

    // A VM may be suspended again before its previous volume is gone.
    let unique = if owner == vm.meta.uid { (request.fresh_uid)() } else { owner };
    let draft = DraftMeta {
        // The tail of a `UUIDv7` is random.
        name: format!("memory-{}", &unique.simple().to_string()[20..]),
        annotations: [(MEMORY_OF.to_owned(), owner.to_string())].into(),
        ..DraftMeta::default()
    };
    let meta = request.new_meta::<Volume>(txn, draft)?;
    let created = Object::<Volume> { meta, spec, status: VolumeStatus::default() };
    object::create(txn, Some(project.uid), &created, rows)?;

    // The volume is not attached, so its planner would not choose the guest's node.
    let volume_key = key::object::<Volume>(Some(project.uid), created.name());
    let location = Location { node: node.clone() };
    let node_rows = vec![row(index::NODE, node)];
    object::put_section(txn, state, &volume_key, LOCATION, &location, node_rows)?;
    Ok(created.meta.uid)
}

/// The node of a guest whose memory can be saved, and the most memory that it may have by then.
pub(crate) fn running_guest(vm: &Object<Vm>) -> Result<(&Name, Bytes)> {
    let refused = |reason: &str| {
        let message = format!("the memory of VM \"{}\" cannot be saved: {reason}", vm.name());
        Error::conflict(message)
    };
    if !vm.spec.driver.is_qemu() {
        return Err(refused("only QEMU guests support that"));
    }

    let not_running = || refused("it is not running");
    if !matches!(vm.status.state, VmState::Running | VmState::Paused) {
        return Err(not_running());
    }
    let node = crate::compute::vm::node(vm).ok_or_else(not_running)?;
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let hardware = hardware.ok_or_else(not_running)?;

    if !hardware.devices.is_empty() {
        return Err(refused("it has host devices"));
    }
    Ok((node, hardware.memory.max(vm.spec.memory)))
}

/// The pool of the VM's first disk, unless its volumes cannot be raw files or devices.
fn pool_for(state: &StateSnapshot, project: &ProjectRef, vm: &Object<Vm>) -> Result<Name> {
    if let Some(name) = vm.spec.disks.first().and_then(|disk| disk.volume.as_ref()) {
        let first = object::expect::<Volume>(state, Some(project.uid), name.as_str())?;
        let kind = object::expect::<Pool>(state, None, first.spec.pool.as_str())?.spec.kind;
        if matches!(kind, PoolKind::Dir | PoolKind::Lvm) {
            return Ok(first.spec.pool);
        }
    }
    Name::new(pool::DEFAULT)
}

fn find_volume(
    state: &StateSnapshot,
    project: &ProjectRef,
    uid: Option<Uuid>,
) -> Result<Option<Object<Volume>>> {
    let Some(uid) = uid else { return Ok(None) };
    let volume = object::by_uid::<Volume>(state, Some(project.uid), uid)?;
    Ok(volume.filter(|volume| volume.meta.deleting.is_none()))
}

/// The snapshot whose memory the volume holds, unless that is being deleted.
pub(crate) fn owner_of(
    state: &StateSnapshot,
    volume: &Object<Volume>,
) -> Result<Option<Object<Snapshot>>> {
    if !volume.meta.annotations.contains_key(MEMORY_OF) {
        return Ok(None);
    }

    let project = ProjectRef::of(state, volume)?;
    let snapshots = object::try_list::<Snapshot>(state, Some(project.uid))?;
    Ok(snapshots.into_iter().find(|snapshot| {
        snapshot.spec.memory_volume == Some(volume.meta.uid) && snapshot.meta.deleting.is_none()
    }))
}

/// Fails unless the VM's node can read the volume that holds the snapshot's memory. Adds a
/// precondition to `txn`, so that it cannot commit if a move or deletion of that volume starts
/// first.
pub(crate) fn require_readable(
    state: &StateSnapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    snapshot: &Object<Snapshot>,
    vm: &Object<Vm>,
) -> Result<()> {
    let refused = |reason: &str| {
        let message = format!("the memory of snapshot \"{}\" {reason}", snapshot.name());
        Error::conflict(message).at("memory").hint("restore only the disks (CLI: --no-memory)")
    };

    let found = find_volume(state, project, snapshot.spec.memory_volume)?
        .ok_or_else(|| refused("was deleted"))?;
    if found.status.state != VolumeState::Ready || found.status.moving.is_some() {
        return Err(refused(&format!("is in volume \"{}\", which is not ready", found.name())));
    }

    // Saved memory is supported only in directory and LVM pools. The volume was created in such a
    // pool, but may have been moved since.
    let pool = object::expect::<Pool>(state, None, found.spec.pool.as_str())?.spec;
    if !matches!(pool.kind, PoolKind::Dir | PoolKind::Lvm) {
        let hint = format!("move volume \"{}\" to another pool", found.name());
        return Err(refused("is in a Ceph, SAN or replicated pool").hint(hint));
    }

    if !pool.shared
        && let Some(Location { node }) = &found.status.location
        && Some(node) != crate::compute::vm::node(vm)
    {
        let hint = format!(
            "migrate the VM to node \"{node}\" (CLI: `novacron migrate {} --to {node}`), or \
             restore only the disks (CLI: --no-memory)",
            vm.name()
        );
        return Err(refused(&format!("is on node \"{node}\", which the VM has left")).hint(hint));
    }

    require_unchanged(txn, Some(project.uid), &found);
    Ok(())
}

/// Deletes a volume whose memory is no longer needed, unless it was put to another use.
pub(crate) fn delete_volume(
    state: &StateSnapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    volume: Option<Uuid>,
    now: Time,
) -> Result<()> {
    let Some(found) = find_volume(state, project, volume)? else { return Ok(()) };
    let is_unused = found.meta.annotations.contains_key(MEMORY_OF)
        && found.status.attachment.is_none()
        && volume_copy::require_not_being_copied(state, txn, &found).is_ok();
    if !is_unused {
        return Ok(());
    }
    rewrite(txn, state, Some(project.uid), &found, &object::mark_deleting(&found, now), None)
}
