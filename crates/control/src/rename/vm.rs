//! Renames VMs, volumes and snapshots, which refer to each other by name.

use novacron_model::compute::vm::VmState;
use novacron_model::network::floating_ip::BINDING;
use novacron_model::storage::volume::VolumeState;
use novacron_model::{
    Backup, BackupPolicy, Error, FloatingIp, Object, Result, Snapshot, Vm, Volume, key,
};
use novacron_store::object;

use super::busy;
use super::changes::Changes;
use crate::backup::policy;
use crate::compute::vm::{ORDERS, PLACEMENT, is_stopped};
use crate::conflict::{self, Operation};
use crate::index;
use crate::storage::storage_placement::LOCATION;
use crate::storage::volume::ATTACHMENT;
use crate::storage::volume_copy;

const RUNTIME: &str = "runtime";
const SCHEDULE: &str = "schedule";

/// A running guest is not interrupted: a new actor adopts it, as after a restart of the daemon.
pub(super) fn rename_vm(changes: &mut Changes<'_>, vm: &Object<Vm>, new: &str) -> Result<()> {
    let (old, snapshots) = (vm.name(), require_idle(changes, vm)?);
    changes.move_object(vm, new)?;
    for port in crate::network::port::of_vm(changes.state, vm.meta.uid) {
        changes.replace(&changes.key(&port), "spec.vm", old, new)?;
    }
    for backup in changes.state.indexed(index::BACKUP_OF, &vm.meta.uid.to_string(), "") {
        // Another project may list backups of this VM too.
        if backup.as_str().starts_with(&key::prefix::<Backup>(Some(changes.project))) {
            changes.replace(backup.as_str(), "spec.vm", old, new)?;
        }
    }
    for running in object::iter::<BackupPolicy>(changes.state, Some(changes.project)) {
        changes.replace(
            &key::section(&changes.key(&running), policy::RUN),
            "vms.name",
            old,
            new,
        )?;
    }
    for floating in object::list::<FloatingIp>(changes.state, Some(changes.project)) {
        let floating_key = changes.key(&floating);
        changes.replace(&floating_key, "spec.vm", old, new)?;
        changes.replace(&floating_key, "spec.forwards.vm", old, new)?;
        changes.replace(&key::section(&floating_key, BINDING), "targets.vm", old, new)?;
    }
    for disk in &vm.spec.disks {
        let Some(name) = &disk.volume else { continue };
        let volume = object::expect::<Volume>(changes.state, Some(changes.project), name.as_str())?;
        changes.replace(&key::section(&changes.key(&volume), ATTACHMENT), "vm", old, new)?;
        // Otherwise the volume's name would block a new VM with the old name.
        if disk.owned && name.as_str() == format!("{old}-{}", disk.name) {
            let new_volume = format!("{new}-{}", disk.name);
            move_volume(changes, &volume, &new_volume)?;
            replace_volume_in_vm(changes, vm, &snapshots, volume.name(), &new_volume)?;
        }
    }
    // A parent, or the snapshot of the last restore, may have been deleted since.
    let parents = snapshots.iter().filter_map(|snapshot| snapshot.spec.parent.as_deref());
    let restored = vm.status.orders.restore_from.as_deref();
    let runs = vm.status.schedule.iter().flat_map(|schedule| &schedule.runs);
    let scheduled = runs.filter_map(|run| run.last.as_deref());
    let renamed = |name: &str| format!("{new}.{}", short_name(name));
    for name in parents.chain(restored).chain(scheduled) {
        replace_snapshot_in_vm(changes, vm, &snapshots, name, &renamed(name))?;
    }
    for snapshot in &snapshots {
        changes.move_object(snapshot, &renamed(snapshot.name()))?;
        changes.replace(&changes.key(snapshot), "spec.vm", old, new)?;
    }
    Ok(())
}

pub(super) fn rename_volume(
    changes: &mut Changes<'_>,
    volume: &Object<Volume>,
    new: &str,
) -> Result<()> {
    move_volume(changes, volume, new)?;
    let Some(attachment) = &volume.status.attachment else { return Ok(()) };
    let vm = object::expect::<Vm>(changes.state, Some(changes.project), attachment.vm.as_str())?;
    // The VM's actor would take the new name for another disk, and replace it in the guest.
    if !is_stopped(&vm) {
        let message = format!(
            "volume \"{}\" is attached to VM \"{}\", which is running",
            volume.name(),
            vm.name()
        );
        return Err(Error::conflict(message).hint("stop the VM, or detach the volume"));
    }
    let snapshots = require_idle(changes, &vm)?;
    replace_volume_in_vm(changes, &vm, &snapshots, volume.name(), new)
}

pub(super) fn rename_snapshot(
    changes: &mut Changes<'_>,
    snapshot: &Object<Snapshot>,
    new: &str,
) -> Result<()> {
    let project = Some(changes.project);
    let vm = object::expect::<Vm>(changes.state, project, snapshot.spec.vm.as_str())?;
    let snapshots = require_idle(changes, &vm)?;
    changes.move_object(snapshot, new)?;
    replace_snapshot_in_vm(changes, &vm, &snapshots, snapshot.name(), new)?;
    let covered = snapshot.status.data.as_ref().map_or(&[][..], |data| &data.volumes);
    for copy in object::list::<Volume>(changes.state, project) {
        if copy.spec.source.as_ref().is_some_and(|source| covered.contains(&source.volume)) {
            let (old, new) = (short_name(snapshot.name()), short_name(new));
            changes.replace(&changes.key(&copy), "spec.source.snapshot", old, new)?;
        }
    }
    Ok(())
}

/// Requires that nothing is in progress on a VM, now or at commit. Returns its snapshots.
fn require_idle(changes: &mut Changes<'_>, vm: &Object<Vm>) -> Result<Vec<Object<Snapshot>>> {
    changes.txn.merge(conflict::admit_vm(changes.state, Operation::Rename, vm)?);

    // An archived volume watches its VM by name, in order to be recalled at a start.
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let volume = object::get::<Volume>(changes.state, Some(changes.project), name.as_str())?;
        if volume.is_some_and(|volume| volume.status.is_archived()) {
            let message = format!("volume \"{name}\" of VM \"{}\" is archived", vm.name());
            let hint = format!("recall it first: `novacron volume recall {name}`");
            return Err(Error::conflict(message).hint(hint));
        }
    }

    changes.require_no_waiters(vm)?;
    let (state, uid) = (changes.state, vm.meta.uid.to_string());
    if let Some(left) = vm.status.left.first() {
        return Err(busy(vm, &format!("waits for node \"{}\" to clean up", left.node)));
    }
    if let Some(away) = &vm.status.away {
        let message =
            format!("VM \"{}\" is part of the drain of node \"{}\"", vm.name(), away.home);
        return Err(Error::conflict(message).hint("end the node's maintenance first"));
    }
    let is_changing = vm.status.runtime.as_ref().is_some_and(|runtime| {
        matches!(runtime.state, VmState::Creating | VmState::Starting | VmState::Stopping)
            || runtime.plugging.is_some()
            || !runtime.begun.is_empty()
            || (runtime.handle.is_some() && runtime.observed_generation < vm.meta.generation)
    });
    if is_changing || !state.indexed(index::LEAVING, &uid, "").is_empty() {
        return Err(busy(vm, "has a change that its node has not completed"));
    }
    changes.require_sections(vm, &[PLACEMENT, RUNTIME, SCHEDULE, "away"]);
    let snapshots = object::indexed::<Snapshot>(state, index::VM, &uid);
    let mut runs = vm.status.schedule.iter().flat_map(|schedule| &schedule.runs);
    let is_temporary = |snapshot: &Object<Snapshot>| snapshot.status.taken_for.is_some();
    if snapshots.iter().any(is_temporary) || runs.any(|run| run.taking.is_some()) {
        return Err(busy(vm, "has a snapshot in progress"));
    }
    for snapshot in &snapshots {
        volume_copy::require_no_copies(state, &mut changes.txn, snapshot)?;
    }
    Ok(snapshots)
}

/// Moves a volume, and updates the source of the volumes that were copied from it.
fn move_volume(changes: &mut Changes<'_>, volume: &Object<Volume>, new: &str) -> Result<()> {
    changes.txn.merge(conflict::admit_volume(changes.state, Operation::RenameVolume, volume)?);
    if volume.status.state == VolumeState::Creating {
        return Err(busy(volume, "is still being created"));
    }
    changes.require_sections(volume, &[LOCATION]);
    changes.move_object(volume, new)?;
    for copy in object::list::<Volume>(changes.state, Some(changes.project)) {
        if copy.spec.source.is_some() {
            changes.replace(&changes.key(&copy), "spec.source.volume", volume.name(), new)?;
        }
    }
    Ok(())
}

fn replace_volume_in_vm(
    changes: &mut Changes<'_>,
    vm: &Object<Vm>,
    snapshots: &[Object<Snapshot>],
    old: &str,
    new: &str,
) -> Result<()> {
    let vm_key = changes.key(vm);
    changes.replace(&vm_key, "spec.disks.volume", old, new)?;
    changes.replace(&key::section(&vm_key, RUNTIME), "hardware.disks.volume", old, new)?;
    for snapshot in snapshots {
        changes.replace(&key::section(&changes.key(snapshot), "data"), "volumes", old, new)?;
    }
    Ok(())
}

fn replace_snapshot_in_vm(
    changes: &mut Changes<'_>,
    vm: &Object<Vm>,
    snapshots: &[Object<Snapshot>],
    old: &str,
    new: &str,
) -> Result<()> {
    let vm_key = changes.key(vm);
    changes.replace(&key::section(&vm_key, ORDERS), "restore_from", old, new)?;
    changes.replace(&key::section(&vm_key, SCHEDULE), "runs.last", old, new)?;
    for child in snapshots.iter().filter(|it| it.spec.parent.as_deref() == Some(old)) {
        changes.replace(&changes.key(child), "spec.parent", old, new)?;
    }
    Ok(())
}

/// A snapshot's name without the VM prefix.
fn short_name(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, short_name)| short_name)
}
