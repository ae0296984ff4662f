//! Evaluates each tiering policy once per step on the leader, and queues its moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use novacron_analytics::tiering::{Context, HistoryCache, evaluate};
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_control::commit_error;
use novacron_control::storage::tiering;
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::storage::tiering::{DAY, TieringMoveState};
use novacron_model::{Object, Result, TieringPolicy, Time};
use novacron_raft::RaftStore;
use novacron_store::{CommitError, Store, object};
use tokio::time::sleep;
use uuid::Uuid;

use crate::metrics::LeaderFlag;
use crate::server::{Node, Role};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Tiering {
    store: Arc<RaftStore>,
    metrics: Arc<dyn MetricsQuery>,
    is_leader: LeaderFlag,
}

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { store, .. } = &node.role else { return None };
    let (metrics, is_leader) = (node.metrics.query(), node.metrics.leader_flag());
    let tiering = Tiering { store: store.clone(), metrics, is_leader };
    node.metrics.register(Arc::new(tiering.clone()));
    Some(from_fn("tiering", OnFailure::Restart, tiering, |tiering, stop| async move {
        stop.run_until_cancelled(Box::pin(tiering.run_while_leading())).await;
        Ok(())
    }))
}

fn now() -> Time {
    Time(i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(i64::MAX))
}

#[async_trait]
impl MetricSource for Tiering {
    async fn collect(&self, out: &mut Scrape) {
        if !(self.is_leader)() {
            return;
        }
        let time = now();
        for policy in object::list::<TieringPolicy>(&self.store.snapshot(), None) {
            let labels = [("policy", policy.name())];
            let spent = float(policy.status.spent(time).0);
            out.record("novacron_tiering_moved_bytes", &labels, spent);
            let failed = policy.status.moves.iter().filter(|entry| {
                entry.state == TieringMoveState::Failed
                    && entry.finished.is_some_and(|end| time < end.plus(DAY))
            });
            out.record("novacron_tiering_failed_moves", &labels, float(failed.count() as u64));
        }
    }
}

impl Tiering {
    async fn run_while_leading(&self) {
        let (mut leader, own) = (self.store.leader(), Some(self.store.number()));
        while leader.wait_for(|leader| *leader == own).await.is_ok() {
            tokio::select! {
                () = self.lead() => {}
                _ = async { leader.wait_for(|leader| *leader != own).await.is_ok() } => {}
            }
        }
    }

    async fn lead(&self) {
        self.store.catch_up().await;
        let cache = HistoryCache::default();
        // The inputs of each policy's last evaluation. A change of any makes it due.
        let mut done: BTreeMap<Uuid, (u64, u64, bool)> = BTreeMap::new();
        loop {
            sleep(POLL_INTERVAL).await;
            let policies = object::list::<TieringPolicy>(&self.store.snapshot(), None);
            done.retain(|uid, _| policies.iter().any(|policy| policy.meta.uid == *uid));
            for Object { meta, spec, .. } in policies {
                let step = now().0.unsigned_abs() / 1000 / spec.step.0.max(1);
                let circumstances = (step, meta.generation, spec.is_in_window(now()));
                if done.get(&meta.uid) == Some(&circumstances) {
                    continue;
                }
                if let Err(error) = self.run_policy(&cache, &meta.name).await {
                    tracing::warn!(%error, policy = meta.name, "tiering failed; retrying");
                    sleep(RETRY_DELAY).await;
                } else {
                    done.insert(meta.uid, circumstances);
                }
            }
        }
    }

    async fn run_policy(&self, cache: &HistoryCache, name: &str) -> Result<()> {
        let (state, now) = (&self.store.snapshot(), now());
        let Some(policy) = object::get::<TieringPolicy>(state, None, name)? else { return Ok(()) };
        let context = Context { metrics: &*self.metrics, cache, state, check: tiering::check, now };
        let result = evaluate(context, policy.clone()).await?;
        let observed = tiering::observe(state, &policy, &result.measured, &result.detached, now)?;
        let queued = tiering::queue(state, &policy, &result.plan.moves, now)?;
        for txn in [observed, queued] {
            if txn.is_empty() {
                continue;
            }
            match self.store.commit(txn).await {
                // The next step plans again.
                Ok(_) | Err(CommitError::Precondition { .. }) => {}
                Err(error) => return Err(commit_error(&error)),
            }
        }
        Ok(())
    }
}
