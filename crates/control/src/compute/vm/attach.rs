//! Attaches volumes to a VM and detaches them, including hot-plug.
//!
//! ```text
//!  attach:  the spec and the volume refer to each other ─▶ the guest has the disk
//!  detach:  removed from the spec ─▶ the guest has released it ─▶ the volume is free
//! ```
//!
//! A volume that a guest may still have open is *leaving*. No other VM can attach it until its node
//! reports that the guest has released it or is not running.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{Disk, Runtime};
use novacron_model::request::{AttachRequest, DetachRequest};
use novacron_model::storage::volume::Attachment;
use novacron_model::task::Action;
use novacron_model::{Code, Error, Level, Name, Object, Result, Snapshot, Time, Vm, Volume, key};
use novacron_store::{Key, Snapshot as StateSnapshot, Txn, object};

use super::{PLACEMENT, disks, ha, hardware, is_live, is_stopped, node, put_spec};
use crate::admission::{Admitted, ProjectRef, Request, require_unchanged_record};
use crate::conflict::{self, Operation};
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index::{self, row};
use crate::storage::storage_placement::LOCATION;
use crate::storage::unused_volume;
use crate::storage::volume::{self, ATTACHMENT};
use crate::task::{self, Watched};

/// Status section that the VM's node writes.
const RUNTIME: &str = "runtime";

/// Attaches a volume to a VM as its last disk.
///
/// By default, the volume is not deleted with the VM. If it is being detached from this VM and the
/// guest cannot unplug it, the detach is cancelled instead.
pub fn attach(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &AttachRequest,
) -> Result<Admitted> {
    vm.spec.driver.require(Capability::AttachVolumes)?;
    let mut txn = conflict::admit_vm(request.state, Operation::AddDisk, vm)?;
    let project = request.project_ref()?;
    let position = vm.spec.disks.iter().position(|disk| disk.volume.as_ref() == Some(&body.volume));
    if let Some(position) = position.filter(|_| body.owned.is_some()) {
        return change_ownership(request, txn, vm, body, position);
    }
    if let Some((volume, disk)) = kept_by_guest(request.state, &project, vm, &body.volume)? {
        return cancel_detach(request, txn, vm, body, &volume, disk);
    }

    let volume =
        disks::resolve_free_volume(request.state, &mut txn, &project, &body.volume, "volume")?;
    txn.merge(conflict::admit_volume(request.state, Operation::Attach, &volume)?);

    let mut new = vm.clone();
    new.spec.disks.push(Disk {
        name: body.disk.clone().unwrap_or_else(|| body.volume.clone()),
        volume: Some(body.volume.clone()),
        size: None,
        pool: None,
        image: None,
        owned: requested_ownership(vm, body, body.disk.as_ref().unwrap_or(&body.volume))?,
        bus: body.bus,
        encrypted: None,
    });
    hardware::check(&new.spec).map_err(|error| error.at("disk"))?;
    let no_new_volumes = &[];
    ha::check(request.state, &project, &new.spec, no_new_volumes)
        .map_err(|error| error.at("volume"))?;
    super::xen::check_disks(request.state, &project, &new.spec, no_new_volumes)?;
    let new = put_spec(&mut txn, request.state, vm, new, None)?;

    let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
    volume::attach(&mut txn, request.state, &volume_key, vm)?;
    // The volume must be usable on the VM's node. If the VM has no node yet, the scheduler takes
    // the volume into account when it chooses one.
    if let Some(node) = node(vm) {
        volume::assign_to_vm_node(
            &mut txn,
            request.state,
            &volume_key,
            &volume,
            (vm.name(), node),
            request.now,
        )?;
        // A local volume that no VM has used is re-created if it is on another node.
        unused_volume::bind_to_node(&mut txn, request.state, project.uid, &new, node)?;
    }

    // Neither the volume nor the VM may be placed concurrently, or they could end up on different
    // nodes.
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    for section in [key::section(&volume_key, LOCATION), key::section(&vm_key, PLACEMENT)] {
        require_unchanged_record(&mut txn, request.state, &section);
    }

    let text =
        format!("volume \"{}\" was attached to {}", body.volume, display_ref(&vm.reference()));
    request.record_event(&mut txn, "volume.attached", &vm.reference(), text)?;
    start_volume_task(request, txn, Action::Attach, &volume, &new)
}

/// Finds a volume that is being detached from this VM but stays in the guest until its next start.
/// Returns it with the disk that the guest has for it.
///
/// Returns `None` unless the node's report shows for certain that the guest keeps the disk.
fn kept_by_guest(
    state: &StateSnapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    name: &Name,
) -> Result<Option<(Object<Volume>, Disk)>> {
    let volume_key = key::object::<Volume>(Some(project.uid), name.as_str());
    let Some(volume) = attached_volume(state, &volume_key, vm)? else { return Ok(None) };
    let is_detaching =
        volume.status.attachment.as_ref().is_some_and(|attachment| attachment.leaving);
    if !is_detaching || !is_live(vm) {
        return Ok(None);
    }

    let Some(runtime) = &vm.status.runtime else { return Ok(None) };
    let Some(hardware) = &runtime.hardware else { return Ok(None) };
    let Some(disk) = hardware.disks.iter().find(|disk| disk.volume.as_ref() == Some(name)) else {
        return Ok(None);
    };

    // A guest may complete a pending unplug at any time, unless unplugging is unsupported. A
    // refusal from an older generation does not count, because the node tries again after each
    // change of the spec.
    let cannot_unplug = runtime.refused.iter().any(|refused| {
        refused.device == disk.name.as_str()
            && refused.error.code == Code::Unsupported
            && refused.generation == vm.meta.generation
    });
    if cannot_unplug { Ok(Some((volume, disk.clone()))) } else { Ok(None) }
}

/// Reverts a pending detach: restores the disk's position and its place in the boot order.
///
/// `disk` is the disk as the guest still has it, so the request cannot give it another name or bus.
fn cancel_detach(
    request: &mut Request<'_>,
    mut txn: Txn,
    vm: &Object<Vm>,
    body: &AttachRequest,
    volume: &Object<Volume>,
    mut disk: Disk,
) -> Result<Admitted> {
    if body.disk.as_ref().is_some_and(|name| *name != disk.name) {
        let message = format!("the guest still has the volume as disk \"{}\"", disk.name);
        return Err(Error::conflict(message).at("disk").hint("leave the name out, or stop the VM"));
    }
    let current_bus = disk.bus.unwrap_or(vm.spec.preset.disk_bus());
    if body.bus.is_some_and(|bus| bus != current_bus) {
        let message = format!("the guest still has disk \"{}\" on another bus", disk.name);
        return Err(Error::conflict(message).at("bus").hint("leave the bus out, or stop the VM"));
    }

    // The detach has ended any earlier ownership.
    disk.owned = requested_ownership(vm, body, &disk.name)?;
    let project = request.project_ref()?;
    let mut new = vm.clone();
    reinsert_disk(&mut new, disk);
    hardware::check(&new.spec).map_err(|error| error.at("volume"))?;
    // HA may have been turned on while the disk was not in the spec.
    let no_new_volumes = &[];
    ha::check(request.state, &project, &new.spec, no_new_volumes)
        .map_err(|error| error.at("volume"))?;

    let new = put_spec(&mut txn, request.state, vm, new, None)?;

    // The guest must still have the disk at commit, and the volume must not have been freed.
    let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
    require_unchanged_record(&mut txn, request.state, &key::section(&volume_key, ATTACHMENT));
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    require_unchanged_record(&mut txn, request.state, &key::section(&vm_key, RUNTIME));

    let attachment = volume.status.attachment.clone();
    let kept = attachment.map(|attachment| Attachment { leaving: false, ..attachment });
    // The empty list drops the `LEAVING` index row, by which `release_detached` would find the
    // volume and free it.
    object::put_section(&mut txn, request.state, &volume_key, ATTACHMENT, &kept, Vec::new())?;

    let text = format!("volume \"{}\" stays with {}", volume.name(), display_ref(&vm.reference()));
    request.record_event(&mut txn, "volume.attached", &vm.reference(), text)?;
    start_volume_task(request, txn, Action::Attach, volume, &new)
}

/// Puts a disk back into the spec's disks and boot order, at the places where the guest has it.
fn reinsert_disk(vm: &mut Object<Vm>, disk: Disk) {
    let guest_hardware = hardware::running_hardware(vm).unwrap_or_else(|| vm.spec.hardware());
    let name = disk.name.to_string();

    // Other disks may have been added or removed since, so the guest's index does not apply.
    let position_of =
        |name: &str| guest_hardware.disks.iter().position(|disk| disk.name.as_str() == name);
    let disk_position = position_of(&name);
    let precedes_disk = |other: &Disk| {
        position_of(other.name.as_str()).is_some_and(|position| Some(position) < disk_position)
    };
    let position = vm.spec.disks.iter().rposition(precedes_disk).map_or(0, |last| last + 1);
    vm.spec.disks.insert(position, disk);

    if let Some(position) = guest_hardware.boot.iter().position(|entry| *entry == name) {
        vm.spec.boot.insert(position.min(vm.spec.boot.len()), name);
    }
}

/// Whether the request makes the volume of `disk` one that is deleted with the VM.
fn requested_ownership(vm: &Object<Vm>, body: &AttachRequest, disk: &Name) -> Result<bool> {
    let is_owned = body.owned == Some(true);
    let own_name = format!("{}-{disk}", vm.name());
    if is_owned && body.volume.as_str() != own_name {
        let message = format!("volume \"{}\" cannot be deleted with the VM", body.volume);
        return Err(Error::invalid("owned", message).hint(format!("rename it to \"{own_name}\"")));
    }
    Ok(is_owned)
}

/// Sets whether the disk at `position` is deleted with the VM. The guest sees no change.
fn change_ownership(
    request: &mut Request<'_>,
    mut txn: Txn,
    vm: &Object<Vm>,
    body: &AttachRequest,
    position: usize,
) -> Result<Admitted> {
    let mut new = vm.clone();
    let disk = &mut new.spec.disks[position];
    let is_renamed = body.disk.as_ref().is_some_and(|name| *name != disk.name);
    if is_renamed || body.bus.is_some_and(|bus| Some(bus) != disk.bus) {
        let message = format!("volume \"{}\" is already disk \"{}\"", body.volume, disk.name);
        return Err(Error::conflict(message).at("volume").hint("leave the name and the bus out"));
    }
    disk.owned = requested_ownership(vm, body, &disk.name)?;

    let project = request.project_ref()?;
    let volume = object::expect::<Volume>(request.state, Some(project.uid), body.volume.as_str())?;
    let new = put_spec(&mut txn, request.state, vm, new, None)?;
    start_volume_task(request, txn, Action::Attach, &volume, &new)
}

/// Detaches a volume from a VM. The volume is kept, even if it was created with the VM.
///
/// Refuses a volume that is part of a snapshot, because a restore needs all its disks. A VM with
/// deletion protection also keeps its first disk and those that would be deleted with it, unless
/// they are read-only.
pub fn detach(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &DetachRequest,
) -> Result<Admitted> {
    vm.spec.driver.require(Capability::AttachVolumes)?;
    let project = request.project_ref()?;
    let volume_key = key::object::<Volume>(Some(project.uid), body.volume.as_str());
    let Some(volume) = attached_volume(request.state, &volume_key, vm)? else {
        let message = format!("volume \"{}\" is not attached to VM \"{}\"", body.volume, vm.name());
        return Err(Error::conflict(message).at("volume"));
    };

    let mut txn = conflict::admit_volume(request.state, Operation::Detach, &volume)?;
    check_not_protected(vm, &volume)?;
    check_not_in_snapshot(request.state, vm, &volume)?;

    let mut new = vm.clone();
    new.spec.disks.retain(|disk| disk.volume.as_ref() != Some(&body.volume));
    // A volume that is attached but not in the spec was taken out of the spec by an earlier
    // request.
    let is_already_detaching = new.spec.disks.len() == vm.spec.disks.len();
    if is_already_detaching {
        // Rewriting the spec raises its generation, which makes the agent ask the guest again.
        let new = put_spec(&mut txn, request.state, vm, new, None)?;
        return start_volume_task(request, txn, Action::Detach, &volume, &new);
    }

    // Only the detached disk leaves the boot order. The order also names CD-ROM drives, which are
    // not in `disks` either but must stay.
    let is_removed = |name: &String| new.spec.disks.iter().all(|disk| disk.name.as_str() != name);
    let was_disk = |name: &String| vm.spec.disks.iter().any(|disk| disk.name.as_str() == name);
    new.spec.boot.retain(|name| !(was_disk(name) && is_removed(name)));
    let new = put_spec(&mut txn, request.state, vm, new, None)?;

    let section = key::section(&volume_key, ATTACHMENT);
    let reference = vm.reference();
    if is_stopped(vm) {
        // Without a guest, the volume is freed at once. A concurrent start request changes the
        // spec, so the precondition that `put_spec` has added makes this commit fail.
        txn.deletes.push(Key::from(section));
        let text =
            format!("volume \"{}\" was detached from {}", body.volume, display_ref(&reference));
        request.record_event(&mut txn, "volume.detached", &reference, text)?;
    } else {
        // The guest may have the volume open, so it stays attached until `release_detached` frees
        // it.
        let attachment = volume.status.attachment.clone();
        let leaving = attachment.map(|attachment| Attachment { leaving: true, ..attachment });
        let rows = vec![row(index::LEAVING, &vm.meta.uid)];
        object::put_section(&mut txn, request.state, &volume_key, ATTACHMENT, &leaving, rows)?;
        let text = format!(
            "volume \"{}\" is being detached from {}",
            body.volume,
            display_ref(&reference)
        );
        request.record_event(&mut txn, "volume.leaving", &reference, text)?;
    }
    start_volume_task(request, txn, Action::Detach, &volume, &new)
}

/// A protected VM keeps its first disk, and the disks that would be deleted with it.
fn check_not_protected(vm: &Object<Vm>, volume: &Object<Volume>) -> Result<()> {
    let name = volume.name();
    let vm_name = vm.name();
    let is_part_of_vm = vm.spec.disks.iter().enumerate().any(|(position, disk)| {
        disk.volume.as_ref().is_some_and(|own| own.as_str() == name)
            && (disk.owned || position == 0)
    });
    if !vm.spec.protected || !is_part_of_vm || volume.status.is_read_only() {
        return Ok(());
    }

    Err(Error::conflict(format!("volume \"{name}\" belongs to the protected VM \"{vm_name}\""))
        .at("volume")
        .hint(format!(
            "remove the protection first (CLI: `novacron set {vm_name} --protected false`)"
        )))
}

/// Creates a task for the volume that also watches the VM. Its `order` is the VM's generation.
pub(super) fn start_volume_task(
    request: &mut Request<'_>,
    mut txn: Txn,
    action: Action,
    volume: &Object<Volume>,
    vm: &Object<Vm>,
) -> Result<Admitted> {
    let vm_key = key::object::<Vm>(Some(request.project_ref()?.uid), vm.name());
    let watched = Watched { order: vm.meta.generation, other_object_key: Some(vm_key) };
    let task = task::start_watching(request, &mut txn, action, volume, watched)?;
    Ok(Admitted::task(txn, task))
}

/// The volume with the key `volume_key`, if it is attached to this VM.
fn attached_volume(
    state: &StateSnapshot,
    volume_key: &str,
    vm: &Object<Vm>,
) -> Result<Option<Object<Volume>>> {
    let volume = object::by_key::<Volume>(state, volume_key)?;
    Ok(volume.filter(|volume| {
        let attachment = volume.status.attachment.as_ref();
        attachment.is_some_and(|attachment| attachment.vm_uid == vm.meta.uid)
    }))
}

/// Completes the detach of each volume that no guest can still have open, so that other VMs can
/// attach it. Returns `None` if there is no such volume.
///
/// All of them are freed in one transaction, because freeing a volume does not make the VM's
/// planner run again.
pub(super) fn release_detached(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    now: Time,
) -> Result<Option<Txn>> {
    let project = ProjectRef::of(state, vm)?;
    let mut closed_volumes =
        object::indexed::<Volume>(state, index::LEAVING, &vm.meta.uid.to_string());
    closed_volumes.retain(|volume| !may_be_open(vm, volume));
    if closed_volumes.is_empty() {
        return Ok(None);
    }

    // With `frees`, the store accepts the transaction even when its disk is nearly full.
    let mut txn = Txn { frees: true, ..Txn::new() };
    // A guest that starts concurrently could open one of the volumes again.
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    require_unchanged_record(&mut txn, state, &vm_key);
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, RUNTIME));

    for volume in closed_volumes {
        let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
        let section = key::section(&volume_key, ATTACHMENT);
        require_unchanged_record(&mut txn, state, &section);
        txn.deletes.push(Key::from(section));

        let text = format!("volume \"{}\" was detached from VM \"{}\"", volume.name(), vm.name());
        let event = EventDraft {
            actor: CONTROL,
            level: Level::Info,
            kind: "volume.detached",
            object: Some(vm.reference()),
            text,
        };
        events::note(&mut txn, now, event)?;
    }
    Ok(Some(txn))
}

/// Whether the guest may have the volume open, according to its node's last report.
fn may_be_open(vm: &Object<Vm>, volume: &Object<Volume>) -> bool {
    if !is_live(vm) {
        return false;
    }
    let Some(runtime) = &vm.status.runtime else { return false };

    // A guest whose hardware is unknown may have any volume.
    let uses_volume =
        |disk: &Disk| disk.volume.as_ref().is_some_and(|name| name.as_str() == volume.name());
    let Runtime { hardware, plugging, .. } = runtime;
    hardware.as_ref().is_none_or(|hardware| hardware.disks.iter().any(uses_volume))
        || plugging.as_ref().is_some_and(uses_volume)
}

/// Rejects detaching a volume that is part of a snapshot, because a restore needs all its disks.
fn check_not_in_snapshot(
    state: &StateSnapshot,
    vm: &Object<Vm>,
    volume: &Object<Volume>,
) -> Result<()> {
    let snapshots = object::try_indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string())?;
    let covers = |snapshot: &&Object<Snapshot>| match &snapshot.status.data {
        Some(data) => data.volumes.iter().any(|name| name.as_str() == volume.name()),
        // A snapshot that is still being taken has not listed its volumes yet.
        None => true,
    };
    let Some(snapshot) = snapshots.iter().find(covers) else { return Ok(()) };

    let message = format!(
        "volume \"{}\" is part of snapshot \"{}\" of VM \"{}\"",
        volume.name(),
        snapshot.name(),
        vm.name()
    );
    Err(Error::conflict(message).at("volume").hint("delete the snapshot first"))
}
