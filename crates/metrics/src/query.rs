//! Serves queries for the whole cluster: reads the series of every member, limits them to the
//! permitted projects, and evaluates the query here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_cluster::PeerDirectory;
use novacron_model::cluster::node::NodeState;
use novacron_model::monitoring::collect::Scrape;
use novacron_model::monitoring::query::{
    MetricsQuery, PROJECT_LABEL, Point, Projects, Query, QueryResult, ResultType, Series,
};
use novacron_model::{Code, Error, Member, Node, Object, Project, Result, Time};
use novacron_store::version::{self, STORED_METRICS};
use novacron_store::{Store, object};
use novacron_tsdb::promql::{self, Limits, Plan, ValueType};
use novacron_tsdb::{Condition, Labels, Matcher, Selected, Selection};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout_at;

use super::external::ExternalServer;
use super::local::{LocalStore, blocking, convert};
use super::peers;
use crate::Settings;

/// Queries that run at once for tenants, and as many again for the whole cluster.
const CONCURRENT_QUERIES: usize = 4;
const SELECTORS_MAX: usize = 32;
/// Maximum number of series in a list of labels.
const SERIES_MAX: usize = 1_000_000;

pub struct ClusterQuery {
    local: Arc<LocalStore>,
    store: Arc<dyn Store>,
    /// The other members and this member's number; `None` on a worker.
    peers: Option<(Arc<PeerDirectory>, u64)>,
    external: Option<ExternalServer>,
    timeout: Duration,
    max_samples: usize,
    tenant_slots: Arc<Semaphore>,
    cluster_slots: Arc<Semaphore>,
}

/// The projects that a query may read, by name; `None` for all series.
pub type Scope = Option<BTreeMap<String, Object<Project>>>;

impl ClusterQuery {
    pub fn new(
        local: Arc<LocalStore>,
        settings: &Settings,
        store: Arc<dyn Store>,
        member: Option<&novacron_cluster::Member>,
    ) -> Result<Self> {
        Ok(Self {
            local,
            store,
            peers: member.map(|member| (member.peers.clone(), member.number)),
            external: ExternalServer::new(settings)?,
            timeout: settings.query_timeout,
            max_samples: settings.query_max_samples,
            tenant_slots: Arc::new(Semaphore::new(CONCURRENT_QUERIES)),
            cluster_slots: Arc::new(Semaphore::new(CONCURRENT_QUERIES)),
        })
    }

    fn scope(&self, projects: &Projects) -> Scope {
        let Projects::Only(names) = projects else { return None };
        let state = self.store.snapshot();
        let found =
            names.iter().filter_map(|name| object::get::<Project>(&state, None, name).ok()?);
        Some(found.map(|project| (project.meta.name.clone(), project)).collect())
    }

    async fn slot(&self, scope: &Scope, deadline: Instant) -> Result<OwnedSemaphorePermit> {
        let slots = if scope.is_some() { &self.tenant_slots } else { &self.cluster_slots };
        let permit = timeout_at(deadline.into(), slots.clone().acquire_owned())
            .await
            .ok()
            .and_then(Result::ok);
        permit
            .ok_or_else(|| Error::unavailable("too many metrics queries are running").hint("retry"))
    }

    /// Reads selections from every store. The result notes the stores that are missing.
    async fn select(
        &self,
        selections: &[Selection],
        max_samples: usize,
        deadline: Instant,
    ) -> Result<(Vec<Selected>, QueryResult)> {
        let mut result = QueryResult::default();
        if selections.is_empty() {
            return Ok((Vec::new(), result));
        }

        let mut all = self.local.select(selections.to_vec(), max_samples, deadline).await?;
        let Some((directory, own_number)) = &self.peers else {
            let warning = "this worker reads only its own store; set NOVACRON_TOKEN to \
                query the whole cluster";
            result.warnings.push(warning.to_owned());
            return Ok((all, result));
        };

        let state = self.store.snapshot();
        // Leave time to evaluate what has arrived.
        let now = Instant::now();
        let deadline = now + deadline.saturating_duration_since(now) * 2 / 3;

        let mut responses = FuturesUnordered::new();
        for member in object::list::<Member>(&state, None) {
            let node = object::get::<Node>(&state, None, member.name()).ok().flatten();
            let is_down = node.is_some_and(|node| {
                matches!(node.status.state, NodeState::Lost | NodeState::Fenced)
            });
            if member.spec.number == *own_number {
                continue;
            }

            // During a rolling upgrade, the members that were upgraded already have the route.
            let member_version =
                version::active(state.state()).max(member.status.version.unwrap_or(0));
            responses.push(async move {
                let name = member.meta.name;
                let response = if is_down {
                    Err(Error::unavailable("it is down"))
                } else if member_version < STORED_METRICS {
                    Err(Error::unavailable("it runs a release without a metrics store"))
                } else {
                    peers::select(directory, &name, selections, max_samples, deadline).await
                };
                (name, response)
            });
        }

        while let Some((node, response)) = responses.next().await {
            match response {
                Ok(parts) => all.iter_mut().zip(parts).for_each(|(own, part)| own.merge(part)),
                // The query is at fault, not the node, so a partial result would mislead.
                Err(error) if error.code == Code::Invalid => return Err(error),
                Err(error) => {
                    result
                        .warnings
                        .push(format!("node \"{node}\" is missing from the result: {error}"));
                    result.missing_nodes.push(node);
                }
            }

            let count = all.iter().map(Selected::sample_count).sum();
            promql::check_sample_count(count, max_samples).map_err(convert)?;
        }

        result.warnings.sort();
        result.missing_nodes.sort();
        Ok((all, result))
    }
}

#[async_trait]
impl MetricsQuery for ClusterQuery {
    /// Evaluates a query on the permitted series of all members, or sends it to the external
    /// server.
    async fn query(&self, query: Query) -> Result<QueryResult> {
        let deadline = Instant::now() + query.timeout.unwrap_or(self.timeout).min(self.timeout);
        let scope = self.scope(&query.projects);
        let slot = self.slot(&scope, deadline).await?;

        let parsed = query.clone();
        // Work on another thread goes on if the client disconnects, so it holds the slot.
        let (plan, slot) = blocking(move || Ok((plan(&parsed)?, slot))).await?;
        if let Some(external) = &self.external {
            return external.query(&query, &scope, deadline).await;
        }

        // A plan reads nothing but its selections, so this confines a tenant to their projects.
        let mut selections = plan.selections().to_vec();
        if let Some(projects) = &scope {
            for selection in &mut selections {
                selection.matchers.push(project_matcher(projects.keys()));
            }
        }
        let (mut data, mut result) = self.select(&selections, self.max_samples, deadline).await?;

        if let Some(projects) = &scope {
            // An earlier project of the same name may have belonged to another tenant.
            let since =
                |labels: &Labels| Some(projects.get(labels.get(PROJECT_LABEL))?.meta.created.0);
            for selected in &mut data {
                selected.restrict(since);
            }
        }

        let limits =
            Limits { max_samples: self.max_samples, deadline: Some(deadline), ..Limits::default() };
        let (outcome, _slot) = blocking(move || Ok((plan.evaluate(&data, limits)?, slot))).await?;

        let point =
            |sample: &novacron_tsdb::Sample| Point { time: Time(sample.time), value: sample.value };
        let series = outcome.series.into_iter();
        let series = series
            .map(|series| labelled(&series.labels, series.samples.iter().map(point).collect()));
        result.warnings.extend(outcome.warnings);
        let result_type = result_type(outcome.value_type);
        Ok(QueryResult { result_type, series: series.collect(), text: outcome.text, ..result })
    }

    /// Lists the label sets of the permitted series that match any of the selectors.
    async fn series(
        &self,
        selectors: Vec<String>,
        start: Time,
        end: Time,
        projects: Projects,
    ) -> Result<QueryResult> {
        if selectors.len() > SELECTORS_MAX {
            return Err(Error::invalid("match[]", format!("more than {SELECTORS_MAX} selectors")));
        }

        let deadline = Instant::now() + self.timeout;
        let scope = self.scope(&projects);
        let _slot = self.slot(&scope, deadline).await?;

        let texts = selectors.clone();
        let parse = move || texts.iter().map(|text| promql::parse_selector(text)).collect();
        let parsed: Vec<Vec<Matcher>> = blocking(parse).await?;
        if let Some(external) = &self.external {
            return external.series(&selectors, (start, end), &scope, deadline).await;
        }

        let mut selections = Vec::new();
        for matchers in parsed {
            let all = Selection { matchers, labels_only: true, ..Selection::all(start.0, end.0) };
            let Some(projects) = &scope else {
                selections.push(all);
                continue;
            };
            // Each selection starts no earlier than its project, because an earlier project of the
            // same name may have belonged to another tenant.
            for (name, project) in projects {
                let mut own = Selection { start: start.max(project.meta.created).0, ..all.clone() };
                own.matchers.push(project_matcher([name]));
                selections.extend((own.start <= own.end).then_some(own));
            }
        }
        let (data, mut result) = self.select(&selections, SERIES_MAX, deadline).await?;

        let is_visible = |labels: &&Labels| {
            scope.as_ref().is_none_or(|projects| projects.contains_key(labels.get(PROJECT_LABEL)))
        };
        let labels: BTreeSet<&Labels> =
            data.iter().flat_map(Selected::labels).filter(is_visible).collect();
        result.series = labels.into_iter().map(|labels| labelled(labels, Vec::new())).collect();

        let damage: BTreeSet<&String> =
            data.iter().flat_map(|selected| &selected.warnings).collect();
        result.warnings.extend(damage.into_iter().cloned());
        Ok(result)
    }

    fn validate(&self, expression: &str) -> Result<ResultType> {
        promql::check(expression).map(result_type).map_err(convert)
    }

    fn last_scrape(&self) -> Arc<Scrape> {
        self.local.last_scrape()
    }
}

fn plan(query: &Query) -> novacron_tsdb::Result<Plan> {
    let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX);
    let plan = match query.step {
        Some(step) => Plan::range(&query.expression, query.start.0, query.end.0, millis(step))?,
        None => Plan::instant(&query.expression, query.end.0)?,
    };
    match query.lookback {
        Some(lookback) => plan.with_lookback(millis(lookback)),
        None => Ok(plan),
    }
}

fn project_matcher<'a>(names: impl IntoIterator<Item = &'a String>) -> Matcher {
    let condition = Condition::OneOf(names.into_iter().cloned().collect());
    Matcher { label: PROJECT_LABEL.to_owned(), condition }
}

fn labelled(labels: &Labels, points: Vec<Point>) -> Series {
    let labels = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    Series { labels: labels.collect(), points }
}

fn result_type(value_type: ValueType) -> ResultType {
    match value_type {
        ValueType::Scalar => ResultType::Scalar,
        ValueType::Vector => ResultType::Vector,
        ValueType::Matrix => ResultType::Matrix,
        ValueType::String => ResultType::String,
    }
}
