//! Shuts the daemon down when this node is removed from its cluster.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_cluster::wait_for_removal;

use crate::server::{Node, Role};

const NAME: &str = "removal-monitor";

pub fn replica_monitor(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let state =
        (store.clone(), member.name.to_string(), node.status.clone(), node.shutdown.clone());
    Some(from_fn(NAME, OnFailure::Restart, state, |state, stop| async move {
        let (store, name, status, shutdown) = state;
        if stop.run_until_cancelled(wait_for_removal(&store, &name)).await == Some(true) {
            status.report_removed();
            shutdown.cancel();
        }
        Ok(())
    }))
}

/// Must start before the first sync, which a removed worker never completes.
pub fn worker_monitor(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Worker { worker, .. } = &node.role else { return None };
    let state = (worker.link.removed.clone(), node.status.clone(), node.shutdown.clone());
    Some(from_fn(NAME, OnFailure::Restart, state, |(removed, status, shutdown), stop| async move {
        stop.run_until_cancelled(removed.cancelled()).await;
        if removed.is_cancelled() && !shutdown.is_cancelled() {
            status.report_removed();
            shutdown.cancel();
        }
        Ok(())
    }))
}
