//! Admission of storage migration: which node-local disks are copied with a VM, into which pools,
//! and what prevents it.

use std::collections::BTreeSet;

use novacron_model::compute::vm::{Disk, MigratingDisk};
use novacron_model::storage::volume::{DiskFormat, VolumeState};
use novacron_model::{
    Bytes, Error, Image, Name, Object, Pool, Result, Snapshot, Vm, missing_object,
};
use novacron_store::{Precondition, Snapshot as StateSnapshot, Txn, object};

use super::migrate::refused;
use crate::admission::{ProjectRef, require_unchanged};
use crate::compute::scheduler::PlacementConstraints;
use crate::conflict::{self, Operation};
use crate::index::{self, row};
use crate::storage::cluster_size;
use crate::storage::storage_placement;

/// Validates the pool that a migration request names for the VM's local disks. Without one there is
/// nothing to check: the disks go to pools of the same names on the target.
pub(super) fn check_pool(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    constraints: &PlacementConstraints,
    pool: Option<&Name>,
) -> Result<()> {
    let Some(name) = pool else { return Ok(()) };
    let refuse = |message: String| Err(Error::invalid("pool", message));
    let Some(pool) = object::get::<Pool>(state, None, name.as_str())? else {
        let error = Error::invalid("pool", missing_object::message("pool", name));
        return Err(error.hint("see `novacron pool list`"));
    };

    if pool.spec.survives_node_loss() {
        let kind = if pool.spec.shared { "shared" } else { "replicated" };
        return refuse(format!("pool \"{name}\" is {kind}; disks migrate only into local pools"));
    }

    // A migration keeps a volume's format, whereas a volume move can convert it.
    let qcow2 =
        constraints.local.iter().find(|local| local.volume.spec.format == DiskFormat::Qcow2);
    if pool.spec.kind.is_block()
        && let Some(local) = qcow2
    {
        let volume = local.volume.name();
        let message =
            format!("volume \"{volume}\" is qcow2, and volumes in pool \"{name}\" are raw");
        return Err(Error::invalid("pool", message).hint(format!(
            "migrate first, then move the volume \
             (CLI: `novacron volume move {volume} --pool {name}`)"
        )));
    }

    if constraints.local.is_empty() {
        let vm = vm.name();
        return refuse(format!(
            "VM \"{vm}\" has no local disks to migrate; its disks stay in their pools"
        ));
    }
    Ok(())
}

/// Rejects a migration that could lose disk data.
pub(super) fn check(vm: &Object<Vm>, constraints: &PlacementConstraints, live: bool) -> Result<()> {
    for volume in constraints.local.iter().map(|local| &local.volume) {
        if volume.status.state != VolumeState::Ready {
            let reason = format!("has a disk that is not ready: volume \"{}\"", volume.name());
            return Err(refused(vm, &reason).hint("try again in a moment"));
        }
    }

    if live && !constraints.local.is_empty() && has_pending_disk_changes(vm) {
        let reason = "has disk changes that its guest has not applied";
        return Err(refused(vm, reason).hint("restart the VM, then migrate it"));
    }
    Ok(())
}

/// Whether the spec's disks differ from those of the running guest.
fn has_pending_disk_changes(vm: &Object<Vm>) -> bool {
    let names = |disks: &[Disk]| -> BTreeSet<Name> {
        disks.iter().filter_map(|disk| disk.volume.clone()).collect()
    };
    let runtime = vm.status.runtime.as_ref();
    let hardware = runtime.and_then(|runtime| runtime.hardware.as_ref());
    hardware.is_some_and(|hardware| names(&hardware.disks) != names(&vm.spec.disks))
}

/// Whether any of the disks contains a snapshot, including one of a VM that had the volume earlier.
fn have_snapshots(
    state: &StateSnapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    constraints: &PlacementConstraints,
) -> bool {
    // A snapshot that cannot be decoded may be in one of the disks.
    let Ok(snapshots) = object::try_list::<Snapshot>(state, Some(project.uid)) else { return true };
    let covers = |snapshot: &Object<Snapshot>| {
        let mut volumes = snapshot.status.data.iter().flat_map(|data| &data.volumes);
        let is_local = |name: &Name| {
            constraints.local.iter().any(|local| local.volume.name() == name.as_str())
        };
        snapshot.spec.vm.as_str() == vm.name() || volumes.any(is_local)
    };
    snapshots.iter().any(covers)
}

/// Lists the node-local disks that a migration copies, and adds preconditions to `txn` that they
/// are unchanged at commit.
///
/// If there are such disks, fails while a clone or template is being made from the VM, or if one is
/// an LVM volume and the VM has snapshots.
pub(super) fn disks_to_move(
    state: &StateSnapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    vm: &Object<Vm>,
    constraints: &PlacementConstraints,
    live: bool,
) -> Result<Vec<MigratingDisk>> {
    if !constraints.local.is_empty() {
        txn.merge(conflict::admit_vm(state, Operation::MigrateDisks, vm)?);
    }

    // A live migration mirrors only what the guest sees, so qcow2 snapshots need an extra copy of
    // the file. An offline migration copies whole files anyway.
    let is_mirrored = live && !constraints.local.is_empty();
    let copies_snapshots = is_mirrored && have_snapshots(state, project, vm, constraints);
    if is_mirrored && !copies_snapshots {
        // The VM has no snapshots now, and one that is created before the commit would not be
        // copied. So `index::VM`, which lists them, must stay empty.
        let (name, value) = row(index::VM, &vm.meta.uid);
        txn.preconditions.push(Precondition::NoIndex(name, value));
    }

    let mut disks = Vec::with_capacity(constraints.local.len());
    for volume in constraints.local.iter().map(|local| &local.volume) {
        require_unchanged(txn, Some(project.uid), volume);
        // A node-local block pool is an LVM pool, whose snapshots no migration can copy.
        if storage_placement::is_block(state, &volume.spec.pool)? {
            require_no_snapshots(state, txn, vm, volume.name())?;
        }

        // A qcow2 volume needs its backing image on the target.
        let image = match volume.spec.image.as_ref() {
            Some(name) if volume.spec.format == DiskFormat::Qcow2 => {
                object::get::<Image>(state, Some(project.uid), name.as_str())?
            }
            _ => None,
        };

        // A new disk would have the same large clusters without subclusters, so the file is sent
        // ahead, as for snapshots.
        let keeps_subclusters = is_mirrored && cluster_size::depends_on_subclusters(volume);
        disks.push(MigratingDisk {
            volume: Name::new(volume.name())?,
            uid: volume.meta.uid,
            pool: volume.spec.pool.clone(),
            image: image.map(|image| image.meta.uid),
            snapshots: keeps_subclusters
                || (copies_snapshots && volume.spec.format == DiskFormat::Qcow2),
        });
    }
    Ok(disks)
}

/// Requires that a VM with a thin volume has no snapshots, which would stay behind.
fn require_no_snapshots(
    state: &StateSnapshot,
    txn: &mut Txn,
    vm: &Object<Vm>,
    volume: &str,
) -> Result<()> {
    let (name, value) = row(index::VM, &vm.meta.uid);
    if !object::try_indexed::<Snapshot>(state, &name, &value)?.is_empty() {
        let reason =
            format!("has snapshots, and those of LVM volume \"{volume}\" cannot be copied");
        return Err(refused(vm, &reason).hint("delete its snapshots first"));
    }

    txn.preconditions.push(Precondition::NoIndex(name, value));
    Ok(())
}

/// The total used bytes of the local disks.
pub(super) fn used_bytes(constraints: &PlacementConstraints) -> Bytes {
    let data = constraints.local.iter().filter_map(|local| local.volume.status.data.as_ref());
    Bytes(data.map(|data| data.used.0).sum())
}
