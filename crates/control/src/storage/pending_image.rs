//! Handles images that are still being imported: which VMs and volumes wait for them, why an import
//! failed, and the disk properties that are known only after the import.

use novacron_model::compute::vm::{Disk, ROOT_DISK, VmState};
use novacron_model::storage::catalogue::ImageName;
use novacron_model::storage::image::{ImageKind, ImageSource, ImageState};
use novacron_model::storage::volume::VolumeSpec;
use novacron_model::task::{Action, TaskSpec};
use novacron_model::{Bytes, Error, Image, Kind, Name, Object, Project, Result, Vm, Volume, key};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{ProjectRef, project_row, rewrite};
use crate::compute::vm::put_spec;
use crate::index::{self, row};
use crate::storage::storage_placement::LOCATION;
use crate::storage::volume::{disk_of, refuse_iso, size_from};
use crate::storage::volume_copy;

/// The availability of the image or source that a VM or volume is created from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SourceState {
    Ready,
    Waiting(String),
    Failed(Error),
}

/// Whether the image is still being imported.
pub(crate) fn is_awaited(image: &Object<Image>) -> bool {
    image.status.state == ImageState::Importing
}

/// Whether the image of a VM without a node, and the sources of its volumes, are ready. Returns the
/// state of the first one that is not.
pub(crate) fn of_vm(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<SourceState> {
    // A disk may still need a change that depends on its imported image, such as its size. This
    // only asks whether one is due; the VM's planner makes the same call and commits the change.
    if resolve_pending(state, vm)?.is_some() {
        return Ok(SourceState::Waiting("waiting for its disks".to_owned()));
    }

    if let Some(name) = &vm.spec.image {
        let image = get_image(state, project, name)?;
        let availability = image_state(image.as_ref());
        if availability != SourceState::Ready {
            return Ok(availability);
        }
        // Admission could not know the kind of an image that was still being imported.
        if let Some(image) = &image
            && let Err(error) = refuse_iso(image, "spec.image")
        {
            return Ok(SourceState::Failed(error));
        }
    }

    for (_, volume) in unplaced_volumes(state, project, vm)? {
        let availability = of_volume(state, project, &volume)?;
        if availability != SourceState::Ready {
            return Ok(availability);
        }
    }
    Ok(SourceState::Ready)
}

/// The availability of an unplaced volume's source.
pub(crate) fn of_volume(
    state: &Snapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
) -> Result<SourceState> {
    if let Some(availability) = volume_copy::source_state(state, project, volume)? {
        return Ok(availability);
    }

    let Some(name) = &volume.spec.image else { return Ok(SourceState::Ready) };
    let image = get_image(state, project, name)?;
    let availability = image_state(image.as_ref());
    if availability != SourceState::Ready {
        return Ok(availability);
    }

    // Admission could not check the spec against an image that was still being imported.
    if let Some(image) = &image
        && let Err(error) = size_from(image, &volume.spec, "spec")
    {
        return Ok(SourceState::Failed(error));
    }
    Ok(SourceState::Ready)
}

/// Why a volume cannot be created on its node yet, if its image is still being transferred there.
pub(crate) fn transfer_reason(
    state: &Snapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
    node: &Name,
) -> Result<Option<String>> {
    let Some(name) = &volume.spec.image else { return Ok(None) };
    let Some(image) = get_image(state, project, name)? else { return Ok(None) };

    let pending =
        image.status.copies.into_iter().find(|copy| copy.node == *node && copy.ready.is_none());
    Ok(pending.map(|copy| match copy.error {
        Some(error) => format!("image \"{name}\" cannot be copied to node \"{node}\": {error}"),
        None => format!("image \"{name}\" is being copied to node \"{node}\""),
    }))
}

/// A missing image does not block here; the code that needs it reports the error.
fn image_state(image: Option<&Object<Image>>) -> SourceState {
    let Some(image) = image else { return SourceState::Ready };
    match image.status.state {
        ImageState::Ready => SourceState::Ready,
        ImageState::Importing | ImageState::Deleting => {
            SourceState::Waiting(format!("waiting for image \"{}\"", image.name()))
        }
        ImageState::Failed => SourceState::Failed(pending_reason(image)),
    }
}

/// The error of a failed import, with a hint on how to retry.
pub(crate) fn pending_reason(image: &Object<Image>) -> Error {
    let error = image.status.content.as_ref().and_then(|content| content.error.clone());
    let error = error.unwrap_or_else(|| Error::internal("the import failed with no error message"));
    match &image.spec.source {
        ImageSource::Catalogue(entry) if error.hint.is_none() => {
            error.hint(format!("retry with `novacron image import {entry}`"))
        }
        _ => error,
    }
}

/// Updates the disks of an unplaced VM once their images are ready: fills in sizes taken from the
/// image, and avoids a root disk backed by an image that contains no disk.
///
/// Returns the transaction for the first disk that needs one; later passes handle the others.
pub(crate) fn resolve_pending(state: &Snapshot, vm: &Object<Vm>) -> Result<Option<Txn>> {
    let project = ProjectRef::of(state, vm)?;
    for (disk, volume) in unplaced_volumes(state, &project, vm)? {
        let Some(name) = &volume.spec.image else { continue };
        let image = get_image(state, &project, name)?;
        let Some(image) = image.filter(|image| image.status.state == ImageState::Ready) else {
            continue;
        };

        // The root disk was created with the VM (`owned`) from the VM's image. That image may be a
        // bundle with only a kernel and an initrd. A size of zero means that none was given.
        let is_root = disk.owned && vm.spec.image.as_ref() == Some(name);
        let kind = image.status.content.as_ref().map(|content| content.kind);
        let has_no_disk = kind == Some(ImageKind::Bundle) && disk_of(&image).is_none();
        let has_size = volume.spec.size != Bytes(0);

        // There is nothing to copy, so the root disk is removed, or left blank if it has a size.
        if is_root && has_no_disk {
            if !has_size {
                return drop_disk(state, &project, vm, disk, &volume).map(Some);
            }
            let spec = VolumeSpec { image: None, image_disk: None, ..volume.spec.clone() };
            return replace_spec(state, &project, &volume, spec).map(Some);
        }

        if !has_size {
            let min_size = if is_root { ROOT_DISK } else { Bytes(0) };
            // This is `None` if the image cannot be the volume's source. The other disks then do
            // not matter, because `of_volume` reports the failure.
            return fill_size(state, &project, &volume, min_size);
        }
    }
    Ok(None)
}

/// Sets the size of a volume that has none to its image's size, but at least `min_size`.
pub(crate) fn fill_size(
    state: &Snapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
    min_size: Bytes,
) -> Result<Option<Txn>> {
    let Some(name) = &volume.spec.image else { return Ok(None) };
    let image = get_image(state, project, name)?;
    let Some(disk) = image.and_then(|image| size_from(&image, &volume.spec, "spec").ok()) else {
        return Ok(None);
    };

    let mut spec = VolumeSpec { size: disk.max(min_size), ..volume.spec.clone() };
    spec.cluster_size = super::cluster_size::resolve(state, &spec, "spec.cluster_size")?;
    replace_spec(state, project, volume, spec).map(Some)
}

fn replace_spec(
    state: &Snapshot,
    project: &ProjectRef,
    old: &Object<Volume>,
    spec: VolumeSpec,
) -> Result<Txn> {
    let mut txn = Txn::new();
    let rows = match spec.image {
        Some(_) => None,
        None => Some(vec![project_row(project), row(index::POOL, &spec.pool)]),
    };
    let new = Object { spec, ..old.clone() };
    rewrite(&mut txn, state, Some(project.uid), old, &new, rows)?;
    Ok(txn)
}

fn drop_disk(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    disk: &Disk,
    volume: &Object<Volume>,
) -> Result<Txn> {
    let mut new = vm.clone();
    new.spec.disks.retain(|other| other.name != disk.name);
    new.spec.boot.retain(|name| name != disk.name.as_str());
    let mut txn = Txn::new();
    put_spec(&mut txn, state, vm, new, None)?;

    // Only a volume without a node has no file to clean up.
    object::remove(&mut txn, state, Some(project.uid), volume);
    let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
    let location = key::section(&volume_key, LOCATION);
    txn.preconditions.push(Precondition::Absent(Key::from(location)));
    Ok(txn)
}

/// The volumes of a VM that have no node yet.
fn unplaced_volumes<'a>(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &'a Object<Vm>,
) -> Result<Vec<(&'a Disk, Object<Volume>)>> {
    let mut found = Vec::new();
    for disk in &vm.spec.disks {
        let Some(name) = &disk.volume else { continue };
        let volume = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
        let Some(volume) = volume else { continue };

        let attachment = volume.status.attachment.as_ref();
        let is_attached = attachment.is_some_and(|attachment| attachment.vm_uid == vm.meta.uid);
        if is_attached && volume.status.location.is_none() {
            found.push((disk, volume));
        }
    }
    Ok(found)
}

fn get_image(
    state: &Snapshot,
    project: &ProjectRef,
    name: &ImageName,
) -> Result<Option<Object<Image>>> {
    object::get::<Image>(state, Some(project.uid), name.as_str())
}

/// Why the VM of a task is still pending, as a sentence.
pub fn why_pending(state: &Snapshot, task: &TaskSpec) -> Option<String> {
    let target = &task.target;
    if target.kind != Vm::KIND {
        return None;
    }

    let project =
        object::get::<Project>(state, None, target.project.as_ref()?.as_str()).for_display()?;
    let vm = object::get::<Vm>(state, Some(project.meta.uid), &target.name).for_display()?;
    if vm.status.state == VmState::Pending { vm.status.reason } else { None }
}

/// The UID of what a task's target waits for: an image that is being imported or transferred, or a
/// volume that is being copied or restored. The task reports that object's progress as its own.
/// This only serves the display, so an object that is missing or unreadable is ignored.
pub fn awaited_by(state: &Snapshot, task: &TaskSpec) -> Option<Uuid> {
    let target = &task.target;
    if !matches!(task.action, Action::Create | Action::Start) {
        return None;
    }

    let project =
        object::get::<Project>(state, None, target.project.as_ref()?.as_str()).for_display()?;
    let scope = Some(project.meta.uid);
    let (image, disks, node) = match target.kind.as_str() {
        Vm::KIND => {
            let vm = object::get::<Vm>(state, scope, &target.name).for_display()?;
            let node = vm.status.placement.and_then(|placement| placement.node);
            (vm.spec.image, vm.spec.disks, node)
        }
        Volume::KIND => {
            let volume = object::get::<Volume>(state, scope, &target.name).for_display()?;
            (volume.spec.image, Vec::new(), volume.status.location.map(|location| location.node))
        }
        _ => return None,
    };

    let image =
        image.and_then(|name| object::get::<Image>(state, scope, name.as_str()).for_display());
    // Also count a transfer from another node to the node that needs the image.
    let is_transferring = |image: &Object<Image>| {
        let mut copies = image.status.copies.iter();
        copies.any(|copy| Some(&copy.node) == node.as_ref() && copy.ready.is_none())
    };
    if let Some(image) = image.filter(|image| is_awaited(image) || is_transferring(image)) {
        return Some(image.meta.uid);
    }

    for name in disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let Some(volume) = object::get::<Volume>(state, scope, name.as_str()).for_display() else {
            continue;
        };
        if volume.status.copying.is_some() || volume.status.restoring.is_some() {
            return Some(volume.meta.uid);
        }
    }
    None
}
