//! Registers the leader's series of backups, policies and DR plans on every replica.

use std::sync::Arc;

use novacron_cluster::service::NodeService;
use novacron_leader::series::BackupSeries;

use crate::server::{Node, Role};

/// Registers the source. It needs no task of its own.
pub fn register(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    node.metrics.register(Arc::new(BackupSeries::new(store.clone(), member.leases.clock())));
    None
}
