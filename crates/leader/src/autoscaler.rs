//! The autoscaler: queries the metrics of each scaling group at its interval, and commits the
//! decision that [`Evaluator`] makes. It runs outside the control loop.

mod prediction;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use novacron_agent::Clock;
use novacron_control::autoscaling::evaluation::{Evaluation, Evaluator};
use novacron_control::autoscaling::signals::{self, Readings};
use novacron_control::commit_error;
use novacron_model::monitoring::collect::{MetricSource, Scrape};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::{Object, ProjectName, Result, ScalingGroup, Time};
use novacron_store::{CommitError, Store, object};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};
use uuid::Uuid;

use self::prediction::Forecasts;

/// How often groups are checked for a due evaluation.
const TICK: Duration = Duration::from_millis(250);
/// A slower query counts as a missing metric.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_GROUPS: usize = 16;

pub struct Autoscaler {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    metrics: Arc<dyn MetricsQuery>,
    /// The series of the latest evaluation of each group.
    published: Mutex<BTreeMap<Uuid, Scrape>>,
}

/// A group's in-memory state while this node is the leader.
#[derive(Default)]
struct GroupState {
    evaluator: Evaluator,
    forecasts: Forecasts,
    /// The time and the spec's generation of the last evaluation.
    evaluated: Option<(Time, u64)>,
}

impl Autoscaler {
    pub fn new(
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        metrics: Arc<dyn MetricsQuery>,
    ) -> Arc<Self> {
        Arc::new(Self { store, clock, metrics, published: Mutex::default() })
    }

    /// Evaluates groups whenever `is_leader` is true, until `stop` is cancelled.
    pub async fn run(&self, is_leader: &(dyn Fn() -> bool + Send + Sync), stop: CancellationToken) {
        let ticks = async {
            let mut tracked = BTreeMap::new();
            loop {
                // A follower has no groups, which drops the state of its last term.
                let groups = if is_leader() {
                    object::list::<ScalingGroup>(&self.store.snapshot(), None)
                } else {
                    Vec::new()
                };
                tracked = self.tick(groups, tracked).await;
                tokio::time::sleep(TICK).await;
            }
        };
        stop.run_until_cancelled(ticks).await;
    }

    /// Evaluates the groups that are due. The state of any other group is dropped.
    async fn tick(
        &self,
        groups: Vec<Object<ScalingGroup>>,
        mut before: BTreeMap<Uuid, GroupState>,
    ) -> BTreeMap<Uuid, GroupState> {
        let mut work = Vec::new();
        for group in groups.into_iter().filter(|group| group.meta.deleting.is_none()) {
            let tracked = before.remove(&group.meta.uid).unwrap_or_default();
            work.push(self.evaluate_if_due(group, tracked));
        }
        let after: BTreeMap<Uuid, GroupState> =
            futures::stream::iter(work).buffer_unordered(CONCURRENT_GROUPS).collect().await;

        let mut published = self.published.lock();
        published.retain(|uid, _| after.contains_key(uid));
        after
    }

    async fn evaluate_if_due(
        &self,
        group: Object<ScalingGroup>,
        mut tracked: GroupState,
    ) -> (Uuid, GroupState) {
        let now = self.clock.now();
        let meta = &group.meta;
        let is_current = |(time, generation): (Time, u64)| {
            generation == meta.generation
                && (time..time.plus(group.spec.policy.interval)).contains(&now)
        };

        if !tracked.evaluated.is_some_and(is_current) {
            tracked.evaluated = Some((now, meta.generation));
            if let Err(error) = self.evaluate(&group, &mut tracked, now).await {
                warn!(%error, group = group.name(), "cannot evaluate a scaling group");
            }
        }
        (meta.uid, tracked)
    }

    /// Decides a group's size from its current and predicted load, and commits any change. Updates
    /// `tracked`, the group's in-memory state between evaluations, and the group's metrics.
    async fn evaluate(
        &self,
        group: &Object<ScalingGroup>,
        tracked: &mut GroupState,
        now: Time,
    ) -> Result<()> {
        let readings = self.read_signals(group, now).await;
        let mut series = Scrape::default();
        let predictions =
            tracked.forecasts.update(&*self.metrics, group, &readings, now, &mut series).await;

        // The queries take time, so the group is read again for its latest status. Any change of
        // the spec also changes `meta`. The readings may then belong to an old policy, so the
        // decision is left to the next evaluation.
        let state = self.store.snapshot();
        let project = object::expect::<novacron_model::Project>(&state, None, project_of(group))?;
        let latest = object::get::<ScalingGroup>(&state, Some(project.meta.uid), group.name())?;
        let Some(latest) = latest.filter(|latest| latest.meta == group.meta) else { return Ok(()) };

        let mut evaluation =
            tracked.evaluator.evaluate(&state, &latest, &readings, &predictions, now)?;
        let txn = evaluation.txn.take();
        add_sizes(&mut series, &latest, &evaluation);
        // The next scrape of this node's metrics exports the loads, forecasts and sizes.
        self.published.lock().insert(group.meta.uid, series);

        let Some(txn) = txn else { return Ok(()) };
        match self.store.commit(txn).await {
            // The next evaluation starts from whatever changed.
            Ok(_) | Err(CommitError::Precondition { .. }) => Ok(()),
            Err(error) => Err(commit_error(&error)),
        }
    }

    async fn read_signals(&self, group: &Object<ScalingGroup>, now: Time) -> Readings {
        let mut readings = Readings::new();
        for signal in signals::all(&group.spec.policy) {
            let mut query = signals::query(group, &signal, now);
            query.timeout = Some(QUERY_TIMEOUT);
            match self.metrics.query(query).await {
                Ok(result) => {
                    let reading = signals::read(group, &signal, &result, now);
                    readings.extend(reading.map(|reading| (signal, reading)));
                }
                Err(error) => debug!(%error, group = group.name(), "a scaling metric is missing"),
            }
        }
        readings
    }
}

fn project_of(group: &Object<ScalingGroup>) -> &str {
    group.meta.project.as_ref().map_or("", ProjectName::as_str)
}

fn add_sizes(series: &mut Scrape, group: &Object<ScalingGroup>, evaluation: &Evaluation) {
    let status = &group.status;
    let sizes = [
        ("desired", Some(status.desired)),
        ("serving", Some(status.serving)),
        ("warm", Some(status.warm)),
        ("reactive", Some(evaluation.reactive)),
        ("predicted", evaluation.predicted),
    ];

    for (size, members) in sizes {
        let Some(members) = members else { continue };
        let labels =
            [("project", project_of(group)), ("scaling_group", group.name()), ("size", size)];
        series.record("novacron_scaling_group_members", &labels, f64::from(members));
    }
}

#[async_trait]
impl MetricSource for Autoscaler {
    async fn collect(&self, out: &mut Scrape) {
        for series in self.published.lock().values() {
            out.merge(series.clone());
        }
    }
}
