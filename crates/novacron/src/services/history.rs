//! Services that fill the history database from the store and from other members, and mirror it to
//! PostgreSQL while this node is the leader.

use std::sync::Arc;

use novacron_cluster::NodeRouter;
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::HistoryMirror;
use novacron_node_services::history::fill_gaps;
use tracing::warn;

use crate::server::{Node, Role};

/// Copies new stream entries from the store to the database.
pub fn sync_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let sync = node.history.clone()?;
    Some(from_fn("history-sync", OnFailure::Restart, sync, |sync, stop| async move {
        stop.run_until_cancelled(sync.run()).await;
        Ok(())
    }))
}

pub fn mirror_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let url = node.config.history.url.clone()?;
    if let Some(warning) = novacron_history::tls_warning(&url) {
        warn!("{warning}");
    }

    let mirror = HistoryMirror {
        store: store.clone(),
        clock: member.leases.clock(),
        sync: node.history.clone()?,
        url,
        node: member.name.to_string(),
    };
    Some(from_fn("history-mirror", OnFailure::Restart, mirror, |mirror, stop| async move {
        stop.run_until_cancelled(Box::pin(mirror.run())).await;
        Ok(())
    }))
}

pub fn backfill_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let state = (node.history.clone()?, store.clone(), member.clone());
    Some(from_fn("history-backfill", OnFailure::Restart, state, |state, stop| async move {
        let (sync, store, member) = state;
        let name = member.name.to_string();
        let router = NodeRouter { peers: member.peers.clone(), local_nodes: [name.clone()].into() };
        stop.run_until_cancelled(Box::pin(fill_gaps(sync, store, router, name))).await;
        Ok(())
    }))
}
