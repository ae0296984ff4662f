//! Creates and deletes snapshots of a VM's disks, and reports their size and consistency.

use std::collections::BTreeMap;

use novacron_driver::{Handle, while_frozen};
use novacron_model::compute::vm::{Disk, Exit, ExitCause, Hardware, Runtime};
use novacron_model::site::replicated_vm::JOURNAL_DISK;
use novacron_model::storage::snapshot::{Consistency, SavedMemory, SnapshotData, SnapshotPoint};
use novacron_model::task::step;
use novacron_model::{Bytes, Error, Name, Object, Result, Snapshot as VmSnapshot, Vm, Volume, key};
use novacron_store::version::SNAPSHOT_MEMORY;
use novacron_store::{Key, object};
use uuid::Uuid;

use super::effect::EffectContext;
use super::snapshot_disks::SnapshotDisks;
use super::view::SnapshotWork;
use super::{machine, snapshot_memory};
use crate::node::project_of;
use crate::report;
use crate::storage::volume_key;

/// A snapshot that was taken.
struct TakenSnapshot {
    /// Whether all file systems were consistent.
    consistent: Result<()>,
    size: Option<Bytes>,
    memory: Option<SavedMemory>,
}

/// Creates or deletes a snapshot. A failed creation is recorded in the snapshot's status; a failed
/// deletion is retried.
pub(super) async fn perform(context: EffectContext<'_>, work: &SnapshotWork) -> Result<()> {
    let EffectContext { node, state, key, .. } = context;
    let snapshot_key = Key::from(key::object::<VmSnapshot>(Some(project_of(key)?), &work.name));
    let step = if work.delete { step::DELETE_SNAPSHOT } else { step::TAKE_SNAPSHOT };
    node.progress.step(work.uid, step);

    let txn = if work.delete {
        if let Err(error) = delete(context, work.uid).await {
            node.progress.write(work.uid, error.to_string());
            node.progress.pause(work.uid);
            return Err(error);
        }
        // This reports the snapshot as cleaned up, and removes the `data` section of its status.
        report::cleaned(node, state, &snapshot_key, work.uid, "data")?
    } else {
        check_still_held(context)?;
        let snapshot = object::expect::<VmSnapshot>(state, Some(project_of(key)?), &work.name)?;
        let result = take(context, work.uid, snapshot.spec.memory_volume).await;
        let data = snapshot_data(context, result);
        log_result(&work.name, &data);

        let mut txn = report::section(state, &snapshot_key, "data", &data)?;
        if data.error.is_none() {
            // The snapshot includes the VM's UEFI variables and TPM state.
            txn.merge(context.firmware().for_snapshot(&snapshot_key).await?);
        }
        report::add_log(&mut txn, node, state, &snapshot_key, work.uid)?;
        txn
    };

    // `pause` ends the progress display but keeps the work's log. The log is cleared only after the
    // commit, so that the next attempt can report it if the commit fails.
    node.progress.pause(work.uid);
    node.commit(txn).await.map_err(|error| {
        report::warn(&snapshot_key, &error);
        Error::unavailable(error.to_string())
    })?;
    node.progress.clear(work.uid);

    // A qcow2 image with a snapshot can outgrow its DRBD device, so the actor of each replicated
    // volume checks the device's size now. Other volumes have no such actor.
    for name in disks(context).iter().filter_map(|disk| disk.volume.as_ref()) {
        let volume_key = key::object::<Volume>(Some(project_of(key)?), name.as_str());
        node.replicas.wake(&Key::from(volume_key));
    }
    Ok(())
}

/// Fails if a standby's disks were released during the wait for their locks. They may then be between
/// two recovery points.
fn check_still_held(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, key, vm, .. } = context;
    if !vm.status.is_standby() {
        return Ok(());
    }

    let generation = |vm: &Object<Vm>| Some(vm.status.replication.as_ref()?.generation);
    let current = object::by_key::<Vm>(&node.store.snapshot(), key.as_str())?;
    if current.as_ref().and_then(generation) == generation(vm) {
        return Ok(());
    }
    Err(Error::conflict("the standby's disks are no longer held"))
}

fn log_result(snapshot: &str, data: &SnapshotData) {
    if let Some(error) = &data.error {
        tracing::warn!(snapshot, %error, "cannot take the snapshot");
    } else {
        let not_quiesced = data.crash_reason.as_deref();
        tracing::info!(snapshot, not_quiesced, "took the snapshot");
    }
}

/// The disks that can have snapshots: those in the spec, except a standby's journal and any that a
/// live guest does not have.
pub(super) fn disks(context: EffectContext<'_>) -> Vec<Disk> {
    let mut disks = context.vm.spec.disks.clone();
    disks.retain(|disk| !context.vm.status.is_standby() || disk.name.as_str() != JOURNAL_DISK);
    if context.handle.is_some()
        && let Some(hardware) = &context.runtime.hardware
    {
        disks.retain(|disk| hardware.disks.iter().any(|attached| attached.volume == disk.volume));
    }
    disks
}

/// The disks that a new snapshot covers. Fails for a standby without a recovery point.
fn disks_to_take(context: EffectContext<'_>) -> Result<Vec<Disk>> {
    if context.vm.status.is_standby() {
        return Ok(context.vm.spec_of_newest_point()?.disks);
    }
    Ok(disks(context))
}

/// The disks that a restore changes. Those that were attached after the snapshot stay as they are.
pub(super) fn covered_disks(vm: &Object<Vm>, snapshot: &Object<VmSnapshot>) -> Vec<Disk> {
    let covered = snapshot.status.data.as_ref().map_or(&[][..], |data| &data.volumes);
    let mut disks = vm.spec.disks.clone();
    disks.retain(|disk| disk.volume.as_ref().is_some_and(|name| covered.contains(name)));
    disks
}

/// The disks of a stopped VM that cannot be opened, each with the reason.
fn unusable_disks(context: EffectContext<'_>) -> BTreeMap<Name, String> {
    let EffectContext { node, state, key, vm, handle, .. } = context;
    if handle.is_some() {
        return BTreeMap::new();
    }

    let unready = machine::unready(node, state, key, vm).into_iter();
    unready.filter_map(|disk| Some((disk.disk, disk.state.unusable_reason()?.to_owned()))).collect()
}

fn check_disks_usable(context: EffectContext<'_>) -> Result<()> {
    match unusable_disks(context).into_values().next() {
        Some(reason) => Err(Error::conflict(reason)),
        None => Ok(()),
    }
}

/// Finds out whether the requested restore would be refused, before anything changes.
pub(super) async fn check_restore(context: EffectContext<'_>) -> Result<()> {
    check_disks_usable(context)?;

    let EffectContext { node, state, key, vm, .. } = context;
    let orders = &vm.status.orders;
    let name = orders.restore_from.as_deref().unwrap_or_default();
    let snapshot = object::expect::<VmSnapshot>(state, Some(project_of(key)?), name)?;

    let disks = covered_disks(vm, &snapshot);
    SnapshotDisks::resolve(context, &disks).await?.check_present(snapshot.meta.uid).await?;
    for volume in machine::volumes(state, key, &disks)? {
        volume_key::verify(node, key, &volume).await?;
    }

    if orders.restore_guest.is_some() {
        snapshot_memory::open_verified(context, &snapshot).await?;
    }
    Ok(())
}

/// Skips unusable disks, because they cannot be detached while a snapshot covers them.
async fn delete(context: EffectContext<'_>, tag: Uuid) -> Result<()> {
    let mut disks = disks(context);
    for (name, reason) in unusable_disks(context) {
        context.node.progress.write(tag, format!("skipped disk \"{name}\": {reason}"));
        disks.retain(|disk| disk.name != name);
    }

    SnapshotDisks::resolve(context, &disks).await?.delete(tag).await
}

/// Snapshots the VM's disks under the name `tag`, and saves the guest's memory to `memory_volume`
/// if there is one.
///
/// An error in `consistent` is not a failure. It explains why the snapshot is only
/// crash-consistent.
async fn take(
    context: EffectContext<'_>,
    tag: Uuid,
    memory_volume: Option<Uuid>,
) -> Result<TakenSnapshot> {
    check_disks_usable(context)?;

    let covered = SnapshotDisks::resolve(context, &disks_to_take(context)?).await?;
    // A standby may have moved on to another point since a crashed daemon took some of its disks.
    if context.handle.is_none() && context.vm.status.replication.is_some() {
        covered.delete(tag).await?;
    }

    let mut memory = None;
    let consistent = if let Some(volume) = memory_volume {
        memory = Some(Box::pin(snapshot_memory::take(context, &covered, tag, volume)).await?);
        // The file systems are not frozen, because the saved memory would bring them back frozen
        // after each restore.
        Err(Error::conflict("the guest's unwritten data is in the saved memory"))
    } else if let Some(handle) = context.handle {
        take_live(context, handle, &covered, tag).await?
    } else if context.vm.status.is_standby() {
        covered.take(tag).await?;
        Err(Error::conflict("file systems are not frozen for a recovery point"))
    } else {
        covered.take(tag).await?;
        check_clean_shutdown(&context.vm.status.runtime.clone().unwrap_or_default())
    };

    // The snapshot is usable even if its size is unknown.
    let size = covered.size(tag).await;
    if let Err(error) = &size {
        context.node.progress.write(tag, format!("not measured: {error}"));
    }
    Ok(TakenSnapshot { consistent, size: size.ok(), memory })
}

/// Takes a snapshot with the guest's file systems frozen. The inner result says whether they were.
async fn take_live(
    context: EffectContext<'_>,
    handle: &Handle,
    covered: &SnapshotDisks<'_>,
    tag: Uuid,
) -> Result<Result<()>> {
    // A snapshot left by a crashed daemon may not have the consistency that this one reports.
    covered.delete(tag).await?;

    tracing::info!("freezing the guest's file systems for a snapshot");
    let take = covered.take(tag);
    let time_limit = context.vm.spec.effective_freeze_timeout();
    let (taken, consistent) =
        while_frozen(&**context.node.driver(context.vm), handle, time_limit, take).await;
    taken?;

    if let Err(error) = &consistent {
        context.node.progress.write(tag, format!("not frozen: {error}"));
    }
    Ok(consistent)
}

/// Checks that the last guest shut down cleanly, leaving its file systems consistent.
pub(crate) fn check_clean_shutdown(runtime: &Runtime) -> Result<()> {
    let unclean = |exit: &Exit| match exit.cause {
        ExitCause::Guest => false,
        // A requested stop has a detail only if it was forced.
        ExitCause::Requested => exit.detail.is_some(),
        ExitCause::Crash | ExitCause::HostBoot | ExitCause::Lease => true,
    };
    match &runtime.exit {
        Some(exit) if unclean(exit) => {
            Err(Error::conflict("the guest did not shut itself down when it last ran"))
        }
        _ => Ok(()),
    }
}

fn hardware(context: EffectContext<'_>) -> Option<Hardware> {
    let hardware = match &context.runtime.hardware {
        Some(live) if context.handle.is_some() => live.clone(),
        _ => context.vm.spec_of_newest_point().ok()?.hardware(),
    };
    context.node.has_version(SNAPSHOT_MEMORY).then_some(hardware)
}

fn snapshot_data(context: EffectContext<'_>, result: Result<TakenSnapshot>) -> SnapshotData {
    let volumes =
        disks_to_take(context).unwrap_or_default().into_iter().filter_map(|disk| disk.volume);
    let mut data = SnapshotData { volumes: volumes.collect(), ..SnapshotData::default() };

    match result {
        Ok(TakenSnapshot { consistent, size, memory }) => {
            data.memory = memory;
            data.hardware = hardware(context).map(Box::new);
            let status = &context.vm.status;
            let point = status.held_point();
            let was_running = status.replication.as_ref().is_some_and(|own| own.was_running);
            data.point = point.map(|point| SnapshotPoint { id: point.id, was_running });
            data.taken = Some(point.map_or_else(|| context.node.now(), |point| point.captured_at));
            data.size = size;
            data.consistency = Some(match consistent {
                Ok(()) => Consistency::Filesystem,
                Err(_) => Consistency::Crash,
            });
            data.crash_reason = consistent.err().map(|error| error.message);
        }
        Err(error) => data.error = Some(error),
    }
    data
}

#[cfg(test)]
mod tests {
    use novacron_model::Time;

    use super::*;

    #[test]
    fn only_a_clean_shutdown_leaves_file_systems_consistent() {
        let after = |cause, detail: Option<&str>| {
            let detail = detail.map(str::to_owned);
            let exit = Exit { cause, time: Time(0), generation: 1, detail, refused: None };
            check_clean_shutdown(&Runtime { exit: Some(exit), ..Runtime::default() }).is_ok()
        };
        assert!(check_clean_shutdown(&Runtime::default()).is_ok(), "it never ran");
        assert!(after(ExitCause::Guest, None) && after(ExitCause::Requested, None));
        assert!(!after(ExitCause::Requested, Some("the power was cut")));
        assert!(!after(ExitCause::Crash, None) && !after(ExitCause::HostBoot, None));
    }
}
