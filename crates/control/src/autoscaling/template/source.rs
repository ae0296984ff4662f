//! Copies a VM into a template: its definition without its identity, and its disks as an image.

use novacron_model::autoscaling::group::LABEL;
use novacron_model::autoscaling::template::TemplateSpec;
use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{CopyKind, VmSpec};
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::storage::image::{ImageSource, ImageSpec, VmCopy};
use novacron_model::storage::pool;
use novacron_model::storage::snapshot::SnapshotSpec;
use novacron_model::{Error, Image, Name, Object, ObjectRef, Result, Template, Vm, Volume, key};
use novacron_store::{Txn, object};
use uuid::Uuid;

use crate::admission::Request;
use crate::compute::vm;
use crate::conflict::{self, Operation};
use crate::reference;
use crate::storage::{image, snapshot};

/// The label of an image that holds a template's disks. Its value is the template's name.
pub(super) const IMAGE_LABEL: &str = "template";

/// A copy of a VM's disks that a transaction starts.
pub(super) struct DiskCopy {
    pub image: ObjectRef,
    /// The task that fills the image.
    pub task: Uuid,
}

/// Whether the image was copied for this template, and not for an earlier one of its name.
pub(super) fn is_copy_for(image: &Object<Image>, template: &Object<Template>) -> bool {
    matches!(image.spec.source, ImageSource::Vm(_) | ImageSource::Shared(_))
        && image.meta.labels.get(IMAGE_LABEL).is_some_and(|name| name == template.name())
        // A user who has renamed it wants to keep it.
        && image.name().starts_with("template-")
        && image.meta.created >= template.meta.created
}

/// A template's name, shortened to leave room for the rest of an image's name.
pub(super) fn image_stem(template: &str) -> &str {
    template[..template.len().min(32)].trim_end_matches('-')
}

/// Replaces the VM definition in `spec` with that of the VM that `spec.from` names, and starts to
/// copy that VM's disks to an image. Returns the copy, or `None` if no disks are to be copied.
///
/// Adds the image and its task to `txn`. Fails if a conflicting operation is in progress on the VM,
/// and makes `txn` fail if one begins before the commit.
pub(super) fn copy_vm(
    request: &mut Request<'_>,
    txn: &mut Txn,
    template: &str,
    version: u64,
    spec: &mut TemplateSpec,
) -> Result<Option<DiskCopy>> {
    let Some(from) = &mut spec.from else { return Ok(None) };
    let project = Some(request.project_ref()?.uid);
    let source: Object<Vm> =
        reference::find(request.state, txn, project, from.vm.as_str(), "spec.from.vm")?;
    txn.merge(conflict::admit_vm(request.state, Operation::CreateTemplate, &source)?);

    // A client asks for another copy by removing this time, which counts as a change of `from`.
    from.copied = Some(request.now);

    let copies_disks = !from.no_disks && !source.spec.disks.is_empty();
    if copies_disks {
        let hint = "leave out the disks (CLI: --no-disks) to give each member empty volumes";
        source.spec.driver.require(Capability::Export).map_err(|error| error.hint(hint))?;
    }

    if let Some(summary) = copy_definition(&source, spec) {
        let text =
            format!("template \"{template}\" was made of VM \"{}\"; {summary}", source.name());
        request.record_event(txn, "vm.copied", &source.reference(), text)?;
    }

    // A volume belongs to one VM, so each disk gets the settings for a new volume like it.
    for (position, disk) in spec.vm.disks.iter_mut().enumerate() {
        let Some(name) = disk.volume.take() else { continue };
        let volume = object::expect::<Volume>(request.state, project, name.as_str())?;
        // The volumes of a stopped VM are read directly, without a snapshot, as when a volume is
        // cloned. So the operations that conflict with a clone also conflict with this copy.
        if copies_disks && vm::is_stopped(&source) {
            txn.merge(conflict::admit_volume(request.state, Operation::CloneVolume, &volume)?);
        }

        // An encrypted disk stays encrypted. Any other follows the default of the pool or project.
        if volume.spec.is_encrypted() {
            disk.encrypted = Some(true);
        }
        disk.size = Some(volume.spec.size);
        disk.pool = Some(volume.spec.pool);

        // The VM's image, `spec.vm.image`, fills the first disk, and any disk that was created from
        // one of that image's named disks. Such a disk needs no image of its own.
        let is_from_vm_image = volume.spec.image == spec.vm.image
            && (position == 0 || volume.spec.image_disk.is_some());
        // A copied disk needs none either, because the copy becomes `spec.vm.image` below.
        disk.image = if copies_disks || is_from_vm_image { None } else { volume.spec.image };
    }

    if !copies_disks {
        return Ok(None);
    }
    let (image, task) = copy_disks(request, txn, &source, template, version)?;
    spec.vm.image = Some(Name::new(image.name())?.into());
    Ok(Some(DiskCopy { image: image.reference(), task }))
}

/// Copies a VM's labels and spec, without its identity and its membership of a scaling group.
/// Returns a line that names the dropped settings.
fn copy_definition(source: &Object<Vm>, spec: &mut TemplateSpec) -> Option<String> {
    spec.labels = source.meta.labels.clone();
    spec.labels.remove(LABEL);

    let copy = source.spec.copy_for(CopyKind::Template);
    let summary = copy.summary();
    spec.vm = VmSpec { unattend: spec.vm.unattend.take(), ..copy.spec };

    if let Some(group) = source.meta.labels.get(LABEL) {
        let spread = crate::autoscaling::group::spread_name(group);
        spec.vm.groups.retain(|name| name.as_str() != spread);
    }
    summary
}

/// Starts to copy a VM's disks to a new image, and returns the image and the task that fills it.
/// Unless the VM is stopped, the disks are read from a snapshot, which `txn` creates too. The
/// image's planner deletes that snapshot after the copy.
fn copy_disks(
    request: &mut Request<'_>,
    txn: &mut Txn,
    source: &Object<Vm>,
    template: &str,
    version: u64,
) -> Result<(Object<Image>, Uuid)> {
    // A VM's node creates its disks, so they count as missing until a node has reported on the VM.
    if source.status.runtime.is_none() {
        let message = format!("the disks of VM \"{}\" have not been created yet", source.name());
        return Err(Error::conflict(message)
            .at("spec.from.vm")
            .hint("wait, or leave out the disks (CLI: --no-disks)"));
    }

    // The last eight digits of a `UUIDv7` are random, which keeps the new names apart from others.
    let suffix = (request.fresh_uid)().simple().to_string().split_off(24);
    let mut copy = VmCopy { vm: Name::new(source.name())?, snapshot: None };
    if !vm::is_stopped(source) {
        let snapshot_name = Name::new(format!("template-{suffix}"))?;
        let name = format!("{}.{snapshot_name}", source.name());
        let meta = DraftMeta { name, ..DraftMeta::default() };
        let draft = Draft { meta, spec: SnapshotSpec::of(copy.vm.clone()) };
        snapshot::take(request, txn, source, draft).map_err(|error| {
            error.hint("stop the VM first, or leave out the disks (CLI: --no-disks)")
        })?;
        copy.snapshot = Some(snapshot_name);
    }

    // `is_copy_for` recognizes the image by the prefix `template-` and the label.
    let project = Some(request.project_ref()?.uid);
    let stem = image_stem(template);
    let mut name = format!("template-{stem}-{version}");
    if request.state.get(&key::object::<Image>(project, &name)).is_some() {
        name = format!("{name}-{suffix}");
    }
    let labels = [(IMAGE_LABEL.to_owned(), template.to_owned())].into();
    let meta = DraftMeta { name, labels, ..DraftMeta::default() };

    // The copy inherits the operating system of the VM's image, if that image still exists.
    let source_image = match &source.spec.image {
        Some(name) => object::get::<Image>(request.state, project, name.as_str())?,
        None => None,
    };
    let os = source_image.map_or_default(|image| image.spec.os);

    let pool = Name::new(pool::DEFAULT)?;
    let spec = ImageSpec { source: ImageSource::Vm(copy), sha256: None, format: None, pool, os };
    image::import(request, txn, Draft { meta, spec })
}

/// The path of the first field in `spec` that a template cannot have, because its setting is
/// specific to one VM: a volume, an identity or address, the initial node, the import source, or
/// deletion protection, which would keep a group from removing its members.
pub(super) fn unique_field(spec: &VmSpec) -> Option<String> {
    if let Some(position) = spec.disks.iter().position(|disk| disk.volume.is_some()) {
        return Some(format!("disks[{position}].volume"));
    }

    let mut nics = spec.nics.iter().flatten();
    if let Some(position) = nics.position(|nic| *nic != nic.copy_for(CopyKind::Template)) {
        return Some(format!("nics[{position}]"));
    }

    let field = if spec.smbios_uuid.is_some() {
        "smbios_uuid"
    } else if spec.initial_node.is_some() {
        "initial_node"
    } else if spec.import_source.is_some() {
        "import_source"
    } else if spec.protected {
        "protected"
    } else if spec.cloud_init.as_ref().is_some_and(|settings| settings.hostname.is_some()) {
        "cloud_init.hostname"
    } else {
        return None;
    };
    Some(field.to_owned())
}
