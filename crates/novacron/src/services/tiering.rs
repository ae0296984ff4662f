//! Runs tiering on every replica; it acts while that replica is the leader.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::Tiering;

use crate::server::{Node, Role};

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let tiering = Tiering::new(store.clone(), member.leases.clock(), node.metrics.query());
    node.metrics.register(tiering.clone());
    Some(from_fn("tiering", OnFailure::Restart, tiering, |tiering, stop| async move {
        stop.run_until_cancelled(Box::pin(tiering.run())).await;
        Ok(())
    }))
}
