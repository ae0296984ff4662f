//! Volume cloning: when a copy may be made, and which operations wait for it.
//!
//! The current content is copied only while nothing writes to it: the source's volume lock is held,
//! and its VM does not start until the last copy of its disks is ready. A snapshot does not change
//! while its VM runs, so copying one blocks nothing.

use novacron_model::compute::vm::Disk;
use novacron_model::key::COPIES_INDEX;
use novacron_model::storage::volume::{Attachment, Copying, VolumeSource};
use novacron_model::task::{Live, step};
use novacron_model::{Error, Object, Result, Snapshot as VmSnapshot, Vm, Volume};
use novacron_store::{Key, Snapshot, object};
use tracing::{debug, info};
use uuid::Uuid;

use crate::actors::ActorSlot;
use crate::compute::vm::firmware;
use crate::node::{Node, object_key_of, project_of};
use crate::storage::image::progress;
use crate::storage::pool::{CopySource, Pool, PoolVolumeRequest};

pub(crate) enum Copied {
    Complete,
    /// A guest still has the source open.
    InUse,
    /// The copy was deleted, or the agent is shutting down.
    Cancelled,
}

/// Creates the volume's file as a copy of its source, or of a snapshot of that. The copy is
/// cancelled, and leaves no file, if the new volume is deleted or the agent shuts down.
///
/// Returns `InUse`, and copies nothing, if a guest has the source open and no snapshot is named.
pub(crate) async fn clone_volume(
    node: &Node,
    slot: &ActorSlot,
    pool: &dyn Pool,
    volume: &Object<Volume>,
    request: &PoolVolumeRequest,
) -> Result<Copied> {
    let (source, copying) = clone_request(volume)?;
    let source_uid = copying.volume_uid;
    let snapshot = copying.snapshot_uid;

    // Nothing may write to the source during the copy. Its lock keeps a guest from starting, and
    // one that still runs is found below. A snapshot cannot change anyway.
    let _locks = match snapshot {
        None => Some(node.volume_locks.lock_for_reading(vec![source_uid]).await),
        Some(_) => None,
    };
    let source = source_of(node, slot.object_key(), source, copying)?;
    if snapshot.is_none() && is_in_use(node, &source).await? {
        debug!(source = source.name(), "waiting for a guest to close the source of a clone");
        return Ok(Copied::InUse);
    }

    let key = super::volume_key::open(node, slot.object_key(), &source).await?;
    let original = CopySource { uid: source_uid, snapshot, key };

    // A clone of a whole VM also needs the driver's state, such as UEFI variables. It is copied
    // before the disk, because the source VM may be deleted as soon as the new volume is ready.
    copy_driver_state(node, slot.object_key(), &source, volume).await?;

    info!(source = source.name(), from_snapshot = snapshot.is_some(), "cloning a volume");
    node.progress.set(request.uid, Live::at(step::COPY_DISK, 0, request.size.0));
    let clones = pool.volumes().require_clones()?;
    let copied = tokio::select! {
        copied = clones.ensure_copy(request, &original, progress(node, request.uid)) => {
            copied.map(|()| Copied::Complete)
        }
        () = wait_for_deletion(node, slot, request.uid) => Ok(Copied::Cancelled),
        () = node.shutdown.cancelled() => Ok(Copied::Cancelled),
    };
    node.progress.pause(request.uid);
    copied
}

/// Returns once the copy is being deleted. A record that cannot be decoded cancels nothing.
async fn wait_for_deletion(node: &Node, slot: &ActorSlot, uid: Uuid) {
    loop {
        let volume = object::by_key::<Volume>(&node.store.snapshot(), slot.object_key().as_str());
        let is_deleted =
            |volume: Object<Volume>| volume.meta.uid != uid || volume.meta.deleting.is_some();
        if volume.is_ok_and(|volume| volume.is_none_or(is_deleted)) {
            return;
        }
        slot.wait_for_wakeup().await;
    }
}

/// The source that the spec names, and the UIDs that it stood for when the clone was requested.
fn clone_request(volume: &Object<Volume>) -> Result<(&VolumeSource, &Copying)> {
    match (&volume.spec.source, &volume.status.copying) {
        (Some(source), Some(copying)) => Ok((source, copying)),
        // Creating an empty disk instead would look like data loss.
        _ => Err(Error::conflict(format!("the source of volume \"{}\" is unknown", volume.name()))),
    }
}

/// The source volume of the copy.
fn source_of(
    node: &Node,
    key: &Key,
    source: &VolumeSource,
    copying: &Copying,
) -> Result<Object<Volume>> {
    let state = node.store.snapshot();
    let project = project_of(key)?;
    let found = object::expect::<Volume>(&state, Some(project), source.volume.as_str())?;
    if found.meta.uid == copying.volume_uid {
        return Ok(found);
    }

    let message = format!("source volume \"{}\" was replaced by another volume", source.volume);
    Err(Error::conflict(message))
}

/// Whether a guest has the source open although its VM was stopped when the copy was requested: the
/// guest is still shutting down, or was just starting.
async fn is_in_use(node: &Node, source: &Object<Volume>) -> Result<bool> {
    match &source.status.attachment {
        Some(attachment) => Ok(node.drivers.find(attachment.vm_uid).await?.is_some()),
        None => Ok(false),
    }
}

/// When a disk is cloned with its VM, also copies the VM's driver state. The source VM exists until
/// the copy is ready.
async fn copy_driver_state(
    node: &Node,
    key: &Key,
    source: &Object<Volume>,
    copy: &Object<Volume>,
) -> Result<()> {
    let Some(from) = &source.status.attachment else { return Ok(()) };
    let Some(to) = &copy.status.attachment else { return Ok(()) };
    if !is_owned(node, key, to, copy)? {
        return Ok(());
    }
    let hypervisor = &node.config.hypervisor;
    hypervisor.inherit(from.vm_uid, to.vm_uid).await?;

    if let Some(driver) = hypervisor.firmware_state()
        && let Some(archive) = firmware_of_standby(node, key, from, copy).await?
    {
        driver.write(to.vm_uid, &archive).await?;
    }
    Ok(())
}

/// The UEFI variables and TPM state of the recovery point that is being copied, if it is one. Unlike
/// other clones, the copy of a standby stands in for its source, so it needs the TPM too.
async fn firmware_of_standby(
    node: &Node,
    key: &Key,
    from: &Attachment,
    copy: &Object<Volume>,
) -> Result<Option<Vec<u8>>> {
    let state = node.store.snapshot();
    let scope = Some(project_of(key)?);
    let mut vm = object::expect::<Vm>(&state, scope, from.vm.as_str())?;

    let mut snapshot = None;
    if let Some(name) = copy.spec.source.as_ref().and_then(|source| source.snapshot.as_ref()) {
        let found = object::expect::<VmSnapshot>(&state, scope, &format!("{}.{name}", from.vm))?;
        let Some(data) = found.status.data.as_ref().filter(|data| data.point.is_some()) else {
            return Ok(None);
        };
        vm.spec = data.spec_at_point(&vm.spec)?;
        snapshot = Some(found);
    } else if !vm.status.is_standby() {
        return Ok(None);
    }

    let vm_key = object_key_of(&state, &vm)?;
    firmware::for_export(node, &state, &vm_key, &vm, snapshot.as_ref()).await
}

/// Whether the copy was created with its VM. A copy that was attached later inherits nothing.
fn is_owned(
    node: &Node,
    key: &Key,
    attachment: &Attachment,
    copy: &Object<Volume>,
) -> Result<bool> {
    let state = node.store.snapshot();
    let vm = object::get::<Vm>(&state, Some(project_of(key)?), attachment.vm.as_str())?;
    let disks = vm.map_or_default(|vm| vm.spec.disks);
    let owns_copy = |disk: &Disk| {
        disk.owned && disk.volume.as_ref().is_some_and(|name| name.as_str() == copy.name())
    };
    Ok(disks.iter().any(owns_copy))
}

/// The name of a volume that this volume's current content is being copied into.
pub(crate) fn in_progress(state: &Snapshot, volume: &Object<Volume>) -> Result<Option<String>> {
    let uid = volume.meta.uid.to_string();
    let copies = object::try_indexed::<Volume>(state, COPIES_INDEX, &uid)?;
    let copies_current_content = |copy: &&Object<Volume>| {
        copy.status.copying.as_ref().is_some_and(|copying| copying.snapshot_uid.is_none())
    };
    Ok(copies.iter().find(copies_current_content).map(|copy| copy.meta.name.clone()))
}
