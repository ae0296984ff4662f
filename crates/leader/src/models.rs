//! Runs anomaly detection, training, capacity planning and automatic rebalancing on the leader,
//! apart from its control loop.

mod capacity;

use std::sync::Arc;
use std::time::Duration;

use novacron_agent::Clock;
use novacron_analytics::anomalies::Watcher;
use novacron_analytics::{training, usage};
use novacron_control::compute::balance::automatic;
use novacron_control::learned_model;
use novacron_model::monitoring::collect::MetricSource;
use novacron_model::monitoring::learned_model::MIGRATION;
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Model, Result, Time};
use novacron_raft::RaftStore;
use novacron_store::{Store, Txn, object};
use tokio::time::{Instant, MissedTickBehavior, sleep};
use uuid::Uuid;

use crate::leadership::{commit_unless_stale, while_leading};
use capacity::CapacityMetrics;

/// How often the trainer polls for tasks, and the rebalancer reads its settings.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CAPACITY_INTERVAL: Duration = Duration::from_mins(15);

pub struct Models {
    store: Arc<RaftStore>,
    clock: Arc<dyn Clock>,
    metrics: Arc<dyn MetricsQuery>,
    scrape_interval: Duration,
    capacity: Arc<CapacityMetrics>,
}

/// Logs the first of consecutive failures.
#[derive(Default)]
struct Failures {
    is_failing: bool,
}

impl Failures {
    fn record(&mut self, work: &str, result: &Result<()>) {
        if !self.is_failing
            && let Err(error) = result
        {
            tracing::warn!(%error, "{work} failed and will be retried");
        }
        self.is_failing = result.is_err();
    }
}

impl Models {
    pub fn new(
        store: Arc<RaftStore>,
        clock: Arc<dyn Clock>,
        metrics: Arc<dyn MetricsQuery>,
        scrape_interval: Duration,
    ) -> Arc<Self> {
        let capacity = Arc::new(CapacityMetrics::new(store.clone(), clock.clone()));
        Arc::new(Self { store, clock, metrics, scrape_interval, capacity })
    }

    /// The series of capacity planning.
    pub fn series(&self) -> Arc<dyn MetricSource> {
        self.capacity.clone()
    }

    /// Runs the models whenever this replica is the leader.
    pub async fn run(&self) {
        while_leading(&self.store, || self.lead()).await;
    }

    async fn lead(&self) {
        self.store.catch_up().await;
        while !learned_model::is_available(&self.store.snapshot()) {
            sleep(POLL_INTERVAL).await;
        }

        tokio::join!(self.detect_anomalies(), self.train(), self.plan_capacity(), self.rebalance());
    }

    fn now(&self) -> Time {
        self.clock.now()
    }

    async fn commit(&self, txn: Result<Txn>) -> Result<()> {
        commit_unless_stale(&*self.store, txn?).await
    }

    async fn detect_anomalies(&self) {
        let mut watcher = Watcher::new(self.metrics.clone(), self.scrape_interval);
        let mut ticks = tokio::time::interval(watcher.step());
        let mut failures = Failures::default();
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            ticks.tick().await;
            let txn = watcher.advance(&self.store.snapshot(), self.now()).await;
            failures.record("anomaly detection", &self.commit(txn).await);
        }
    }

    async fn train(&self) {
        let mut failures = Failures::default();
        loop {
            failures.record("training", &self.train_once().await);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Trains each model that has an open task, and schedules the others.
    async fn train_once(&self) -> Result<()> {
        self.commit(learned_model::install(&self.store.snapshot(), self.now())).await?;

        for model in object::list::<Model>(&self.store.snapshot(), None) {
            let state = self.store.snapshot();
            let name = model.name();
            let Some(task) = learned_model::open_task(&state, &model) else {
                self.commit(learned_model::schedule(&state, &model, self.now(), Uuid::now_v7()))
                    .await?;
                continue;
            };

            let result = if name == MIGRATION {
                Ok(training::train_migration(&learned_model::migration_samples(&state), self.now()))
            } else {
                training::train(&*self.metrics, &state, name, self.now()).await
            };
            let txn = learned_model::record(&self.store.snapshot(), name, task, result, self.now());
            self.commit(txn).await?;
        }
        Ok(())
    }

    async fn plan_capacity(&self) {
        let mut failures = Failures::default();
        loop {
            // The limits are series that the leader publishes, so a new one first needs a scrape.
            sleep(2 * self.scrape_interval).await;
            let result = self.capacity.refresh(&*self.metrics, self.now()).await;
            failures.record("capacity planning", &result);
            sleep(CAPACITY_INTERVAL).await;
        }
    }

    async fn rebalance(&self) {
        let mut failures = Failures::default();
        let mut planned_at = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            let Ok(status) = automatic::status(&self.store.snapshot(), self.now()) else {
                continue;
            };

            // Ten minutes let the measured load settle after a move.
            let pause = Duration::from_secs((status.settings.period.0 / 4).min(600));
            if status.moves_left > 0 && planned_at.elapsed() >= pause {
                let txn = self.plan_moves().await;
                failures.record("automatic rebalancing", &self.commit(txn).await);
                planned_at = Instant::now();
            }
        }
    }

    async fn plan_moves(&self) -> Result<Txn> {
        let state = self.store.snapshot();
        if !automatic::may_run(&state, self.now())? {
            return Ok(Txn::new());
        }

        let load = Some(automatic::status(&state, self.now())?.settings.load);
        let usage = usage::of_vms(&*self.metrics, &state, load, self.now()).await?;
        automatic::run(&self.store.snapshot(), usage.as_ref(), self.now(), Uuid::now_v7())
    }
}
