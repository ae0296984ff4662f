//! The leader's series for capacity planning: the cluster's allocations, and the time that is left.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_agent::Clock;
use novacron_analytics::capacity::{DEFAULT_WINDOW, plan};
use novacron_control::compute::capacity;
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Node, Result, Time};
use novacron_raft::RaftStore;
use novacron_store::{Store, object};
use parking_lot::Mutex;

use crate::leadership::{LeaderFlag, leader_flag};

pub struct CapacityMetrics {
    store: Arc<RaftStore>,
    clock: Arc<dyn Clock>,
    is_leader: LeaderFlag,
    /// Each resource that is forecast to run out, and when.
    deadlines: Mutex<Vec<(String, Time)>>,
}

impl CapacityMetrics {
    pub fn new(store: Arc<RaftStore>, clock: Arc<dyn Clock>) -> Self {
        let is_leader = leader_flag(&store);
        Self { store, clock, is_leader, deadlines: Mutex::default() }
    }

    pub async fn refresh(&self, metrics: &dyn MetricsQuery, now: Time) -> Result<()> {
        let items = plan(metrics, &self.store.snapshot(), DEFAULT_WINDOW, now).await?.items;
        let deadlines = items.into_iter().filter_map(|item| Some((item.name, item.runs_out?)));
        *self.deadlines.lock() = deadlines.collect();
        Ok(())
    }
}

#[async_trait]
impl MetricSource for CapacityMetrics {
    /// Records the cluster's allocated and allocatable CPUs and memory, and the time until each
    /// resource is forecast to run out. Only the leader does, so that each series exists once.
    async fn collect(&self, out: &mut Scrape) {
        if !(self.is_leader)() {
            return;
        }

        let state = self.store.snapshot();
        let mut allocated_cpus = 0.0;
        let mut total_cpus = 0.0;
        let mut allocated_memory = 0.0;
        let mut total_memory = 0.0;
        for node in object::list::<Node>(&state, None) {
            // A node has no capacity until it has reported. CPUs are counted in thousandths.
            let Some(size) = capacity::allocatable_on(&node) else { continue };
            let allocated = capacity::allocated(&state, node.name());
            allocated_cpus += float(allocated.cpu.0) / 1000.0;
            total_cpus += float(size.cpu.0) / 1000.0;
            allocated_memory += float(allocated.memory.0);
            total_memory += float(size.memory.0);
        }

        out.record("novacron_cluster_allocated_cpus", &[], allocated_cpus);
        out.record("novacron_cluster_allocatable_cpus", &[], total_cpus);
        out.record("novacron_cluster_allocated_memory_bytes", &[], allocated_memory);
        out.record("novacron_cluster_allocatable_memory_bytes", &[], total_memory);

        for (name, deadline) in &*self.deadlines.lock() {
            out.record(
                "novacron_capacity_remaining_seconds",
                &[("resource", name.as_str())],
                float(deadline.since(self.clock.now())) / 1000.0,
            );
        }
    }
}
