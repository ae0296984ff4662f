//! Renames VMs, volumes and snapshots, which refer to each other by name.

use novacron_model::compute::vm::{Runtime, VmState};
use novacron_model::network::floating_ip::BINDING;
use novacron_model::storage::volume::VolumeState;
use novacron_model::{
    Backup, BackupPolicy, Error, FloatingIp, Object, Replication, Result, Snapshot, Vm, Volume, key,
};
use novacron_store::object;

use super::busy_error;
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

/// Renames a VM, with its snapshots and the volumes that are named after it.
///
/// A running guest is not interrupted: a new actor adopts it, as after a restart of the daemon.
pub(super) fn rename_vm(changes: &mut Changes<'_>, vm: &Object<Vm>, new: &str) -> Result<()> {
    let snapshots = require_idle(changes, vm)?;

    changes.move_object(vm, new)?;
    replace_vm_in_dependents(changes, vm, new)?;
    rename_volumes_of_vm(changes, vm, &snapshots, new)?;
    rename_snapshots_of_vm(changes, vm, &snapshots, new)
}

/// Replaces a VM's name in ports, backups, the runs of backup policies, replications, and floating
/// IPs. A record that is missing or does not have the old name is left alone.
fn replace_vm_in_dependents(changes: &mut Changes<'_>, vm: &Object<Vm>, new: &str) -> Result<()> {
    let old = vm.name();

    for port in crate::network::port::try_of_vm(changes.state, vm.meta.uid)? {
        changes.replace(&changes.key(&port), "spec.vm", old, new)?;
    }

    for backup in changes.state.indexed(index::BACKUP_OF, &vm.meta.uid.to_string(), "") {
        // Another project may list backups of this VM too, and a rename must not change its
        // objects.
        if backup.as_str().starts_with(&key::prefix::<Backup>(Some(changes.project))) {
            changes.replace(backup.as_str(), "spec.vm", old, new)?;
        }
    }

    for backup_policy in object::try_list::<BackupPolicy>(changes.state, Some(changes.project))? {
        let run_key = key::section(&changes.key(&backup_policy), policy::RUN);
        changes.replace(&run_key, "vms.name", old, new)?;
    }

    for replication in object::try_list::<Replication>(changes.state, Some(changes.project))? {
        changes.replace(&changes.key(&replication), "spec.vms", old, new)?;
    }

    for floating in object::try_list::<FloatingIp>(changes.state, Some(changes.project))? {
        let floating_key = changes.key(&floating);
        changes.replace(&floating_key, "spec.vm", old, new)?;
        changes.replace(&floating_key, "spec.forwards.vm", old, new)?;
        changes.replace(&key::section(&floating_key, BINDING), "targets.vm", old, new)?;
    }
    Ok(())
}

/// Replaces a VM's name in the attachments of its volumes, and renames its own `VM-DISK` volumes.
fn rename_volumes_of_vm(
    changes: &mut Changes<'_>,
    vm: &Object<Vm>,
    snapshots: &[Object<Snapshot>],
    new: &str,
) -> Result<()> {
    let old = vm.name();
    for disk in &vm.spec.disks {
        let Some(name) = &disk.volume else { continue };
        let volume = object::expect::<Volume>(changes.state, Some(changes.project), name.as_str())?;
        changes.replace(&key::section(&changes.key(&volume), ATTACHMENT), "vm", old, new)?;

        // Otherwise the volume's name would block a new VM with the old name.
        if disk.owned && name.as_str() == format!("{old}-{}", disk.name) {
            let new_volume = format!("{new}-{}", disk.name);
            move_volume(changes, &volume, &new_volume)?;
            replace_volume_in_vm(changes, vm, snapshots, volume.name(), &new_volume)?;
        }
    }
    Ok(())
}

/// Gives a VM's snapshots, and every mention of one, the VM's new name as their prefix.
fn rename_snapshots_of_vm(
    changes: &mut Changes<'_>,
    vm: &Object<Vm>,
    snapshots: &[Object<Snapshot>],
    new: &str,
) -> Result<()> {
    let renamed = |name: &str| format!("{new}.{}", short_name(name));

    // A parent, or the snapshot of the last restore, may have been deleted since.
    let parents = snapshots.iter().filter_map(|snapshot| snapshot.spec.parent.as_deref());
    let restored = vm.status.orders.restore_from.as_deref();
    let runs = vm.status.schedule.iter().flat_map(|schedule| &schedule.runs);
    let scheduled = runs.filter_map(|run| run.last.as_deref());
    for name in parents.chain(restored).chain(scheduled) {
        replace_snapshot_in_vm(changes, vm, snapshots, name, &renamed(name))?;
    }

    for snapshot in snapshots {
        changes.move_object(snapshot, &renamed(snapshot.name()))?;
        changes.replace(&changes.key(snapshot), "spec.vm", vm.name(), new)?;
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

    // A clone names its snapshot without the VM, so its source volume tells whose snapshot that is.
    let covered = snapshot.status.data.as_ref().map_or(&[][..], |data| &data.volumes);
    for copy in object::try_list::<Volume>(changes.state, project)? {
        if copy.spec.source.as_ref().is_some_and(|source| covered.contains(&source.volume)) {
            let old = short_name(snapshot.name());
            let new = short_name(new);
            changes.replace(&changes.key(&copy), "spec.source.snapshot", old, new)?;
        }
    }
    Ok(())
}

/// Requires that nothing is in progress on a VM, now or at commit. Returns its snapshots.
pub(super) fn require_idle(
    changes: &mut Changes<'_>,
    vm: &Object<Vm>,
) -> Result<Vec<Object<Snapshot>>> {
    changes.txn.merge(conflict::admit_vm(changes.state, Operation::Rename, vm)?);
    check_no_archived_volume(changes, vm)?;
    changes.require_no_waiters(vm)?;

    check_no_node_work(changes, vm)?;
    changes.require_sections(vm, &[PLACEMENT, RUNTIME, SCHEDULE, "away"]);

    require_idle_snapshots(changes, vm)
}

/// Refuses a VM with an archived volume, which watches it by name to be recalled at a start.
fn check_no_archived_volume(changes: &Changes<'_>, vm: &Object<Vm>) -> Result<()> {
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let volume = object::get::<Volume>(changes.state, Some(changes.project), name.as_str())?;
        if volume.is_some_and(|volume| volume.status.is_archived()) {
            let message = format!("volume \"{name}\" of VM \"{}\" is archived", vm.name());
            let hint = format!("recall it first: `novacron volume recall {name}`");
            return Err(Error::conflict(message).hint(hint));
        }
    }
    Ok(())
}

/// Refuses a VM that a node has yet to clean up, take back after a drain, or change.
fn check_no_node_work(changes: &Changes<'_>, vm: &Object<Vm>) -> Result<()> {
    if let Some(left) = vm.status.left.first() {
        return Err(busy_error(vm, &format!("waits for node \"{}\" to clean up", left.node)));
    }

    if let Some(away) = &vm.status.away {
        let message =
            format!("VM \"{}\" is part of the drain of node \"{}\"", vm.name(), away.home);
        return Err(Error::conflict(message).hint("end the node's maintenance first"));
    }

    let is_changing =
        vm.status.runtime.as_ref().is_some_and(|runtime| is_guest_changing(vm, runtime));
    let uid = vm.meta.uid.to_string();
    if is_changing || !changes.state.indexed(index::LEAVING, &uid, "").is_empty() {
        return Err(busy_error(vm, "has a change that its node has not completed"));
    }
    Ok(())
}

fn is_guest_changing(vm: &Object<Vm>, runtime: &Runtime) -> bool {
    let is_in_transition =
        matches!(runtime.state, VmState::Creating | VmState::Starting | VmState::Stopping);
    let has_live_change = runtime.plugging.is_some() || !runtime.begun.is_empty();
    let is_behind_spec =
        runtime.handle.is_some() && runtime.observed_generation < vm.meta.generation;
    is_in_transition || has_live_change || is_behind_spec
}

/// Returns a VM's snapshots, unless one is temporary, being taken by a schedule, or being copied.
fn require_idle_snapshots(
    changes: &mut Changes<'_>,
    vm: &Object<Vm>,
) -> Result<Vec<Object<Snapshot>>> {
    let state = changes.state;
    let snapshots = object::try_indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string())?;

    let mut runs = vm.status.schedule.iter().flat_map(|schedule| &schedule.runs);
    let is_temporary = |snapshot: &Object<Snapshot>| snapshot.status.taken_for.is_some();
    if snapshots.iter().any(is_temporary) || runs.any(|run| run.taking.is_some()) {
        return Err(busy_error(vm, "has a snapshot in progress"));
    }

    for snapshot in &snapshots {
        volume_copy::require_not_being_copied(state, &mut changes.txn, snapshot)?;
    }
    Ok(snapshots)
}

/// Moves a volume, and updates the source of the volumes that were copied from it.
fn move_volume(changes: &mut Changes<'_>, volume: &Object<Volume>, new: &str) -> Result<()> {
    changes.txn.merge(conflict::admit_volume(changes.state, Operation::RenameVolume, volume)?);
    if volume.status.state == VolumeState::Creating {
        return Err(busy_error(volume, "is still being created"));
    }

    changes.require_sections(volume, &[LOCATION]);
    changes.move_object(volume, new)?;

    for copy in object::try_list::<Volume>(changes.state, Some(changes.project))? {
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
    for child in snapshots.iter().filter(|child| child.spec.parent.as_deref() == Some(old)) {
        changes.replace(&changes.key(child), "spec.parent", old, new)?;
    }
    Ok(())
}

/// A snapshot's name without the VM prefix.
fn short_name(name: &str) -> &str {
    name.split_once('.').map_or(name, |(_, short_name)| short_name)
}
