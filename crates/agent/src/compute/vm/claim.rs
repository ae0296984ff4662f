//! Disk claims, the second defence against running a VM twice: a node records the VM's epoch before
//! it opens the disks. A node that was delayed between its report and the start of QEMU learns here
//! that the VM has moved. Claims do not stop a QEMU that already has the disks open; leases and
//! fencing do.

use std::time::Duration;

use novacron_model::compute::vm::Disk;
use novacron_model::{Error, Object, Result, Vm, Volume};
use novacron_store::{Key, Snapshot};
use tokio::time::timeout;

use super::{machine, storage_migration};
use crate::node::Node;
use crate::storage::pool::Claim;

/// How long the claims of a running guest may delay its actor.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Records the VM's epoch next to these disks; fails if a later epoch is recorded.
pub(crate) async fn record(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    disks: &[Disk],
) -> Result<()> {
    for volume in machine::volumes(state, key, disks)? {
        let pool =
            node.pool(state, storage_migration::pool_here(node, vm, &volume).as_str()).await?;
        let result = pool.volumes().claim(volume.meta.uid, &claim_of(vm)).await;
        result.map_err(|error| with_volume_name(&volume, error))?;
    }
    Ok(())
}

/// Claims the disks of a guest that has migrated here. The switchover has usually done so, but not
/// if the planner committed it, or it was interrupted after its commit. A failure is only logged.
pub(super) async fn record_after_migration(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let disks = hardware.map_or(&vm.spec.disks, |hardware| &hardware.disks);

    let recorded = timeout(TIMEOUT, record(node, state, key, vm, disks)).await;
    let timed_out = |_| Error::unavailable("a pool is not responding");
    if let Err(error) = recorded.map_err(timed_out).flatten() {
        tracing::warn!(%error, "disk claims may keep the old epoch until the next start");
    }
}

/// Cuts off the VM's earlier guests from its disks, where the storage can do that.
pub(crate) async fn evict_earlier_guests(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<()> {
    for volume in machine::volumes(state, key, &vm.spec.disks)? {
        let pool = node.pool(state, volume.spec.pool.as_str()).await?;
        let evicted = pool.volumes().evict_clients(volume.meta.uid).await;
        evicted.map_err(|error| with_volume_name(&volume, error))?;
    }
    Ok(())
}

/// Checks the claims without writing them. This is for an incoming process, whose guest still runs
/// on the source and may stay there.
pub(super) async fn check(node: &Node, state: &Snapshot, key: &Key, vm: &Object<Vm>) -> Result<()> {
    for volume in machine::volumes(state, key, &vm.spec.disks)? {
        let pool =
            node.pool(state, storage_migration::pool_here(node, vm, &volume).as_str()).await?;
        let checked = pool.volumes().check_claim(volume.meta.uid, &claim_of(vm)).await;
        checked.map_err(|error| with_volume_name(&volume, error))?;
    }
    Ok(())
}

fn claim_of(vm: &Object<Vm>) -> Claim {
    let epoch = vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
    Claim { vm: vm.meta.uid, epoch }
}

fn with_volume_name(volume: &Object<Volume>, error: Error) -> Error {
    let message = format!("volume \"{}\": {}", volume.name(), error.message);
    Error { message, ..error }
}
