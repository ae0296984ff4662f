//! The metrics of this node: the sources that are scraped, and the query interface.

use std::sync::{Arc, Mutex, PoisonError};

use novacron_model::monitoring::collect::MetricSource;
use novacron_model::monitoring::query::{MetricsQuery, NoMetrics};

use crate::server::Role;

/// Whether this node is the leader now.
pub type LeaderFlag = Arc<dyn Fn() -> bool + Send + Sync>;

/// What node services need to publish and query metrics.
pub struct NodeMetrics {
    sources: Mutex<Vec<Arc<dyn MetricSource>>>,
    query: Arc<dyn MetricsQuery>,
    is_leader: LeaderFlag,
}

#[allow(dead_code)]
impl NodeMetrics {
    pub fn open(role: &Role) -> Arc<Self> {
        let is_leader: LeaderFlag = match role {
            Role::Replica { store, .. } => {
                let (leader, number) = (store.leader(), store.number());
                Arc::new(move || *leader.borrow() == Some(number))
            }
            Role::Worker { .. } => Arc::new(|| false),
        };
        Arc::new(Self { sources: Mutex::default(), query: Arc::new(NoMetrics), is_leader })
    }

    /// Adds a source to every later scrape.
    pub fn register(&self, source: Arc<dyn MetricSource>) {
        self.sources.lock().unwrap_or_else(PoisonError::into_inner).push(source);
    }

    /// Queries the whole cluster on a replica, and only this node on a worker.
    pub fn query(&self) -> Arc<dyn MetricsQuery> {
        self.query.clone()
    }

    /// For sources whose series only the leader publishes.
    pub fn leader_flag(&self) -> LeaderFlag {
        self.is_leader.clone()
    }
}
