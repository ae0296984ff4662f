//! Executes this node's migration effects. It makes no decisions.

use std::time::Duration;

use novacron_driver::{Handle, Machine};
use novacron_driver::{Migration as Power, MigrationParams};
use novacron_model::compute::vm::migration::{
    ARRIVAL, DEPARTURE, HAND_OVER_MS, LEFT, Pace, SWITCH,
};
use novacron_model::compute::vm::{Migration, MigrationSide, Run, SideState, VmState};
use novacron_model::{Bytes, Error, Object, Result, Vm, key};
use novacron_store::{CommitError, Key, Precondition, Txn};

use super::effect::{EffectContext, live, resume};
use super::storage_migration::DiskFile;
use super::view::Side;
use super::{bridges, claim, machine, storage_migration};
use crate::compute::migration_transport;
use crate::node::Node;
use crate::report;

/// A dirty rate this many times below the transfer rate hardly delays a migration.
const LITTLE: u64 = 8;

/// Starts the incoming process that receives the guest.
pub(super) async fn start_incoming(scene: EffectContext<'_>) -> Result<Handle> {
    let EffectContext { node, at, family, vm, lease, .. } = scene;
    migration_capability(node)?;
    storage_migration::create_disks(node, at, family, migration(vm)?).await?;
    let coming = as_it_runs(vm);
    let machine = machine::build(node, at, family, &coming, true).await?;
    for bridge in machine.nics.iter().filter_map(|nic| nic.bridge.as_deref()) {
        bridges::check(node, bridge).await?;
    }
    let cpu = vm.status.runtime.as_ref().and_then(machine::cpu);
    let machine = Machine { cpu, incoming: true, ..machine };
    claim::check(node, at, family, &coming).await?;
    let handle = node.config.hypervisor.ensure(&machine).await?;
    if lease.needed {
        node.standings.guard(&handle).await?;
    }
    Ok(handle)
}

/// The VM with its guest's current hardware, in the epoch that begins on arrival.
fn as_it_runs(vm: &Object<Vm>) -> Object<Vm> {
    let mut coming = vm.clone();
    let has = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.clone());
    if let Some(has) = has {
        (coming.spec.disks, coming.spec.cdroms) = (has.disks.clone(), has.cdroms.clone());
        coming.spec.revert_to(&has);
    }
    coming.spec.nics.iter_mut().flatten().for_each(machine::keep_early_ports);
    if let Some(placement) = &mut coming.status.placement {
        placement.epoch += 1;
        let migration = vm.status.migration.as_ref();
        placement.cells = migration.map(|it| it.cells.clone()).unwrap_or_default();
    }
    coming
}

/// Reports the source as ready, with the measurements for the forecast. A failed measurement is
/// omitted and the migration proceeds; a missing disk fails it.
pub(super) async fn measure(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let migration = migration(vm)?;
    let (task, state) = (migration.task, SideState::Ready);
    let (pace, error) = match storage_migration::files(node, at, family, migration).await {
        Ok(files) => (pace(scene, &files).await, None),
        Err(error) => (Err(error.clone()), Some(error)),
    };
    let pace = pace.inspect_err(|error| {
        tracing::warn!(vm = %family, %error, "cannot forecast the migration");
    });
    let told = MigrationSide { task, state, error, passage: None, pace: pace.ok() };
    report_side(scene, Side::Source, &told).await
}

async fn pace(scene: EffectContext<'_>, files: &[DiskFile]) -> Result<Pace> {
    let EffectContext { node, family, vm, .. } = scene;
    let migration = migration(vm)?;
    // A file that is sent ahead for its snapshots is sent at most twice.
    let sent = files.iter().chain(files.iter().filter(|file| file.snapshots));
    let disks = Bytes(sent.map(|file| file.used.0).sum());
    let line = migration_transport::measure_throughput(node, family, migration).await?;
    if migration.still {
        return Ok(Pace { memory: Bytes(0), changes: Bytes(0), line, disks });
    }
    let handle = live(scene)?;
    let little = Bytes(migration.bandwidth.map_or(line, |most| most.min(line)).0 / LITTLE);
    let changes = migration_capability(node)?.changes(handle, little).await?;
    // Memory that the guest has never touched is not sent.
    let touched = match node.config.hypervisor.metrics() {
        Some(figures) => figures.totals(handle).await?.and_then(|totals| totals.memory),
        None => None,
    };
    let memory = touched.map_or(migration.memory, |touched| touched.min(migration.memory));
    Ok(Pace { memory, changes, line, disks })
}

/// Starts sending the guest in the background.
pub(super) async fn send(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let migration = migration(vm)?;
    let files = storage_migration::files(node, at, family, migration).await?;
    migration_capability(node)?;
    let mut disks = Vec::with_capacity(files.len());
    for file in &files {
        disks.push((file.uid, file.pool.volume(file.uid, file.format).await?));
    }
    let longest = migration.max_downtime_ms.saturating_sub(HAND_OVER_MS).max(1);
    let pause = migration.pause_ms.map_or(longest, |pause| pause.clamp(1, longest));
    let sending = MigrationParams {
        id: migration.task,
        pause: Duration::from_millis(pause),
        longest_pause: Duration::from_millis(longest),
        slow_down: !migration.calm && !migration.method.post_copy,
        method: migration.method,
        bandwidth: migration.bandwidth,
    };
    let guest = (live(scene)?.clone(), sending);
    let seeded = vm.status.departure.as_ref().and_then(|told| told.passage);
    migration_transport::send_memory(
        node,
        family,
        migration,
        guest,
        disks,
        seeded.unwrap_or_default(),
    );
    Ok(())
}

/// Starts sending whole disk files: all of them for a VM without a guest, otherwise only those with
/// snapshots.
pub(super) async fn send_files(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let migration = migration(vm)?;
    let mut files = storage_migration::files(node, at, family, migration).await?;
    files.retain(|file| migration.still || file.snapshots);
    migration_transport::copy_out(node, family, vm.meta.uid, migration, files);
    Ok(())
}

pub(super) async fn start_post_copy(scene: EffectContext<'_>) -> Result<()> {
    scene.node.carriers.note_halt(scene.vm.meta.uid);
    migration_capability(scene.node)?.split(live(scene)?).await
}

pub(super) fn resume_post_copy(scene: EffectContext<'_>) -> Result<()> {
    migration_transport::serve(
        scene.node,
        scene.family,
        migration(scene.vm)?,
        live(scene)?.clone(),
    );
    Ok(())
}

/// Commits the switchover, which places the VM on this node, and resumes its guest. Both sides stay
/// paused until then.
pub(super) async fn switch_over(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let migration = migration(vm)?;
    let prepared = at.get(&key::section(family.as_str(), SWITCH));
    let prepared = prepared.ok_or_else(|| Error::conflict("the switchover was not prepared"))?;
    let switch: Txn = serde_json::from_str(prepared.value.get())
        .map_err(|error| Error::internal(format!("cannot read the switchover: {error}")))?;
    // A daemon may have died after starting the process and before registering it.
    if scene.lease.needed && !scene.lease.guarded {
        node.standings.guard(live(scene)?).await?;
    }
    node.commit(switch).await.map_err(|error| not_stored(&error))?;
    if vm.spec.run == Run::Running {
        resume(scene).await?;
    }
    let passage = node.carriers.heard(vm.meta.uid).map(migration_transport::HaltNotice::until_now);
    let (task, state) = (migration.task, SideState::Done);
    let told = MigrationSide { task, state, error: None, passage, pace: None };
    report_side(scene, Side::Target, &told).await?;
    // Claim the disks after the downtime: since the switchover, no other node may start the VM.
    let come = as_it_runs(vm);
    let claimed = claim::make(node, at, family, &come, &come.spec.disks).await;
    if let Err(error) = claimed {
        tracing::warn!(vm = %family, %error, "disk claims keep the old epoch until next start");
    }
    Ok(())
}

/// Rolls back on the source: the VM stays here in its state from before the migration.
pub(super) async fn roll_back(scene: EffectContext<'_>) -> Result<()> {
    scene.node.carriers.stop(scene.vm.meta.uid).await;
    if scene.handle.is_none() {
        return Ok(());
    }
    let paused = scene.runtime.state == VmState::Paused;
    migration_capability(scene.node)?.roll_back(live(scene)?, paused).await
}

/// Reports this side's migration state. A target that reports `Back` has removed everything of the
/// VM, except disks that it could not delete; those do not delay the guest's resumption.
pub(super) async fn report_side(
    scene: EffectContext<'_>,
    side: Side,
    told: &MigrationSide,
) -> Result<()> {
    let EffectContext { node, at, family, vm, .. } = scene;
    let mut told = told.clone();
    if (side, told.state) == (Side::Target, SideState::Back) {
        told.error = storage_migration::discard_incoming(node, at, migration(vm)?).await.err();
    }
    let section = match side {
        Side::Source => DEPARTURE,
        Side::Target => ARRIVAL,
    };
    let mut txn = report::section(at, family, section, &told)?;
    let under_way = Key::from(key::section(family.as_str(), "migration"));
    txn.preconditions.push(Precondition::Present(under_way));
    node.commit(txn).await.map_err(|error| not_stored(&error))
}

/// Removes the local remains of a VM that has moved to another node.
pub(super) async fn clean_up_source(scene: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, family, vm, .. } = scene;
    node.config.hypervisor.forget(vm.meta.uid).await?;
    let own = vm.status.left.iter().find(|left| left.node == node.config.node);
    storage_migration::remove(node, own.map_or(&[], |left| &left.files)).await?;
    node.meter.forget(vm.meta.uid);
    node.carriers.forget(vm.meta.uid);
    node.config.cidata.remove(vm.meta.uid).await?;
    let left = key::section(family.as_str(), &format!("{LEFT}/{}", node.name()));
    node.commit(Txn::new().delete(left)).await.map_err(|error| not_stored(&error))
}

fn migration(vm: &Object<Vm>) -> Result<&Migration> {
    let gone = || Error::conflict(format!("VM \"{}\" is no longer migrating", vm.name()));
    vm.status.migration.as_ref().ok_or_else(gone)
}

fn migration_capability(node: &Node) -> Result<&dyn Power> {
    let driver = node.config.hypervisor.capabilities().driver;
    let lacks = || Error::unsupported(format!("driver {driver} does not support migration"));
    node.config.hypervisor.migration().ok_or_else(lacks)
}

fn not_stored(error: &CommitError) -> Error {
    Error::unavailable(error.to_string())
}
