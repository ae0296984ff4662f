//! Saves a guest's memory with a snapshot, and continues the guest from it.

use std::time::Duration;

use novacron_driver::{Handle, MemorySnapshots, Phase};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::snapshot::SavedMemory;
use novacron_model::storage::volume::VolumeState;
use novacron_model::{Bytes, Error, Object, Result, Snapshot as VmSnapshot, Volume};
use novacron_store::object;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::effect::{self, EffectContext, StartMode};
use super::snapshot_disks::SnapshotDisks;
use crate::node::project_of;
use crate::storage::volume_lock::VolumeLockGuard;
use crate::storage::volume_move::check_settled;

/// The volume is created together with its snapshot, by another actor of this node.
const CREATION_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The volume for saved memory. No guest can open it while this exists.
pub(super) struct MemoryVolume {
    pub source: DiskSource,
    pub capacity: Bytes,
    _lock: VolumeLockGuard,
}

impl MemoryVolume {
    /// Waits for the volume's creation, and locks it.
    pub async fn open(context: EffectContext<'_>, uid: Uuid) -> Result<Self> {
        let node = context.node;
        let deadline = Instant::now() + CREATION_TIMEOUT;
        while find_volume(context, uid)?.status.state == VolumeState::Creating
            && Instant::now() < deadline
        {
            sleep(POLL_INTERVAL).await;
        }

        // The volume is read again under the lock, because a VM may have attached it meanwhile.
        let lock = node.volume_locks.try_lock_briefly(vec![uid]).await?;
        let volume = find_volume(context, uid)?;
        check_settled(&volume)?;
        if volume.status.state != VolumeState::Ready || volume.status.attachment.is_some() {
            let reason = volume.status.reason.as_deref().unwrap_or("it is in use or not ready");
            let message = format!("volume \"{}\" cannot hold the memory: {reason}", volume.name());
            return Err(Error::conflict(message));
        }

        let pool = node.pool(&node.store.snapshot(), volume.spec.pool.as_str()).await?;
        let source = pool.volumes().source(uid, volume.spec.format).await?;
        Ok(Self { source, capacity: volume.spec.size, _lock: lock })
    }
}

fn find_volume(context: EffectContext<'_>, uid: Uuid) -> Result<Object<Volume>> {
    let state = context.node.store.snapshot();
    let found = object::by_uid::<Volume>(&state, Some(project_of(context.key)?), uid)?;
    found.ok_or_else(|| Error::conflict("the volume for the saved memory was deleted"))
}

pub(super) fn driver(context: EffectContext<'_>) -> Result<&dyn MemorySnapshots> {
    let snapshots = context.node.driver(context.vm).snapshots();
    let memory = snapshots.and_then(|snapshots| snapshots.memory());
    memory.ok_or_else(|| Error::unsupported("this node's driver cannot save a guest's memory"))
}

/// Captures the disks and the memory in one pause. If the daemon dies meanwhile, the next one
/// resumes the guest and starts over.
///
/// The memory has been flushed to `volume` when this succeeds.
pub(super) async fn take(
    context: EffectContext<'_>,
    disks: &SnapshotDisks<'_>,
    tag: Uuid,
    volume: Uuid,
) -> Result<SavedMemory> {
    let handle = effect::live_handle(context)?;
    let driver = driver(context)?;
    let volume = MemoryVolume::open(context, volume).await?;
    // The disk snapshots of an interrupted attempt would not match the memory that is saved now.
    disks.delete(tag).await?;

    let was_running =
        context.node.driver(context.vm).observe(handle).await?.phase == Phase::Running;
    tracing::info!("pausing the guest to save its memory");
    effect::control(context)?.pause(handle).await?;
    // The disks go first, because with `was_running` the driver may resume the guest at the end of
    // `save`. The block catches both errors, so that the guest is resumed after a failure too.
    let saved = async {
        disks.take(tag).await?;
        driver.save(handle, &volume.source, volume.capacity, was_running).await
    };
    let saved = saved.await;

    if was_running && let Err(error) = effect::resume(context).await {
        // This does not invalidate the snapshot, and the VM's actor tries the resume again.
        tracing::warn!(vm = %context.key, %error, "cannot resume the guest after a snapshot");
    }
    saved
}

/// Opens the volume with the snapshot's memory, and checks its content.
pub(super) async fn open_verified<'a>(
    context: EffectContext<'_>,
    snapshot: &'a Object<VmSnapshot>,
) -> Result<(MemoryVolume, &'a SavedMemory)> {
    let saved = snapshot.status.data.as_ref().and_then(|data| data.memory.as_ref());
    let Some((saved, volume)) = saved.zip(snapshot.spec.memory_volume) else {
        return Err(Error::conflict(format!("snapshot \"{}\" has no memory", snapshot.name())));
    };

    let volume = MemoryVolume::open(context, volume).await?;
    driver(context)?.verify(&volume.source, saved).await.map_err(|error| {
        error.hint("the disks are unchanged; restore only them (CLI: --no-memory)")
    })?;
    Ok((volume, saved))
}

/// Restores the disks, and returns a paused guest with the snapshot's memory.
///
/// The guest resumes only after the restore has been reported. So a repeated restore finds a guest
/// that has never run, and memory is never loaded over disks that have changed.
pub(super) async fn restore(context: EffectContext<'_>, name: &str) -> Result<Handle> {
    let EffectContext { state, key, vm, runtime, .. } = context;
    let snapshot = object::expect::<VmSnapshot>(state, Some(project_of(key)?), name)?;
    // The decision to restore has set `runtime.hardware` to that of the saved guest.
    let Some(hardware) = &runtime.hardware else {
        return Err(Error::conflict(format!("snapshot \"{name}\" has no memory")));
    };

    // CPUs and memory are reserved, and NICs connected, according to the spec. So the saved guest
    // can run only if it matches the spec.
    let spec = &vm.spec;
    let matches_spec = hardware.cpus == spec.cpus
        && hardware.memory == spec.memory
        && hardware.disks == spec.disks
        && hardware.nics == spec.hardware().nics;
    if !matches_spec {
        return Err(Error::conflict("the VM has changed since the restore was requested"));
    }

    // The memory is verified before any disk changes, and before a hypervisor parses it.
    let (volume, saved) = open_verified(context, &snapshot).await?;
    effect::restore(context, name).await?;

    // The new process needs the same devices as the one whose memory it loads.
    let mut as_saved = vm.clone();
    as_saved.spec.cdroms.clone_from(&hardware.cdroms);
    as_saved.spec.revert_to(hardware);

    let load = start_with_memory(EffectContext { vm: &as_saved, ..context }, &volume, saved);
    load.await.map_err(|error: Error| Error {
        message: format!("the disks were restored, but not the memory: {}", error.message),
        ..error
    })
}

/// Starts a process, and loads verified memory into it. The guest stays paused.
pub(super) async fn start_with_memory(
    context: EffectContext<'_>,
    volume: &MemoryVolume,
    saved: &SavedMemory,
) -> Result<Handle> {
    let driver = driver(context)?;
    let handle = effect::start(context, StartMode::Incoming).await?;
    if let Err(error) = driver.load(&handle, &volume.source, saved).await {
        tracing::warn!(%error, "killing a guest whose memory could not be loaded");
        context.node.driver(context.vm).destroy(&handle).await?;
        return Err(error);
    }
    Ok(handle)
}
