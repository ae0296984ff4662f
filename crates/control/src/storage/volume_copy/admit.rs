//! Admission of volume copies: validates the source and inherits its properties.

use novacron_model::compute::vm::VmState;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::storage::volume::{Copying, DiskFormat, VolumeSource, VolumeSpec};
use novacron_model::{Bytes, Error, Kind, Object, Result, Snapshot, Vm, Volume, key};
use novacron_store::{Txn, object};

use super::{failure, holder, of_vm};
use crate::admission::{
    ProjectRef, Request, check_alive, require_unchanged, require_unchanged_record,
};
use crate::compute::vm;
use crate::storage::volume::ATTACHMENT;

/// Validates the source of a new volume and fills omitted fields from it. `path` is the spec's
/// field path in the request; `taken` is a snapshot created in the same transaction.
pub(crate) fn resolve_source(
    request: &Request<'_>,
    txn: &mut Txn,
    home: &ProjectRef,
    spec: &mut VolumeSpec,
    path: &str,
    taken: Option<&Object<Snapshot>>,
) -> Result<Option<Copying>> {
    let Some(source) = spec.source.clone() else { return Ok(None) };
    let field = format!("{path}.source.volume");
    let found = object::get::<Volume>(request.at, Some(home.uid), source.volume.as_str())?;
    let found = found.ok_or_else(|| {
        Error::invalid(&field, format!("volume \"{}\" does not exist", source.volume))
            .hint("list volumes with `novacron volume list`")
    })?;
    check_alive(&found).map_err(|error| error.at(&field))?;
    if let Some(error) = failure(&found) {
        return Err(error.at(field));
    }
    require_unchanged(txn, Some(home.uid), &found);
    let snapshot_uid = match (&source.snapshot, taken) {
        (_, Some(taken)) => {
            check_format(&found, &field)
                .map_err(|error| error.hint("stop its VM, then clone the VM"))?;
            Some(taken.meta.uid)
        }
        (Some(_), None) => Some(covering(request, txn, home, &found, &source, path)?),
        (None, None) => is_idle(request, txn, home, &found, &field).map(|()| None)?,
    };
    take_over(&found, spec, path)?;
    Ok(Some(Copying { volume_uid: found.meta.uid, snapshot_uid }))
}

/// A copy has the pool, format and image of its source; only its size may be larger.
fn take_over(source: &Object<Volume>, spec: &mut VolumeSpec, path: &str) -> Result<()> {
    let (name, of) = (source.name(), &source.spec);
    if spec.pool != of.pool {
        let message = format!("a copy must be in the pool of its source: \"{}\"", of.pool);
        return Err(Error::invalid(format!("{path}.pool"), message));
    }
    if spec.format != of.format {
        let message = format!("a copy must have the format of its source: {}", of.format.as_str());
        return Err(Error::invalid(format!("{path}.format"), message));
    }
    let other_disk = spec.image_disk.is_some() && spec.image_disk != of.image_disk;
    if other_disk || spec.image.is_some() && spec.image != of.image {
        let message = "a copy inherits the image of its source; omit the image";
        return Err(Error::invalid(format!("{path}.image"), message));
    }
    if of.size == Bytes(0) {
        let message = format!("volume \"{name}\" has no size until its image is imported");
        return Err(Error::conflict(message)
            .at(format!("{path}.source.volume"))
            .hint("wait until it is ready"));
    }
    spec.image.clone_from(&of.image);
    spec.image_disk.clone_from(&of.image_disk);
    if spec.size == Bytes(0) {
        spec.size = of.size;
    }
    if spec.size < of.size {
        let message = format!("{} is less than the {} of volume \"{name}\"", spec.size, of.size);
        return Err(Error::invalid(format!("{path}.size"), message));
    }
    Ok(())
}

/// Requires that no guest writes to the volume, now or before the copy is ready.
fn is_idle(
    request: &Request<'_>,
    txn: &mut Txn,
    home: &ProjectRef,
    volume: &Object<Volume>,
    field: &str,
) -> Result<()> {
    let family = key::object::<Volume>(Some(home.uid), volume.name());
    require_unchanged_record(txn, request.at, &key::section(&family, ATTACHMENT));
    let Some(vm) = holder(request.at, home, volume)? else { return Ok(()) };
    check_alive(&vm).map_err(|error| error.at(field))?;
    require_unchanged(txn, Some(home.uid), &vm);
    check_stopped(&vm).map_err(|error| error.at(field))
}

/// The current contents of a VM's disks can be copied only while the VM is stopped.
fn check_stopped(vm: &Object<Vm>) -> Result<()> {
    if vm::is_stopped(vm) {
        return Ok(());
    }
    let why = match vm.status.state {
        VmState::Running => "running",
        VmState::Paused => "paused",
        _ => "not stopped",
    };
    Err(Error::conflict(format!("VM \"{}\" is {why}", vm.name()))
        .hint("stop it first, or clone one of its snapshots with --snapshot"))
}

/// Validates the snapshot to copy from and returns its uid.
fn covering(
    request: &Request<'_>,
    txn: &mut Txn,
    home: &ProjectRef,
    volume: &Object<Volume>,
    source: &VolumeSource,
    path: &str,
) -> Result<uuid::Uuid> {
    let field = format!("{path}.source.snapshot");
    let short = source.snapshot.as_ref().map_or("", |name| name.as_str());
    let name = volume.name();
    check_format(volume, &field)?;
    let Some(vm) = holder(request.at, home, volume)? else {
        let message = format!("volume \"{name}\" is not attached to a VM and has no snapshots");
        return Err(Error::conflict(message).at(field).hint("copy it without naming a snapshot"));
    };
    check_alive(&vm).map_err(|error| error.at(&field))?;
    require_unchanged(txn, Some(home.uid), &vm);
    let full = format!("{}.{short}", vm.name());
    let snapshot = of_vm(request.at, home, &vm, &full)?;
    let snapshot = snapshot.ok_or_else(|| Error::not_found(Snapshot::KIND, &full).at(&field))?;
    check_alive(&snapshot).map_err(|error| error.at(&field))?;
    if snapshot.status.state != SnapshotState::Ready {
        return Err(Error::conflict(format!("snapshot \"{full}\" is not ready")).at(field));
    }
    let covered = snapshot.status.data.iter().flat_map(|data| &data.volumes);
    if !covered.into_iter().any(|each| each.as_str() == name) {
        let message = format!("snapshot \"{full}\" does not cover volume \"{name}\"");
        return Err(Error::conflict(message).at(field));
    }
    require_unchanged(txn, Some(home.uid), &snapshot);
    Ok(snapshot.meta.uid)
}

fn check_format(volume: &Object<Volume>, field: &str) -> Result<()> {
    if volume.spec.format == DiskFormat::Qcow2 {
        return Ok(());
    }
    let message = format!("volume \"{}\" is raw and has no snapshots", volume.name());
    Err(Error::conflict(message).at(field))
}
