//! Collects the series of this node, and sends them to an external server.

use std::sync::Arc;

use novacron_cluster::service::NodeService;
use novacron_leader::series::ClusterSeries;

use crate::server::{Node, Role};

#[expect(clippy::unnecessary_wraps, reason = "the signature of every service constructor")]
pub fn scrape_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    for agent in &node.agents {
        node.metrics.register(Arc::new(agent.clone()));
    }
    if let Role::Replica { store, .. } = &node.role {
        node.metrics.register(Arc::new(ClusterSeries::new(store.clone(), node_name(node))));
    }
    Some(novacron_metrics::scrape_service(node.metrics.clone(), node_name(node)))
}

pub fn remote_write_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    novacron_metrics::remote_write_service(&node.metrics, node_name(node), node.role.store())
}

/// The name of this node in the labels of its series.
fn node_name(node: &Node) -> String {
    match (node.agents.first(), &node.role) {
        (Some(agent), _) => agent.node().to_owned(),
        (None, Role::Replica { member, .. }) => member.name.to_string(),
        (None, Role::Worker { .. }) => String::new(),
    }
}
