//! The metrics of this node: the sources that are scraped, the store, and the query interface.
//!
//! ```text
//!  sources ─▶ scrape ─▶ local store ─▶ remote_write ─▶ an external server
//!                            ▲                               ▲
//!  API, alerts ─▶ query ─────┴─ peers: the other stores      └─ external, if it is configured
//! ```

mod external;
mod local;
mod peers;
mod query;
mod remote_write;
mod scrape;

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use novacron_model::monitoring::collect::MetricSource;
use novacron_model::monitoring::query::MetricsQuery;

use crate::config::Config;
use crate::server::Role;
use local::LocalStore;
use query::ClusterQuery;
pub use remote_write::service as remote_write_service;
pub use scrape::service as scrape_service;

/// The handles that node services use to publish and query metrics.
pub struct NodeMetrics {
    sources: Mutex<Vec<Arc<dyn MetricSource>>>,
    local: Arc<LocalStore>,
    query: Arc<dyn MetricsQuery>,
}

impl NodeMetrics {
    pub fn open(config: &Config, data: &Path, role: &Role) -> Result<Arc<Self>> {
        novacron_api::metrics::install();
        let local = LocalStore::new(data, &config.metrics);
        let query = Arc::new(ClusterQuery::new(local.clone(), &config.metrics, role)?);
        Ok(Arc::new(Self { sources: Mutex::default(), local, query }))
    }

    /// Adds a source to every later scrape.
    pub fn register(&self, source: Arc<dyn MetricSource>) {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner).push(source);
    }

    /// Queries the whole cluster on a replica, and only this node on a worker.
    pub fn query(&self) -> Arc<dyn MetricsQuery> {
        self.query.clone()
    }

    fn sources(&self) -> Vec<Arc<dyn MetricSource>> {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The name of this node in the labels of its series.
fn node_name(node: &crate::server::Node) -> String {
    match (node.agents.first(), &node.role) {
        (Some(agent), _) => agent.node().to_owned(),
        (None, Role::Replica { member, .. }) => member.name.to_string(),
        (None, Role::Worker { .. }) => String::new(),
    }
}
