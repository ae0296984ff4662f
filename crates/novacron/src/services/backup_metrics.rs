//! Publishes the series of backups, policies and DR plans while this node is the leader.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_cluster::clock;
use novacron_cluster::service::NodeService;
use novacron_control::backup::series;
use novacron_model::monitoring::collect::{MetricSource, Scrape};
use novacron_store::Store;

use crate::server::Node;

struct BackupSeries {
    store: Arc<dyn Store>,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Registers the source. It needs no task of its own.
pub fn register(node: &Node) -> Option<Arc<dyn NodeService>> {
    let source = BackupSeries { store: node.role.store(), is_leader: node.metrics.leader_flag() };
    node.metrics.register(Arc::new(source));
    None
}

#[async_trait]
impl MetricSource for BackupSeries {
    async fn collect(&self, out: &mut Scrape) {
        if (self.is_leader)() {
            series::collect(&self.store.snapshot(), clock::now(), out);
        }
    }
}
