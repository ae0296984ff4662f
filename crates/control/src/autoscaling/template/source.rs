//! Copies a VM into a template: its definition without its identity, and its disks as an image.

use novacron_model::autoscaling::group::LABEL;
use novacron_model::autoscaling::template::TemplateSpec;
use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::VmSpec;
use novacron_model::request::{Draft, DraftMeta};
use novacron_model::storage::catalogue::ImageName;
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
const IMAGE_LABEL: &str = "template";

/// Whether the image was copied for this template, and not for an earlier one of its name.
pub(super) fn is_copy_for(image: &Object<Image>, template: &Object<Template>) -> bool {
    matches!(image.spec.source, ImageSource::Vm(_))
        && image.meta.labels.get(IMAGE_LABEL).is_some_and(|name| name == template.name())
        // A user who has renamed it wants to keep it.
        && image.name().starts_with("template-")
        && image.meta.created >= template.meta.created
}

/// Replaces the definition in `spec` with that of `spec.from`. Returns the image and the UID of
/// its task, if disks are copied.
pub(super) fn copy_vm(
    request: &mut Request<'_>,
    txn: &mut Txn,
    template: &str,
    version: u64,
    spec: &mut TemplateSpec,
) -> Result<Option<(ObjectRef, Uuid)>> {
    let Some(from) = &mut spec.from else { return Ok(None) };
    let project = Some(request.project_ref()?.uid);
    let source: Object<Vm> =
        reference::find(request.state, txn, project, from.vm.as_str(), "spec.from.vm")?;
    txn.merge(conflict::admit_vm(request.state, Operation::CreateTemplate, &source)?);
    from.copied = Some(request.now);
    let copies_disks = !from.no_disks && !source.spec.disks.is_empty();
    if copies_disks {
        let hint = "use --no-disks to give each member empty volumes";
        source.spec.driver.require(Capability::Export).map_err(|error| error.hint(hint))?;
    }
    spec.labels = source.meta.labels.clone();
    spec.labels.remove(LABEL);
    // The answer file that installed the source is not meant for its copies.
    spec.vm = VmSpec { unattend: spec.vm.unattend.take(), ..source.spec.clone() };
    clear_unique_fields(&mut spec.vm);
    if let Some(group) = source.meta.labels.get(LABEL) {
        let spread = crate::autoscaling::group::spread_name(group);
        spec.vm.groups.retain(|name| name.as_str() != spread);
    }
    for (position, disk) in spec.vm.disks.iter_mut().enumerate() {
        let Some(name) = disk.volume.take() else { continue };
        let volume = object::expect::<Volume>(request.state, project, name.as_str())?;
        if copies_disks && vm::is_stopped(&source) {
            txn.merge(conflict::admit_volume(request.state, Operation::CloneVolume, &volume)?);
        }
        (disk.size, disk.pool) = (Some(volume.spec.size), Some(volume.spec.pool));
        let is_from_vm_image = volume.spec.image == spec.vm.image
            && (position == 0 || volume.spec.image_disk.is_some());
        disk.image = volume.spec.image.filter(|_| !copies_disks && !is_from_vm_image);
    }
    if !copies_disks {
        return Ok(None);
    }
    let (image, task) = copy_disks(request, txn, &source, template, version)?;
    spec.vm.image = Some(Name::new(image.name())?.into());
    Ok(Some((image.reference(), task)))
}

/// Adds the image, and the snapshot that it is read from unless the VM is stopped.
fn copy_disks(
    request: &mut Request<'_>,
    txn: &mut Txn,
    source: &Object<Vm>,
    template: &str,
    version: u64,
) -> Result<(Object<Image>, Uuid)> {
    if source.status.runtime.is_none() {
        let message = format!("the disks of VM \"{}\" have not been created yet", source.name());
        return Err(Error::conflict(message).at("spec.from.vm").hint("wait, or use --no-disks"));
    }
    // The tail of a `UUIDv7` is random.
    let unique = (request.fresh_uid)().simple().to_string().split_off(24);
    let mut copy = VmCopy { vm: Name::new(source.name())?, snapshot: None };
    if !vm::is_stopped(source) {
        let short = Name::new(format!("template-{unique}"))?;
        let name = format!("{}.{short}", source.name());
        let meta = DraftMeta { name, ..DraftMeta::default() };
        snapshot::take(
            request,
            txn,
            source,
            Draft { meta, spec: SnapshotSpec::of(copy.vm.clone()) },
        )
        .map_err(|error| error.hint("stop the VM first, or use --no-disks"))?;
        copy.snapshot = Some(short);
    }
    let project = Some(request.project_ref()?.uid);
    let stem = template[..template.len().min(32)].trim_end_matches('-');
    let mut name = format!("template-{stem}-{version}");
    if request.state.get(&key::object::<Image>(project, &name)).is_some() {
        name = format!("{name}-{unique}");
    }
    let labels = [(IMAGE_LABEL.to_owned(), template.to_owned())].into();
    let meta = DraftMeta { name, labels, ..DraftMeta::default() };
    let original = source.spec.image.as_ref().map(ImageName::as_str);
    let original = original.map(|name| object::get::<Image>(request.state, project, name));
    let os = original.transpose()?.flatten().map(|image| image.spec.os).unwrap_or_default();
    let pool = Name::new(pool::DEFAULT)?;
    let spec = ImageSpec { source: ImageSource::Vm(copy), sha256: None, format: None, pool, os };
    image::import(request, txn, Draft { meta, spec })
}

/// Removes the settings that are specific to one VM, except its volumes.
fn clear_unique_fields(spec: &mut VmSpec) {
    (spec.protected, spec.smbios_uuid) = (false, None);
    spec.initial_node = None;
    spec.import_source = None;
    if let Some(cloud_init) = &mut spec.cloud_init {
        cloud_init.hostname = None;
    }
    for nic in spec.nics.iter_mut().flatten() {
        nic.ports.clear();
        (nic.ip, nic.mac) = (None, None);
    }
}

/// The first field that only one VM can have.
pub(super) fn unique_field(spec: &VmSpec) -> Option<String> {
    let mut shared = spec.clone();
    clear_unique_fields(&mut shared);
    let disk = spec.disks.iter().position(|disk| disk.volume.is_some());
    let mut nics = spec.nics.iter().flatten().zip(shared.nics.iter().flatten());
    let nic = nics.position(|(given, shared)| given != shared);
    disk.map(|position| format!("disks[{position}].volume"))
        .or_else(|| nic.map(|position| format!("nics[{position}]")))
        .or_else(|| spec.smbios_uuid.map(|_| "smbios_uuid".to_owned()))
        .or_else(|| spec.initial_node.as_ref().map(|_| "initial_node".to_owned()))
        .or_else(|| spec.import_source.as_ref().map(|_| "import_source".to_owned()))
        .or_else(|| spec.protected.then(|| "protected".to_owned()))
        .or_else(|| (spec.cloud_init != shared.cloud_init).then(|| "cloud_init.hostname".into()))
}
