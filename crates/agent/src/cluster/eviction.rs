//! Kills a guest whose VM was given to another node because this one has lost its pool, and confirms
//! that. The next guest starts only then.
//!
//! This runs apart from the VM's actor, which may be waiting for the pool. It does not wait for the
//! process to exit either: a killed process runs no code of its guest, but may linger until the pool
//! returns.

use std::sync::Arc;
use std::time::Duration;

use novacron_model::compute::vm::failover::EVICTIONS;
use novacron_model::{Error, Object, Result, Vm, key};
use novacron_store::{Key, Txn, object};
use tokio::time::sleep;

use crate::log_span::spawn_for_object;
use crate::node::Node;
use crate::report;

const RETRY_DELAY: Duration = Duration::from_secs(1);
const REASON: &str = "its node has lost its pool";

/// Carries out this node's eviction of the VM, if it has one. Doing so twice is harmless.
pub(crate) fn start_if_needed(node: &Arc<Node>, vm_key: &Key, vm: &Object<Vm>) {
    if vm.status.evictions.iter().any(|eviction| eviction.node == node.config.node) {
        spawn_for_object(node, vm_key, run(node.clone(), vm_key.clone()));
    }
}

async fn run(node: Arc<Node>, vm_key: Key) {
    let attempts = async {
        while let Err(error) = evict(&node, &vm_key).await {
            tracing::warn!(%error, "cannot confirm that the evicted guest has stopped; retrying");
            sleep(RETRY_DELAY).await;
        }
    };
    node.shutdown.run_until_cancelled(attempts).await;
}

async fn evict(node: &Node, vm_key: &Key) -> Result<()> {
    let state = node.store.snapshot();
    let section = key::section(vm_key.as_str(), &format!("{EVICTIONS}/{}", node.name()));
    let vm = object::by_key::<Vm>(&state, vm_key.as_str())?;
    let Some(vm) = vm.filter(|_| state.get(&section).is_some()) else { return Ok(()) };

    // A guest of this epoch or a later one is not the evicted one.
    let epoch = vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
    if let Some(guest) = node.driver(&vm).find(vm.meta.uid).await?
        && guest.epoch < epoch
    {
        tracing::warn!(uid = %guest.uid, reason = REASON, "killing an evicted guest");
        node.leases.kill(&guest, REASON).await?;
    }

    let txn = Txn::new().require(report::unchanged(&state, &section)).delete(section);
    let committed = node.commit(txn.allow_when_store_full()).await;
    committed.map_err(|error| Error::unavailable(error.to_string()))
}
