//! Admission of volume copies: validates the source and inherits its properties.

use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::storage::volume::{Copying, DiskFormat, VolumeSource, VolumeSpec};
use novacron_model::{Bytes, Error, Kind, Object, Result, Snapshot, Volume, missing_object};
use novacron_store::{Txn, object};

use super::{attached_vm, failure, snapshot_of_vm};
use crate::admission::{ProjectRef, Request, check_not_deleting, require_unchanged};
use crate::conflict::{self, Operation};
use crate::storage::storage_placement::is_block;

/// Validates the source of a new volume and fills omitted fields from it. `path` is the spec's
/// field path in the request; `temporary` is a snapshot created in the same transaction.
///
/// Returns the UIDs of the volume and the snapshot to copy from; `None` if the spec has no source.
/// Fails if an operation on the source conflicts with the copy, and adds preconditions to `txn`
/// against one that starts before the commit.
pub(crate) fn resolve_source(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    spec: &mut VolumeSpec,
    path: &str,
    temporary: Option<&Object<Snapshot>>,
) -> Result<Option<Copying>> {
    let Some(source) = spec.source.clone() else { return Ok(None) };
    let field = format!("{path}.source.volume");
    let source_volume =
        object::get::<Volume>(request.state, Some(project.uid), source.volume.as_str())?;
    let source_volume = source_volume.ok_or_else(|| {
        Error::invalid(&field, missing_object::message("volume", &source.volume))
            .hint("list volumes with `novacron volume list`")
    })?;

    let operation =
        if source.snapshot.is_some() { Operation::CloneSnapshot } else { Operation::CloneVolume };
    let no_conflict = conflict::admit_volume(request.state, operation, &source_volume);
    txn.merge(no_conflict.map_err(|error| error.at(&field))?);
    if let Some(error) = failure(&source_volume) {
        return Err(error.at(field));
    }

    let snapshot_uid = match (&source.snapshot, temporary) {
        // That snapshot is not stored yet, so only the volume's support for snapshots is checked.
        (_, Some(temporary)) => {
            check_format(request, &source_volume, &field)
                .map_err(|error| error.hint("stop its VM, then clone the VM"))?;
            Some(temporary.meta.uid)
        }
        (Some(_), None) => {
            Some(resolve_snapshot(request, txn, project, &source_volume, &source, path)?)
        }
        (None, None) => None,
    };

    inherit_from_source(&source_volume, spec, path)?;
    Ok(Some(Copying { volume_uid: source_volume.meta.uid, snapshot_uid }))
}

/// Fills a copy's omitted fields from its source; a size of zero counts as omitted.
///
/// The source's pool makes the copy, which shares the source's backing image. So the copy must have
/// the same pool, format and image, and at least the same size. Its encryption and qcow2 cluster
/// size may differ.
fn inherit_from_source(source: &Object<Volume>, spec: &mut VolumeSpec, path: &str) -> Result<()> {
    let name = source.name();
    let original = &source.spec;
    if spec.pool != original.pool {
        let message = format!("a copy must be in the pool of its source: \"{}\"", original.pool);
        return Err(Error::invalid(format!("{path}.pool"), message));
    }
    if spec.format != original.format {
        let message =
            format!("a copy must have the format of its source: {}", original.format.as_str());
        return Err(Error::invalid(format!("{path}.format"), message));
    }
    spec.cluster_size = spec.cluster_size.or(crate::storage::cluster_size::of_copy(source));

    let names_other_disk = spec.image_disk.is_some() && spec.image_disk != original.image_disk;
    let names_other_image = spec.image.is_some() && spec.image != original.image;
    if names_other_disk || names_other_image {
        let message = "a copy inherits the image of its source; omit the image";
        return Err(Error::invalid(format!("{path}.image"), message));
    }
    if original.size == Bytes(0) {
        let message = format!("volume \"{name}\" has no size until its image is imported");
        return Err(Error::conflict(message)
            .at(format!("{path}.source.volume"))
            .hint("wait until it is ready"));
    }

    spec.encrypted = spec.encrypted.or(original.encrypted);
    spec.image.clone_from(&original.image);
    spec.image_disk.clone_from(&original.image_disk);

    if spec.size == Bytes(0) {
        spec.size = original.size;
    }
    if spec.size < original.size {
        let message =
            format!("{} is less than the {} of volume \"{name}\"", spec.size, original.size);
        return Err(Error::invalid(format!("{path}.size"), message));
    }
    Ok(())
}

/// Checks that the snapshot named in `source` is ready and includes `volume`, and returns its UID.
/// Snapshots belong to VMs, so it is looked up as `VM.SNAPSHOT` for the VM that has the volume.
/// Adds a precondition to `txn` that the snapshot is unchanged at commit.
fn resolve_snapshot(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    volume: &Object<Volume>,
    source: &VolumeSource,
    path: &str,
) -> Result<uuid::Uuid> {
    let field = format!("{path}.source.snapshot");
    let short = source.snapshot.as_ref().map_or("", |name| name.as_str());
    let name = volume.name();
    check_format(request, volume, &field)?;
    let Some(vm) = attached_vm(request.state, project, volume)? else {
        let message = format!("volume \"{name}\" is not attached to a VM and has no snapshots");
        return Err(Error::conflict(message).at(field).hint("copy it without naming a snapshot"));
    };

    let full = format!("{}.{short}", vm.name());
    let snapshot = snapshot_of_vm(request.state, project, &vm, &full)?;
    let snapshot = snapshot.ok_or_else(|| Error::not_found(Snapshot::KIND, &full).at(&field))?;
    check_not_deleting(&snapshot).map_err(|error| error.at(&field))?;
    if snapshot.status.state != SnapshotState::Ready {
        return Err(Error::conflict(format!("snapshot \"{full}\" is not ready")).at(field));
    }

    let mut covered = snapshot.status.data.iter().flat_map(|data| &data.volumes);
    if !covered.any(|covered_name| covered_name.as_str() == name) {
        let message = format!("snapshot \"{full}\" does not cover volume \"{name}\"");
        return Err(Error::conflict(message).at(field));
    }

    // A deletion of the snapshot that commits first cannot know of this copy, so the request must
    // then be admitted again.
    require_unchanged(txn, Some(project.uid), &snapshot);
    Ok(snapshot.meta.uid)
}

fn check_format(request: &Request<'_>, volume: &Object<Volume>, field: &str) -> Result<()> {
    if volume.spec.format == DiskFormat::Qcow2 || is_block(request.state, &volume.spec.pool)? {
        return Ok(());
    }
    let message = format!("volume \"{}\" is raw and has no snapshots", volume.name());
    Err(Error::conflict(message).at(field))
}
