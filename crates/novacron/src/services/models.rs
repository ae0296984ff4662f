//! Runs anomaly detection, training, capacity planning and automatic rebalancing on the leader,
//! apart from its control loop.

mod capacity;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use novacron_analytics::anomalies::Watcher;
use novacron_analytics::{training, usage};
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_control::compute::balance::automatic;
use novacron_control::{commit_error, learned_model};
use novacron_model::monitoring::learned_model::MIGRATION;
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Model, Result, Time};
use novacron_raft::RaftStore;
use novacron_store::{CommitError, Store, Txn, object};
use tokio::time::{Instant, MissedTickBehavior, sleep};
use uuid::Uuid;

use crate::server::{Node, Role};
use capacity::CapacityMetrics;

/// How often the trainer polls for tasks, and the rebalancer reads its settings.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CAPACITY_INTERVAL: Duration = Duration::from_mins(15);

#[derive(Clone)]
struct Models {
    store: Arc<RaftStore>,
    metrics: Arc<dyn MetricsQuery>,
    scrape_interval: Duration,
    capacity: Arc<CapacityMetrics>,
}

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { store, .. } = &node.role else { return None };
    let capacity = Arc::new(CapacityMetrics::new(store.clone(), node.metrics.leader_flag()));
    node.metrics.register(capacity.clone());
    let (metrics, scrape_interval) = (node.metrics.query(), node.config.metrics.scrape_interval());
    let models = Models { store: store.clone(), metrics, scrape_interval, capacity };
    Some(from_fn("models", OnFailure::Restart, models, |models, stop| async move {
        stop.run_until_cancelled(Box::pin(models.run_while_leading())).await;
        Ok(())
    }))
}

fn now() -> Time {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Logs the first of consecutive failures.
#[derive(Default)]
struct Failures {
    is_failing: bool,
}

impl Failures {
    fn record(&mut self, work: &str, result: &Result<()>) {
        if let (Err(error), false) = (result, self.is_failing) {
            tracing::warn!(%error, "{work} failed and will be retried");
        }
        self.is_failing = result.is_err();
    }
}

impl Models {
    async fn run_while_leading(&self) {
        let (mut leader, own) = (self.store.leader(), Some(self.store.number()));
        while leader.wait_for(|leader| *leader == own).await.is_ok() {
            let lead = async {
                self.store.catch_up().await;
                while !learned_model::is_available(&self.store.snapshot()) {
                    sleep(POLL_INTERVAL).await;
                }
                tokio::join!(self.detect(), self.train(), self.plan_capacity(), self.rebalance());
            };
            tokio::select! {
                () = lead => {}
                _ = async { leader.wait_for(|leader| *leader != own).await.is_ok() } => {}
            }
        }
    }

    /// Commits a transaction. One that a concurrent change has made stale is planned again later.
    async fn commit(&self, txn: Result<Txn>) -> Result<()> {
        let txn = txn?;
        if txn.is_empty() {
            return Ok(());
        }
        match self.store.commit(txn).await {
            Ok(_) | Err(CommitError::Precondition { .. }) => Ok(()),
            Err(error) => Err(commit_error(&error)),
        }
    }

    async fn detect(&self) {
        let mut watcher = Watcher::new(self.metrics.clone(), self.scrape_interval);
        let (mut ticks, mut failures) =
            (tokio::time::interval(watcher.step()), Failures::default());
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let txn = watcher.advance(&self.store.snapshot(), now()).await;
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

    async fn train_once(&self) -> Result<()> {
        self.commit(learned_model::install(&self.store.snapshot(), now())).await?;
        for model in object::list::<Model>(&self.store.snapshot(), None) {
            let (state, name) = (self.store.snapshot(), model.name());
            let Some(task) = learned_model::open_task(&state, &model) else {
                self.commit(learned_model::schedule(&state, &model, now(), Uuid::now_v7())).await?;
                continue;
            };
            let result = if name == MIGRATION {
                Ok(training::train_migration(&learned_model::migration_samples(&state), now()))
            } else {
                training::train(&*self.metrics, &state, name, now()).await
            };
            let txn = learned_model::record(&self.store.snapshot(), name, task, result, now());
            self.commit(txn).await?;
        }
        Ok(())
    }

    async fn plan_capacity(&self) {
        let mut failures = Failures::default();
        loop {
            // The limits are series that the leader publishes, so a new one first needs a scrape.
            sleep(2 * self.scrape_interval).await;
            let result = self.capacity.refresh(&*self.metrics, now()).await;
            failures.record("capacity planning", &result);
            sleep(CAPACITY_INTERVAL).await;
        }
    }

    async fn rebalance(&self) {
        let (mut failures, mut last) = (Failures::default(), Instant::now());
        loop {
            sleep(POLL_INTERVAL).await;
            let Ok(status) = automatic::status(&self.store.snapshot(), now()) else { continue };
            // Ten minutes let the measured load settle after a move.
            let pause = Duration::from_secs((status.settings.period.0 / 4).min(600));
            if status.moves_left > 0 && last.elapsed() >= pause {
                let txn = self.plan_moves().await;
                failures.record("automatic rebalancing", &self.commit(txn).await);
                last = Instant::now();
            }
        }
    }

    async fn plan_moves(&self) -> Result<Txn> {
        let state = self.store.snapshot();
        if !automatic::may_run(&state, now())? {
            return Ok(Txn::new());
        }
        let load = Some(automatic::status(&state, now())?.settings.load);
        let usage = usage::of_vms(&*self.metrics, &state, load, now()).await?;
        automatic::run(&self.store.snapshot(), usage.as_ref(), now(), Uuid::now_v7())
    }
}
