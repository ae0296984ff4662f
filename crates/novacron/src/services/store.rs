//! Services that keep a node from serving stale state.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};

use crate::server::{Node, Role};

/// Shuts the daemon down when its replica fails. [`Role::close`] reports the cause.
pub fn failure_monitor(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { store, .. } = &node.role else { return None };
    let name = "store-monitor";
    let state = (store.clone(), node.shutdown.clone());
    Some(from_fn(name, OnFailure::StopDaemon, state, |(store, shutdown), stop| async move {
        if stop.run_until_cancelled(store.failed()).await.is_some() {
            shutdown.cancel();
        }
        Ok(())
    }))
}

/// Applies the patches that a replica streams to a worker.
pub fn view_sync(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Worker { store, .. } = &node.role else { return None };
    Some(from_fn("view-sync", OnFailure::StopDaemon, store.clone(), |store, stop| async move {
        stop.run_until_cancelled(store.run()).await;
        Ok(())
    }))
}
