//! Monitors the node's contact with its cluster. Without contact, it announces the node's address,
//! publishes the reason, and stops the daemon if the node was removed meanwhile.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_node_services::contact::{announce_to_workers, monitor_until_removed};

use crate::server::{Node, Role};

pub fn replica_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, .. } = &node.role else { return None };
    let state = (member.clone(), node.status.clone(), node.shutdown.clone());
    Some(from_fn("check-in", OnFailure::Restart, state, |state, stop| async move {
        let (member, status, shutdown) = state;
        let monitor = Box::pin(monitor_until_removed(&member, &status));
        if stop.run_until_cancelled(monitor).await.transpose()?.is_some() {
            status.report_removed();
            shutdown.cancel();
        }
        Ok(())
    }))
}

/// Lets workers find a replica whose address has changed.
pub fn announcement_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, .. } = &node.role else { return None };
    Some(from_fn("announce", OnFailure::Restart, member.clone(), |member, stop| async move {
        announce_to_workers(&member, &stop).await
    }))
}
