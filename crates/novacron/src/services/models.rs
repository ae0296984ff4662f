//! Runs the learned models on every replica; they act while that replica is the leader.

use std::sync::Arc;

use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_leader::Models;

use crate::server::{Node, Role};

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let interval = node.config.metrics.scrape_interval();
    let models = Models::new(store.clone(), member.leases.clock(), node.metrics.query(), interval);
    node.metrics.register(models.series());
    Some(from_fn("models", OnFailure::Restart, models, |models, stop| async move {
        stop.run_until_cancelled(Box::pin(models.run())).await;
        Ok(())
    }))
}
