//! Clones a VM: the same machine definition, with copies of all its disks.
//!
//! The clone gets a new identity: uid, MAC addresses, name, host name, and the instance id by which
//! cloud-init detects a first boot. Addresses, forwarded host ports and deletion protection are
//! not cloned.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{CopyKind, Disk, Run, VmSpec, VmStatus};
use novacron_model::request::{CloneRequest, DraftMeta};
use novacron_model::storage::volume::{VolumeSource, VolumeSpec, VolumeStatus};
use novacron_model::task::Action;
use novacron_model::{Error, Name, Object, Result, Snapshot, Vm, Volume};
use novacron_store::{Txn, object};

use super::create::attach_all;
use super::ports::Claimant;
use super::{
    check, copy_identity, disks, hardware, is_stopped, max_size, overrides, restore, static_address,
};
use crate::admission::{Admitted, ProjectRef, Request};
use crate::backup::restore::RESTORED_FROM;
use crate::conflict::{self, Operation};
use crate::storage::{volume, volume_copy};
use crate::task;

/// Creates a VM with this VM's definition and copies of all its disks. The clone has its own name,
/// SMBIOS UUID, and MAC and IP addresses. Forwarded ports and deletion protection are not cloned.
pub fn clone(request: &mut Request<'_>, vm: &Object<Vm>, body: &CloneRequest) -> Result<Admitted> {
    vm.spec.driver.require(Capability::Clone)?;
    if vm.spec.driver.is_remote() {
        return super::remote::clone(request, vm, body);
    }

    let mut txn = conflict::admit_vm(request.state, Operation::CloneVm, vm)?;
    if body.run == Run::Paused {
        return Err(Error::invalid("run", "a new VM must be running or stopped"));
    }

    let project = request.project_ref()?;
    let mut labels = vm.meta.labels.clone();
    let label_warnings =
        copy_identity::choose_labels(request.state, &project, &mut labels, body.no_labels);
    let mut annotations = vm.meta.annotations.clone();
    annotations.extend(body.annotations.clone());
    // With this annotation, a restore could take the clone for the VM that a backup was made of.
    annotations.remove(RESTORED_FROM);
    let draft = DraftMeta { name: body.name.to_string(), labels, annotations };
    let meta = request.new_meta::<Vm>(&mut txn, draft).map_err(|error| error.at("name"))?;

    // Disks that a guest or another site may be writing to are copied from a snapshot, which is
    // taken here unless the request names one. A stopped VM needs none, because its next start
    // waits for the copies. An orphaned standby gets no more changes.
    let section = vm.status.replication.as_ref();
    let is_receiving = vm.status.is_standby() && section.is_some_and(|section| !section.orphaned);
    let temporary = match &body.snapshot {
        None if (is_receiving || !is_stopped(vm)) && !vm.spec.disks.is_empty() => {
            Some(volume_copy::take_temporary_snapshot(request, &mut txn, vm, &meta)?)
        }
        _ => None,
    };

    let point = find_point(request, &project, vm, body.snapshot.as_ref())?;
    let original = match &point {
        Some(point) => restore::spec_at_point(request, vm, point)?,
        None => vm.spec_of_newest_point()?,
    };
    let copy = original.copy_for(CopyKind::Clone);
    let mut log: Vec<String> = copy.summary().into_iter().chain(label_warnings).collect();
    let mut spec = VmSpec { run: body.run, ..copy.spec };

    // The clone of a standby stands in for a lost VM, so its node copies the TPM's state too.
    if spec.tpm && point.is_none() && !vm.status.is_standby() {
        log.push("the clone starts with an empty TPM".to_owned());
    }
    if let Some(temporary) = &temporary {
        log.push(format!("temporary snapshot \"{}\" is taken for the clone", temporary.name()));
    }

    if let Some(changes) = &body.overrides {
        log.extend(overrides::apply(&mut spec, changes)?);
        super::driver::check_spec(&spec)?;
        static_address::check_cloud_init(&spec)?;
        check::round_memory(&mut spec);
        check::size(request.state, &spec)?;
        if vm.spec.supports_hotplug() {
            max_size::for_new_vm(request.state, &mut spec)?;
        }
    }

    let rows =
        hardware::resolve_references(request.state, &mut txn, &project, &mut spec, Claimant::NEW)?;
    let mut disks = disks::Disks::default();
    for disk in &mut spec.disks {
        let snapshot = body.snapshot.as_ref();
        let temporary = temporary.as_ref();
        let copy = copy_disk(request, &mut txn, &project, &body.name, snapshot, temporary, disk)?;
        disks.created.push(copy);
    }

    let new = Object::<Vm> { meta, spec, status: VmStatus::default() };
    request.put_new(&mut txn, &new, rows)?;
    crate::network::port::sync(request.state, &mut txn, &project, &new)?;
    attach_all(request, &mut txn, &project, &new, disks)?;
    if let Some(temporary) = &temporary {
        // The link has the snapshot deleted once the last disk is copied.
        volume_copy::link_to_clone(&mut txn, request.state, &project, temporary, &new)?;
    }

    // Unlike a restart or a reset, a creation is not a numbered request that the task waits for.
    let no_request_number = 0;
    let task = task::start(request, &mut txn, Action::Create, &new, no_request_number)?;
    task::start_log(request, &mut txn, task, log)?;
    Ok(Admitted::task(txn, task))
}

/// The named snapshot, if it was taken of a standby.
fn find_point(
    request: &Request<'_>,
    project: &ProjectRef,
    vm: &Object<Vm>,
    snapshot: Option<&Name>,
) -> Result<Option<Object<Snapshot>>> {
    let Some(snapshot) = snapshot else { return Ok(None) };
    let name = format!("{}.{snapshot}", vm.name());
    let found = volume_copy::snapshot_of_vm(request.state, project, vm, &name)?;
    Ok(found.filter(|found| found.status.point().is_some()))
}

/// Builds the volume for one disk of the clone, and points `disk` at it instead of the original's
/// volume. The caller stores the new volume, which is deleted with the clone.
///
/// The data comes from the named `snapshot`, or else from `temporary`, the snapshot that
/// this transaction takes for the clone, or else from the original volume itself.
///
/// Fails if the original cannot be copied now, for example while it is being moved or restored.
/// `txn` gets preconditions that no such activity begins before the commit.
pub(super) fn copy_disk(
    request: &mut Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    clone_name: &Name,
    snapshot: Option<&Name>,
    temporary: Option<&Object<Snapshot>>,
    disk: &mut Disk,
) -> Result<disks::NewVolume> {
    let missing = || Error::internal(format!("disk \"{}\" has no volume", disk.name));
    let volume = disk.volume.clone().ok_or_else(missing)?;
    let original = object::expect::<Volume>(request.state, Some(project.uid), volume.as_str())?;

    // A snapshot is stored as `VM.SNAPSHOT`, and a volume's source has only the second part.
    let short_name =
        temporary.and_then(|temporary| Name::new(temporary.name().split_once('.')?.1).ok());
    let source = Some(VolumeSource { volume, snapshot: snapshot.cloned().or(short_name) });
    // Only an override gives the disk a size of its own.
    let size = disk.size.take().unwrap_or(original.spec.size);
    let mut spec = VolumeSpec { size, source, ..original.spec.clone() };

    // An error must name a field of the clone request, not of the volume. Its field is replaced, so
    // `resolve_source` gets an empty field path.
    let field = snapshot.map(|_| "snapshot".to_owned());
    let copying = volume_copy::resolve_source(request, txn, project, &mut spec, "", temporary)
        .map_err(|error| match error.field.as_deref() {
            Some(".size") => error.at("overrides.disk_size"),
            _ => Error { field, ..error },
        })?;
    let rows = volume::resolve_spec(request, txn, project, &mut spec, "spec")?;

    let name = format!("{clone_name}-{}", disk.name);
    let draft =
        DraftMeta { name, labels: original.meta.labels, annotations: original.meta.annotations };
    let meta = request.new_meta::<Volume>(txn, draft).map_err(|error| error.at("name"))?;

    disk.volume = Some(Name::new(meta.name.as_str())?);
    disk.owned = true;
    let status = VolumeStatus { copying, ..VolumeStatus::default() };
    Ok((Object { meta, spec, status }, rows))
}
