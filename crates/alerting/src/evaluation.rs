//! Evaluates all rules periodically.
//!
//! Rules are divided into lanes, which run independently: one for each project, one for the
//! cluster's queries and one for each other built-in rule. A slow query delays only its lane.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_base::task::spawn_blocking;
use novacron_control::monitoring::Finding;
use novacron_control::monitoring::built_in::{self, Check};
use novacron_control::monitoring::evaluate::{self, ALERTS_MAX, RuleOutcome};
use novacron_model::monitoring::alert::AlertScope;
use novacron_model::monitoring::query::{PROJECT_LABEL, Query, Series};
use novacron_model::{AlertRule, Error, Object, ProjectName, Result};
use novacron_store::{Snapshot, Txn, object};
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::{Instant, MissedTickBehavior};
use uuid::Uuid;

use crate::{Alerting, now};

const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent queries of all projects' rules.
const PROJECT_QUERIES_MAX: usize = 2;
/// For this many intervals, a new leader ends no alerts of queries and of most sources: after a
/// restart, they have no data yet.
const WARM_UP_INTERVALS: u32 = 4;
/// How long results from which a node is missing keep alerts from ending.
const PARTIAL_GRACE: Duration = Duration::from_mins(5);

/// The state of one lane between its passes.
#[derive(Default)]
struct Lane {
    /// Since when its results have been partial.
    partial_since: Option<Instant>,
}

/// The result of [`built_in::check_vms`], which the passes of one interval share.
type VmFindings = OnceCell<BTreeMap<&'static str, Vec<Finding>>>;

struct Evaluator<'a> {
    alerting: &'a Alerting,
    started: Instant,
    project_queries: Semaphore,
}

/// Starts a pass at each interval for every lane whose previous pass has finished.
pub(crate) async fn run(alerting: &Alerting) {
    let project_queries = Semaphore::new(PROJECT_QUERIES_MAX);
    let evaluator = Evaluator { alerting, started: Instant::now(), project_queries };
    let mut ticks = tokio::time::interval(alerting.interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut idle = BTreeMap::<String, Lane>::new();
    let mut busy = BTreeSet::<String>::new();
    let mut passes = FuturesUnordered::new();

    loop {
        tokio::select! {
            Some((name, lane)) = passes.next() => {
                busy.remove(&name);
                idle.insert(name, lane);
                continue;
            }
            _ = ticks.tick() => {}
        }

        if let Err(error) = alerting.commit(install).await {
            tracing::debug!(%error, "cannot store the built-in alert rules");
        }

        let vm_findings = Arc::new(VmFindings::new());
        for (name, rules) in lanes(&alerting.store.snapshot()) {
            if busy.insert(name.clone()) {
                let lane = idle.remove(&name).unwrap_or_default();
                passes.push(evaluator.pass(name, lane, rules, vm_findings.clone()));
            }
        }
        // The lanes that were not started have no rules any more.
        idle.clear();
    }
}

fn install(state: &Snapshot, time: novacron_model::Time) -> Result<Txn> {
    built_in::install(state, time, &mut Uuid::now_v7)
}

fn lanes(state: &Snapshot) -> BTreeMap<String, Vec<Object<AlertRule>>> {
    let mut lanes = BTreeMap::<String, Vec<Object<AlertRule>>>::new();
    for rule in object::list::<AlertRule>(state, None) {
        let name = match rule.spec.scope {
            _ if rule.spec.disabled => continue,
            AlertScope::Project => format!("project {}", project_of(&rule)),
            AlertScope::Cluster if rule.spec.expr.is_empty() => format!("rule {}", rule.name()),
            AlertScope::Cluster => "cluster".to_owned(),
        };
        lanes.entry(name).or_default().push(rule);
    }
    lanes
}

fn project_of(rule: &Object<AlertRule>) -> &str {
    rule.meta.project.as_ref().map_or("", ProjectName::as_str)
}

impl Evaluator<'_> {
    /// Evaluates the rules of a lane and stores their alerts. Returns the lane's name and next
    /// state.
    async fn pass(
        &self,
        name: String,
        lane: Lane,
        rules: Vec<Object<AlertRule>>,
        vm_findings: Arc<VmFindings>,
    ) -> (String, Lane) {
        let mut next = Lane::default();
        for rule in &rules {
            let outcome = match self.evaluate(rule, &vm_findings).await {
                Ok((findings, mut partial)) => {
                    if partial {
                        let since = lane.partial_since.unwrap_or_else(Instant::now);
                        next.partial_since = Some(since);
                        partial = since.elapsed() < PARTIAL_GRACE;
                    }
                    RuleOutcome {
                        findings,
                        partial: partial || self.is_warming_up(rule),
                        error: None,
                    }
                }
                Err(error) => {
                    // A partial outcome ends no alert: a failure does not show that they are over.
                    RuleOutcome { findings: Vec::new(), partial: true, error: Some(error.message) }
                }
            };

            let committed = self.alerting.commit(|state, time| {
                evaluate::apply(state, rule, &outcome, time, &mut Uuid::now_v7)
            });
            if let Err(error) = committed.await {
                tracing::warn!(rule = rule.name(), %error, "cannot store the alerts of a rule");
            }
        }
        (name, next)
    }

    fn is_warming_up(&self, rule: &Object<AlertRule>) -> bool {
        let needs_warm_up = built_in::find(rule).is_none_or(|known| match known.check {
            Check::State(_) | Check::Vm(_) => false,
            Check::Source => {
                self.alerting.sources.get(known.name).is_some_and(|source| source.needs_warm_up())
            }
            Check::Query { .. } => true,
        });
        needs_warm_up && self.started.elapsed() < self.alerting.interval * WARM_UP_INTERVALS
    }

    /// The rule's findings, and whether a node's data is missing from them.
    async fn evaluate(
        &self,
        rule: &Object<AlertRule>,
        vm_findings: &VmFindings,
    ) -> Result<(Vec<Finding>, bool)> {
        let known = built_in::find(rule);
        match known.map(|known| known.check) {
            Some(Check::State(check)) => Ok((check(&self.alerting.store.snapshot(), now()), false)),
            Some(Check::Vm(_)) => {
                let by_rule = vm_findings.get_or_try_init(|| self.check_vms()).await?;
                let findings = known.and_then(|known| by_rule.get(known.name));
                Ok((findings.cloned().unwrap_or_default(), false))
            }
            Some(Check::Source) => {
                let Some(source) = known.and_then(|known| self.alerting.sources.get(known.name))
                else {
                    return Ok((Vec::new(), false));
                };

                let findings = tokio::time::timeout(QUERY_TIMEOUT, source.findings()).await;
                let findings = findings.map_err(|_| Error::unavailable("the check timed out"))?;
                Ok((findings?, false))
            }
            Some(Check::Query { .. }) => self.query(rule, true).await,
            None => self.query(rule, false).await,
        }
    }

    /// Many VMs take long enough to delay Raft and the leases, so they are read on another thread.
    async fn check_vms(&self) -> Result<BTreeMap<&'static str, Vec<Finding>>> {
        let state = self.alerting.store.snapshot();
        let findings = spawn_blocking(move || built_in::check_vms(&state)).await;
        findings.map_err(|error| Error::internal(error.to_string()))
    }

    /// Runs the rule's query. With `shared`, the project of each series also gets its alert.
    async fn query(&self, rule: &Object<AlertRule>, shared: bool) -> Result<(Vec<Finding>, bool)> {
        let is_project_rule = rule.spec.scope == AlertScope::Project;
        let _permit =
            if is_project_rule { self.project_queries.acquire().await.ok() } else { None };

        let mut query = Query::instant(rule.spec.expr.as_str(), now());
        query.timeout = Some(QUERY_TIMEOUT);
        if is_project_rule {
            query = query.in_project(project_of(rule));
        }
        let result = self.alerting.metrics.query(query).await?;

        let finding = |series: &Series| {
            let mut finding =
                Finding::of_series(&rule.spec, series.labels.clone(), series.last_value()?);
            finding.project = series.label(PROJECT_LABEL).filter(|_| shared).map(str::to_owned);
            Some(finding)
        };
        // Far more than a rule may raise, so that the order of the series rarely matters.
        let findings = result.series.iter().take(100 * ALERTS_MAX).filter_map(finding).collect();
        Ok((findings, result.is_partial()))
    }
}
