//! Shuts the daemon down when this node is removed from its cluster.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_cluster::stop_when_removed;
use tracing::error;

use crate::server::{Node, Role};

const NAME: &str = "removal-monitor";

pub fn replica_monitor(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let state = (store.clone(), member.name.to_string(), node.shutdown.clone());
    Some(from_fn(NAME, OnFailure::Restart, state, |(store, name, shutdown), stop| async move {
        stop.run_until_cancelled(stop_when_removed(store, name, shutdown)).await;
        Ok(())
    }))
}

/// Must start before the first sync, which a removed worker never completes.
pub fn worker_monitor(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Worker { worker, .. } = &node.role else { return None };
    let state = (worker.uplink.removed.clone(), node.shutdown.clone());
    Some(from_fn(NAME, OnFailure::Restart, state, |(removed, shutdown), stop| async move {
        stop.run_until_cancelled(removed.cancelled()).await;
        if removed.is_cancelled() && !shutdown.is_cancelled() {
            error!(
                "stopping: this node was removed from its cluster; reuse needs a new --data-dir"
            );
            shutdown.cancel();
        }
        Ok(())
    }))
}
