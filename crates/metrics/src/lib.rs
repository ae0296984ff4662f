//! The metrics of this node: the sources that are scraped, the store, and the query interface.
//!
//! ```text
//!  sources ─▶ scrape ─▶ local store ─▶ remote_write ─▶ an external server
//!                            ▲                               ▲
//!  API, alerts ─▶ query ─────┴─ peers: the other stores      └─ external, if it is configured
//! ```
//!
//! Metrics never enter the replicated store. Each node scrapes every `MetricSource` that it has
//! into its own time-series store. A `MetricsQuery` reads the stores of all nodes, and limits a
//! query to the caller's projects. See `docs/decisions/0025-own-metrics-store.md`.

mod external;
mod local;
mod peers;
mod query;
mod remote_write;
mod scrape;
mod settings;

use std::path::Path;
use std::sync::Arc;

use novacron_cluster::Member;
use novacron_model::Result;
use novacron_model::monitoring::collect::MetricSource;
use novacron_model::monitoring::query::MetricsQuery;
use novacron_store::Store;
use parking_lot::Mutex;

use local::LocalStore;
use query::ClusterQuery;
pub use remote_write::service as remote_write_service;
pub use scrape::service as scrape_service;
pub use settings::Settings;

/// The handles that node services use to publish and query metrics.
pub struct NodeMetrics {
    settings: Settings,
    sources: Mutex<Vec<Arc<dyn MetricSource>>>,
    local: Arc<LocalStore>,
    query: Arc<dyn MetricsQuery>,
}

impl NodeMetrics {
    /// `data` is the data directory. `member` is `None` on a worker.
    pub fn open(
        settings: Settings,
        data: &Path,
        store: Arc<dyn Store>,
        member: Option<&Member>,
    ) -> Result<Arc<Self>> {
        novacron_api::metrics::install();
        let local = LocalStore::new(data, &settings);
        let query = Arc::new(ClusterQuery::new(local.clone(), &settings, store, member)?);
        Ok(Arc::new(Self { settings, sources: Mutex::default(), local, query }))
    }

    /// Adds a source to every later scrape.
    pub fn register(&self, source: Arc<dyn MetricSource>) {
        self.sources.lock().push(source);
    }

    /// Queries the whole cluster on a replica, and only this node on a worker.
    pub fn query(&self) -> Arc<dyn MetricsQuery> {
        self.query.clone()
    }

    fn sources(&self) -> Vec<Arc<dyn MetricSource>> {
        self.sources.lock().clone()
    }
}
