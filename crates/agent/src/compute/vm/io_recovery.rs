//! Resumes a guest that an I/O error has paused, if its pool has repaired the cause: a volume in a
//! SAN pool has grown, or a path to it has returned.

use std::time::Duration;

use novacron_model::{Bytes, Object, Result, Vm};
use novacron_store::{Key, Snapshot};

use super::machine;
use super::view::{IoRetry, View};
use crate::node::Node;
use crate::storage::pool::IoRecovery;

/// How often the volumes of a paused guest are checked.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Unless a volume has grown since the last attempt, the error may have another cause.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The reason of a paused VM that the agent will resume by itself.
pub fn pause_reason() -> String {
    let cause = "a volume needs space or a working path; the guest resumes when it has them";
    novacron_model::status_reason::io_pause(cause)
}

/// The state of all the VM's volumes together.
pub(super) async fn observe(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<IoRecovery> {
    let mut total: Option<Bytes> = None;
    for volume in machine::volumes(state, key, &vm.spec.disks)? {
        let Some(pool) = node.pool_if_open(state, volume.spec.pool.as_str()).await else {
            continue;
        };
        match pool.volumes().io_recovery(volume.meta.uid).await {
            IoRecovery::Manual => {}
            IoRecovery::Waiting => return Ok(IoRecovery::Waiting),
            IoRecovery::Ready { capacity } => total.get_or_insert_default().0 += capacity.0,
        }
    }
    Ok(total.map_or(IoRecovery::Manual, |capacity| IoRecovery::Ready { capacity }))
}

/// The record of an attempt that is made now; `None` if the volumes are not ready.
pub fn attempt(view: &View<'_>) -> Option<IoRetry> {
    let IoRecovery::Ready { capacity } = view.io_recovery else { return None };
    Some(IoRetry { capacity, at: view.uptime })
}

pub fn is_due(view: &View<'_>) -> bool {
    let Some(now) = attempt(view) else { return false };
    view.local_state.io_retry.is_none_or(|last| {
        last.capacity != now.capacity || now.at.saturating_sub(last.at) >= RETRY_INTERVAL
    })
}
