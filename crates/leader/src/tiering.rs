//! Evaluates each tiering policy once per step on the leader, and queues its moves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_agent::Clock;
use novacron_analytics::tiering::{Context, HistoryCache, evaluate};
use novacron_control::storage::tiering;
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::storage::tiering::{DAY, TieringMoveState};
use novacron_model::{Object, Result, Seconds, TieringPolicy, Time};
use novacron_raft::RaftStore;
use novacron_store::{Store, object};
use tokio::time::sleep;
use uuid::Uuid;

use crate::leadership::{LeaderFlag, commit_unless_stale, leader_flag, while_leading};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long the nodes may take to store the last samples of a step.
const SETTLE_MAX_MS: u64 = 10_000;

/// The number of steps whose samples have been stored. An earlier evaluation would cache a step
/// without its last sample, and a short step would then have no I/O count at all.
fn settled_steps(now: Time, step: Seconds) -> u64 {
    let length = step.0.max(1) * 1000;
    now.0.unsigned_abs().saturating_sub(SETTLE_MAX_MS.min(length / 3)) / length
}

/// The inputs of a policy's evaluation. A change of any makes it due again.
#[derive(PartialEq, Eq)]
struct EvaluationInputs {
    step: u64,
    generation: u64,
    is_in_window: bool,
}

pub struct Tiering {
    store: Arc<RaftStore>,
    clock: Arc<dyn Clock>,
    metrics: Arc<dyn MetricsQuery>,
    is_leader: LeaderFlag,
}

#[async_trait]
impl MetricSource for Tiering {
    async fn collect(&self, out: &mut Scrape) {
        if !(self.is_leader)() {
            return;
        }

        let time = self.clock.now();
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
    pub fn new(
        store: Arc<RaftStore>,
        clock: Arc<dyn Clock>,
        metrics: Arc<dyn MetricsQuery>,
    ) -> Arc<Self> {
        let is_leader = leader_flag(&store);
        Arc::new(Self { store, clock, metrics, is_leader })
    }

    /// Evaluates the policies whenever this replica is the leader.
    pub async fn run(&self) {
        while_leading(&self.store, || self.lead()).await;
    }

    /// Runs the tiering policies, which move volumes between faster and slower pools, until it is
    /// dropped at the end of this leader's term. A policy is evaluated once per step (its sampling
    /// period), and again when its spec changes or its time window opens or closes.
    async fn lead(&self) {
        // A new leader may not have applied all of its predecessor's commits yet.
        self.store.catch_up().await;
        let cache = HistoryCache::default();
        let mut evaluated: BTreeMap<Uuid, EvaluationInputs> = BTreeMap::new();

        loop {
            sleep(POLL_INTERVAL).await;
            let policies = object::list::<TieringPolicy>(&self.store.snapshot(), None);
            evaluated.retain(|uid, _| policies.iter().any(|policy| policy.meta.uid == *uid));

            for Object { meta, spec, .. } in policies {
                let inputs = EvaluationInputs {
                    // A step counts only once the nodes have had time to store its last samples.
                    step: settled_steps(self.clock.now(), spec.step),
                    generation: meta.generation,
                    is_in_window: spec.is_in_window(self.clock.now()),
                };
                if evaluated.get(&meta.uid) == Some(&inputs) {
                    continue;
                }

                // After a failure the inputs are not recorded, so the policy stays due.
                if let Err(error) = self.run_policy(&cache, &meta.name).await {
                    tracing::warn!(%error, policy = meta.name, "tiering failed; retrying");
                    sleep(RETRY_DELAY).await;
                } else {
                    evaluated.insert(meta.uid, inputs);
                }
            }
        }
    }

    async fn run_policy(&self, cache: &HistoryCache, name: &str) -> Result<()> {
        let state = &self.store.snapshot();
        let now = self.clock.now();
        let Some(policy) = object::get::<TieringPolicy>(state, None, name)? else { return Ok(()) };

        let context = Context { metrics: &*self.metrics, cache, state, check: tiering::check, now };
        let result = evaluate(context, policy.clone()).await?;

        let observed = tiering::observe(state, &policy, &result.measured, &result.detached, now)?;
        let queued = tiering::queue(state, &policy, &result.plan.moves, now)?;
        commit_unless_stale(&*self.store, observed).await?;
        commit_unless_stale(&*self.store, queued).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_evaluated_after_its_samples_have_been_stored() {
        let steps =
            |step, times: [i64; 2]| times.map(|now| settled_steps(Time(now), Seconds(step)));
        assert_eq!(steps(6, [7_999, 8_000]), [0, 1]);
        assert_eq!(steps(3600, [3_609_999, 3_610_000]), [0, 1]);
    }
}
