//! Exports this node's spans, if a collector is configured.

use std::sync::Arc;

use novacron_cluster::service::NodeService;
use novacron_node_services::trace_export::{self, Settings};

use crate::server::Node;

pub fn export_service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let endpoint = node.config.tracing.endpoint.clone()?;
    let headers = node.config.tracing.headers.clone();
    Some(trace_export::service(Settings { endpoint, headers }))
}
