//! Executes this node's migration effects. It makes no decisions.

use std::time::Duration;

use futures::future::try_join_all;
use novacron_driver::{Handle, Machine};
use novacron_driver::{Migration as MigrationCapability, MigrationParams};
use novacron_model::compute::vm::migration::{
    ARRIVAL, DEPARTURE, LEFT, MigrationRates, SWITCH, SWITCHOVER_MS,
};
use novacron_model::compute::vm::{Migration, MigrationSide, Run, SideState, VmState};
use novacron_model::{Bytes, Error, Object, Result, Vm, key};
use novacron_store::{CommitError, Key, Precondition, Txn};
use tokio::time::timeout;

use super::effect::{EffectContext, live_handle, resume};
use super::storage_migration::DiskFile;
use super::view::Side;
use super::{bridges, claim, machine, storage_migration};
use crate::compute::migration_transport;
use crate::node::Node;
use crate::report;

/// A dirty rate this many times below the transfer rate hardly delays a migration.
const NEGLIGIBLE_DIRTY_DIVISOR: u64 = 8;
/// The guest is paused for as long as the target prepares its disks.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(15);

/// Starts the incoming process that receives the guest.
pub(super) async fn start_incoming(context: EffectContext<'_>) -> Result<Handle> {
    let EffectContext { node, state, key, vm, lease, .. } = context;
    migration_capability(node)?;
    storage_migration::create_disks(node, state, key, migration(vm)?).await?;
    let incoming = incoming_vm(vm);
    let machine = machine::build(node, state, key, &incoming, true).await?;
    for bridge in machine.nics.iter().filter_map(|nic| nic.bridge.as_deref()) {
        bridges::check(node, bridge).await?;
    }
    crate::network::data_path::prepare(node, vm, &machine).await?;
    let cpu = vm.status.runtime.as_ref().and_then(machine::cpu);
    let platform = super::platform::for_incoming(node, state, vm);
    let machine = Machine { cpu, platform, incoming: true, ..machine };
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let mut machine = machine::with_slots(machine, hardware);
    machine.cdroms.extend(super::unattend::drive(context, hardware).await?);
    claim::check(node, state, key, &incoming).await?;
    context.firmware().prepare_incoming().await?;
    let handle = node.config.hypervisor.ensure(&machine).await?;
    if lease.needed {
        context.guarded_guest(&handle).register().await?;
    }
    Ok(handle)
}

/// The VM with its guest's current hardware, in the epoch that begins on arrival.
fn incoming_vm(vm: &Object<Vm>) -> Object<Vm> {
    let mut incoming = vm.clone();
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.clone());
    if let Some(hardware) = hardware {
        (incoming.spec.disks, incoming.spec.cdroms) =
            (hardware.disks.clone(), hardware.cdroms.clone());
        incoming.spec.revert_to(&hardware);
    }
    incoming.spec.nics.iter_mut().flatten().for_each(machine::keep_early_ports);
    if let Some(placement) = &mut incoming.status.placement {
        placement.epoch += 1;
        let migration = vm.status.migration.as_ref();
        placement.cells = migration.map(|it| it.cells.clone()).unwrap_or_default();
        placement.huge_pages = migration.is_some_and(|it| it.huge_pages);
    }
    incoming
}

/// Reports the source as ready, with the measurements for the forecast. A failed measurement is
/// omitted and the migration proceeds; a missing disk fails it.
pub(super) async fn measure(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let migration = migration(vm)?;
    let (task, side_state) = (migration.task, SideState::Ready);
    let (pace, error) = match storage_migration::files(node, state, key, migration).await {
        Ok(files) => (pace(context, &files).await, None),
        Err(error) => (Err(error.clone()), Some(error)),
    };
    let pace = pace.inspect_err(|error| {
        tracing::warn!(vm = %key, %error, "cannot forecast the migration");
    });
    let side_report =
        MigrationSide { task, state: side_state, error, passage: None, pace: pace.ok() };
    report_side(context, Side::Source, &side_report).await
}

async fn pace(context: EffectContext<'_>, files: &[DiskFile]) -> Result<MigrationRates> {
    let EffectContext { node, key, vm, .. } = context;
    let migration = migration(vm)?;
    // A file that is sent ahead for its snapshots is sent at most twice.
    let sent = files.iter().chain(files.iter().filter(|file| file.snapshots));
    let disks = Bytes(sent.map(|file| file.used.0).sum());
    let throughput = migration_transport::measure_throughput(node, key, migration).await?;
    if migration.still {
        return Ok(MigrationRates { memory: Bytes(0), changes: Bytes(0), line: throughput, disks });
    }
    let handle = live_handle(context)?;
    let negligible = Bytes(
        migration.bandwidth.map_or(throughput, |limit| limit.min(throughput)).0
            / NEGLIGIBLE_DIRTY_DIVISOR,
    );
    let dirty_rate = migration_capability(node)?.measure_dirty_rate(handle, negligible).await?;
    // Memory that the guest has never touched is not sent.
    let touched = match node.config.hypervisor.metrics() {
        Some(metrics) => metrics.totals(handle).await?.and_then(|totals| totals.memory),
        None => None,
    };
    let memory = touched.map_or(migration.memory, |touched| touched.min(migration.memory));
    Ok(MigrationRates { memory, changes: dirty_rate, line: throughput, disks })
}

/// Starts sending the guest in the background.
pub(super) async fn send(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let migration = migration(vm)?;
    let files = storage_migration::files(node, state, key, migration).await?;
    migration_capability(node)?;
    let mut disks = Vec::with_capacity(files.len());
    for file in &files {
        disks.push((file.uid, file.pool.volumes().source(file.uid, file.format).await?));
    }
    let longest = migration.max_downtime_ms.saturating_sub(SWITCHOVER_MS).max(1);
    let pause = migration.pause_ms.map_or(longest, |pause| pause.clamp(1, longest));
    let params = MigrationParams {
        id: migration.task,
        downtime: Duration::from_millis(pause),
        max_downtime: Duration::from_millis(longest),
        auto_converge: !migration.calm && !migration.method.post_copy,
        method: migration.method,
        bandwidth: migration.bandwidth,
    };
    let guest = (live_handle(context)?.clone(), params);
    let seeded = vm.status.departure.as_ref().and_then(|side_report| side_report.passage);
    migration_transport::send_memory(
        node,
        key,
        migration,
        guest,
        disks,
        seeded.unwrap_or_default(),
    );
    Ok(())
}

/// Starts sending whole disk files: all of them for a VM without a guest, otherwise only those with
/// snapshots.
pub(super) async fn send_files(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let migration = migration(vm)?;
    let mut files = storage_migration::files(node, state, key, migration).await?;
    files.retain(|file| migration.still || file.snapshots);
    migration_transport::send_files(node, key, vm.meta.uid, migration, files);
    Ok(())
}

pub(super) async fn start_post_copy(context: EffectContext<'_>) -> Result<()> {
    context.node.transfers.note_halt(context.vm.meta.uid);
    migration_capability(context.node)?.start_post_copy(live_handle(context)?).await
}

pub(super) fn resume_post_copy(context: EffectContext<'_>) -> Result<()> {
    migration_transport::resume_post_copy(
        context.node,
        context.key,
        migration(context.vm)?,
        live_handle(context)?.clone(),
    );
    Ok(())
}

/// Commits the switchover, which places the VM on this node, and resumes its guest. Both sides stay
/// paused until then.
pub(super) async fn switch_over(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let migration = migration(vm)?;
    let prepared = state.get(&key::section(key.as_str(), SWITCH));
    let prepared = prepared.ok_or_else(|| Error::conflict("the switchover was not prepared"))?;
    let switch: Txn = serde_json::from_str(prepared.value.get())
        .map_err(|error| Error::internal(format!("cannot read the switchover: {error}")))?;
    // A daemon may have died after starting the process and before registering it.
    if context.lease.needed && !context.lease.guarded {
        context.guarded_guest(live_handle(context)?).register().await?;
    }
    prepare_disks(context).await?;
    node.commit(switch).await.map_err(|error| not_stored(&error))?;
    if vm.spec.run == Run::Running {
        resume(context).await?;
    }
    let statistics =
        node.transfers.halt_notice(vm.meta.uid).map(migration_transport::HaltNotice::until_now);
    let (task, side_state) = (migration.task, SideState::Done);
    let side_report =
        MigrationSide { task, state: side_state, error: None, passage: statistics, pace: None };
    report_side(context, Side::Target, &side_report).await?;
    // Claim the disks after the downtime: since the switchover, no other node may start the VM.
    let arrived = incoming_vm(vm);
    let claimed = claim::record(node, state, key, &arrived, &arrived.spec.disks).await;
    if let Err(error) = claimed {
        tracing::warn!(vm = %key, %error, "disk claims keep the old epoch until next start");
    }
    Ok(())
}

/// Lets the target's pools catch up with what the source has done to the disks.
async fn prepare_disks(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let volumes = machine::volumes(state, key, &incoming_vm(vm).spec.disks)?;
    let prepare = |volume| async move {
        let pool = storage_migration::pool_here(node, vm, volume);
        node.pool(state, pool.as_str()).await?.volumes().prepare_switchover(volume.meta.uid).await
    };
    let prepared = timeout(PREPARE_TIMEOUT, try_join_all(volumes.iter().map(prepare))).await;
    let silent =
        |_| Error::unavailable(format!("a pool on node \"{}\" is not responding", node.name()));
    prepared.map_err(silent)?.map(drop)
}

/// Like [`report_side`]. A target's `Done` lets the planner commit the switchover without
/// [`switch_over`], so the disks must be prepared first.
pub(super) async fn report(
    context: EffectContext<'_>,
    side: Side,
    side_report: &MigrationSide,
) -> Result<()> {
    let allows_switchover = (side, side_report.state) == (Side::Target, SideState::Done)
        && !migration(context.vm)?.still
        && !context.vm.status.is_switched_over();
    if allows_switchover && let Err(error) = prepare_disks(context).await {
        let failed =
            MigrationSide { state: SideState::Ready, error: Some(error), ..side_report.clone() };
        return report_side(context, side, &failed).await;
    }
    report_side(context, side, side_report).await
}

/// Rolls back on the source: the VM stays here in its state from before the migration.
pub(super) async fn roll_back(context: EffectContext<'_>) -> Result<()> {
    context.node.transfers.stop(context.vm.meta.uid).await;
    if context.handle.is_none() {
        return Ok(());
    }
    let paused = context.runtime.state == VmState::Paused;
    migration_capability(context.node)?.roll_back(live_handle(context)?, paused).await
}

/// Reports this side's migration state. A target that reports `Back` has removed everything of the
/// VM, except disks that it could not delete; those do not delay the guest's resumption.
async fn report_side(
    context: EffectContext<'_>,
    side: Side,
    side_report: &MigrationSide,
) -> Result<()> {
    let EffectContext { node, state, key, vm, .. } = context;
    let mut side_report = side_report.clone();
    if (side, side_report.state) == (Side::Target, SideState::Back) {
        side_report.error =
            storage_migration::discard_incoming(node, state, migration(vm)?).await.err();
    }
    let section = match side {
        Side::Source => DEPARTURE,
        Side::Target => ARRIVAL,
    };
    let mut txn = report::section(state, key, section, &side_report)?;
    let migration_key = Key::from(key::section(key.as_str(), "migration"));
    txn.preconditions.push(Precondition::Present(migration_key));
    node.commit(txn).await.map_err(|error| match error {
        CommitError::Precondition { .. } => Error::conflict("the report is out of date"),
        _ => not_stored(&error),
    })
}

/// Removes the local remains of a VM that has moved to another node.
pub(super) async fn clean_up_source(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, key, vm, .. } = context;
    node.config.hypervisor.forget(vm.meta.uid).await?;
    let own = vm.status.left.iter().find(|left| left.node == node.config.node);
    storage_migration::remove(node, own.map_or(&[], |left| &left.files)).await?;
    node.metrics.forget(vm.meta.uid);
    node.transfers.forget(vm.meta.uid);
    node.config.cidata.remove(vm.meta.uid).await?;
    let left = key::section(key.as_str(), &format!("{LEFT}/{}", node.name()));
    node.commit(Txn::new().delete(left)).await.map_err(|error| not_stored(&error))
}

fn migration(vm: &Object<Vm>) -> Result<&Migration> {
    let not_migrating = || Error::conflict(format!("VM \"{}\" is no longer migrating", vm.name()));
    vm.status.migration.as_ref().ok_or_else(not_migrating)
}

fn migration_capability(node: &Node) -> Result<&dyn MigrationCapability> {
    let driver = node.config.hypervisor.capabilities().driver;
    let unsupported = || Error::unsupported(format!("driver {driver} does not support migration"));
    node.config.hypervisor.migration().ok_or_else(unsupported)
}

fn not_stored(error: &CommitError) -> Error {
    Error::unavailable(error.to_string())
}
