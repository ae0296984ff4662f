//! After the daemon's start, marks the snapshots as failed that their disks no longer contain.
//!
//! Releases up to 0.3.0 dropped snapshots when they copied a live disk between directory pools. A
//! restored state may also list snapshots that were deleted since.

use std::sync::Arc;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_model::storage::pool::PoolKind;
use novacron_model::storage::snapshot::{SnapshotData, SnapshotState};
use novacron_model::storage::volume::VolumeState;
use novacron_model::{Error, Level, Object, Pool, Result, Snapshot as VmSnapshot, Vm, Volume, key};
use novacron_store::{Key, Snapshot, object};
use tokio::time::sleep;

use super::{machine, snapshot};
use crate::node::{Node, project_of};
use crate::report;

/// Checks each snapshot once, and repeats that for those whose disks are busy or unreachable.
pub(crate) async fn run(node: Arc<Node>) {
    // Simulated pools store nothing.
    if node.config.host.simulated {
        return;
    }

    let mut pending = snapshot_keys(&node.store.snapshot());
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(10));
    let check_all = async {
        while !pending.is_empty() {
            sleep(backoff.next_delay()).await;
            for key in std::mem::take(&mut pending) {
                if let Err(error) = check(&node, &key).await {
                    tracing::debug!(%key, %error, "cannot check a snapshot yet");
                    pending.push(key);
                }
            }
        }
    };
    node.shutdown.run_until_cancelled(Box::pin(check_all)).await;
}

fn snapshot_keys(state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<VmSnapshot>(None);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    specs.map(|record| record.key.clone()).collect()
}

async fn check(node: &Node, key: &Key) -> Result<()> {
    let state = node.store.snapshot();
    let snapshot = object::by_key::<VmSnapshot>(&state, key.as_str())?;
    let Some(snapshot) = snapshot.filter(|found| found.status.state == SnapshotState::Ready) else {
        return Ok(());
    };
    let vm = object::get::<Vm>(&state, Some(project_of(key)?), snapshot.spec.vm.as_str())?;
    let Some(vm) = vm.filter(|vm| vm.spec.driver.is_qemu()) else { return Ok(()) };

    for volume in machine::volumes(&state, key, &snapshot::covered_disks(&vm, &snapshot))? {
        if is_lost(node, &state, &volume, &snapshot).await? {
            return mark_lost(node, &state, key, &snapshot, &volume).await;
        }
    }
    Ok(())
}

/// Whether the store lists a snapshot that the volume's qcow2 file lacks, for example after the
/// cluster's state was restored from a backup. Only volumes in this node's directory pools are
/// checked. Fails if the file cannot be inspected now, so that the check is repeated.
async fn is_lost(
    node: &Node,
    state: &Snapshot,
    volume: &Object<Volume>,
    snapshot: &Object<VmSnapshot>,
) -> Result<bool> {
    let status = &volume.status;
    let pool = volume.spec.pool.as_str();
    let is_here = status.location.iter().any(|location| location.node == node.config.node);
    if !is_here || object::expect::<Pool>(state, None, pool)?.spec.kind != PoolKind::Dir {
        return Ok(false);
    }

    // After a recovery of the cluster's state, the volume's data must first be found again.
    let is_location_unknown = status.search_requested_at.is_some();
    let is_busy =
        status.state != VolumeState::Ready || status.moving.is_some() || is_location_unknown;
    if is_busy {
        return Err(Error::unavailable("its volume is busy"));
    }

    // The lock keeps other snapshots from changing the file's snapshot table meanwhile.
    let _lock = node.volume_locks.try_lock_briefly(vec![volume.meta.uid]).await?;
    let pool = node.pool(state, pool).await?;
    // qcow2 does not encrypt its snapshot table.
    let encryption_key = None;
    let info = pool.volumes().inspect(volume.meta.uid, volume.spec.format, encryption_key).await?;
    Ok(!info.snapshots.contains(&snapshot.meta.uid))
}

async fn mark_lost(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    snapshot: &Object<VmSnapshot>,
    volume: &Object<Volume>,
) -> Result<()> {
    let text =
        format!("snapshot \"{}\" is no longer in volume \"{}\"", snapshot.name(), volume.name());
    let error = Error::conflict(text.clone()).hint("delete the snapshot, and use a backup");
    let data =
        SnapshotData { error: Some(error), ..snapshot.status.data.clone().unwrap_or_default() };
    let mut txn = report::section(state, key, "data", &data)?;
    report::add_event(&mut txn, node, snapshot, Level::Error, "snapshot.lost", text)?;

    // The snapshot may have been deleted meanwhile, or the volume may have left.
    let volume_key = key::object::<Volume>(Some(project_of(key)?), volume.name());
    for record in [key.as_str(), &volume_key, &key::section(&volume_key, "location")] {
        txn.preconditions.push(report::unchanged(state, record));
    }
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}
