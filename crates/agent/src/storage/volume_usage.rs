//! Periodically samples the pool usage of running guests' volumes. Other volumes do not grow.

use std::time::Duration;

use novacron_model::storage::volume::VolumeData;
use novacron_model::{Bytes, Error, Object, Pool, Result, Vm, Volume, key};
use novacron_store::{Key, Precondition, Snapshot, object};
use tokio::time::timeout;
use uuid::Uuid;

use crate::node::{Node, project_of};
use crate::report;

/// For the volumes of one VM.
const TIMEOUT: Duration = Duration::from_secs(15);
const MIN_CHANGE: Bytes = Bytes::mib(16);
/// Divisor of the volume's size: changes below 1 % are not reported.
const CHANGE_DIVISOR: u64 = 100;

/// Samples usage and reports significant changes.
pub(crate) async fn sample(node: &Node) -> Result<()> {
    for key in node.actors.guests() {
        let state = node.store.snapshot();
        let Some(vm) = object::by_key::<Vm>(&state, key.as_str())? else { continue };
        if vm.status.runtime.as_ref().is_some_and(|runtime| runtime.started.is_some()) {
            // A pool may have hung since its last query, and only the next one reports that.
            let sample = sample_vm(node, &state, project_of(&key)?, &vm);
            timeout(TIMEOUT, sample)
                .await
                .map_err(|_| Error::unavailable("a pool is not responding"))?;
        }
    }
    Ok(())
}

/// Samples the volumes of one running VM. One that fails must not hide the growth of the others.
async fn sample_vm(node: &Node, state: &Snapshot, project: Uuid, vm: &Object<Vm>) {
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let key = Key::from(key::object::<Volume>(Some(project), name.as_str()));
        if let Err(error) = sample_volume(node, state, &key).await {
            tracing::debug!(volume = %key, %error, "cannot sample the usage of a volume");
        }
    }
}

async fn sample_volume(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let Some(volume) = object::by_key::<Volume>(state, key.as_str())? else { return Ok(()) };
    let Some(data) = volume.status.data.as_ref().filter(|data| data.ready.is_some()) else {
        return Ok(());
    };

    // The target of a migration also has a guest, but not the volume yet.
    if volume.status.location.as_ref().is_none_or(|location| location.node != node.config.node) {
        return Ok(());
    }

    let pool = object::expect::<Pool>(state, None, volume.spec.pool.as_str())?;
    if pool.status.on(node.name()).is_none_or(|usage| usage.error.is_some()) {
        // A query on a hung pool would block the whole round.
        return Ok(());
    }

    let pool = node.pool(state, pool.name()).await?;
    let used = pool.volumes().volume_used(volume.meta.uid).await?;
    if should_report(volume.spec.size, data.used, used) {
        report(node, state, key, &VolumeData { used, ..data.clone() }).await?;
    }
    Ok(())
}

/// Reports the sample. The volume's actor writes the same section, so a precondition keeps the
/// sample from overwriting its report.
pub(super) async fn report(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    data: &VolumeData,
) -> Result<()> {
    let Some(own) = state.get(&key::section(key.as_str(), "data")) else { return Ok(()) };
    let unchanged = Precondition::At(own.key.clone(), own.revision);
    let txn = report::section(state, key, "data", data)?.require(unchanged);
    if let Err(error) = node.commit(txn).await {
        report::warn(key, &error);
    }
    Ok(())
}

fn should_report(size: Bytes, old: Bytes, new: Bytes) -> bool {
    old.0.abs_diff(new.0) >= MIN_CHANGE.0.max(size.0 / CHANGE_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_changes_of_large_volumes_are_not_reported() {
        assert!(should_report(Bytes::gib(1), Bytes(0), Bytes::mib(16)));
        assert!(!should_report(Bytes::gib(1), Bytes(0), Bytes::mib(15)));
        assert!(!should_report(Bytes::gib(100), Bytes::gib(5), Bytes::mib(6143)));
        assert!(should_report(Bytes::gib(100), Bytes::gib(6), Bytes::gib(5)));
    }
}
