//! The Prometheus HTTP API under `/api/v1`, for Grafana, `promtool` and other Prometheus clients.
//!
//! Like Prometheus, it takes parameters from the URL or a form body and ignores unknown ones.

mod alerts;
mod response;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::http::Method;
use axum::response::Response;
use novacron_model::monitoring::query::QueryResult;
use novacron_model::{Code, Error, Time};
use serde_json::{Map, json};

use super::metrics_query::{self, QueryParams, TIME_MAX, parse_time, visible_projects};
use crate::authz::requirements::Access::Authenticated;
use crate::entropy;
use crate::operation::Operation;
use crate::operation::params::bad;
use crate::problem::ApiResult;
use crate::rest::context::RequestContext;
use crate::state::Api;
use response::{Failure, success};

/// The path below which the API is served.
pub const ROOT: &str = "/api/v1";
const BODY_MAX: usize = 256 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The Prometheus release whose API and query semantics these routes follow. Grafana reads it to
/// choose endpoints.
const COMPATIBLE_VERSION: &str = "3.0.0";
/// How clients written in Go spell an unbounded start and end.
const UNBOUNDED: [&str; 2] = ["-292273086-05-16T16:47:06Z", "292277025-08-18T07:12:54.999999999Z"];

type Reply = Result<Response, Failure>;

pub(crate) fn operations() -> Vec<Operation> {
    // The results hold only the series that the caller may read.
    let route = |method: &Method, path: &str| {
        Operation::new(method.clone(), format!("{ROOT}/{path}"), Authenticated).ignores_params()
    };
    let get = |path| route(&Method::GET, path);

    let mut all = vec![
        get("label/{name}/values").served_by(label_values),
        get("metadata").served_by(async |form: Form| metadata(&form)),
        get("rules").served_by(async |form: Form| alerts::rules(&form)),
        get("alerts").served_by(async |form: Form| alerts::alerts(&form)),
        get("status/buildinfo").served_by(async || build_info()),
    ];
    for method in &[Method::GET, Method::POST] {
        all.extend([
            route(method, "query").served_by(instant_query),
            route(method, "query_range").served_by(range_query),
            route(method, "series").served_by(series),
            route(method, "labels").served_by(label_names),
            route(method, "query_exemplars").served_by(async || exemplars()),
        ]);
    }
    all
}

/// A request with its parameters, those of the body first.
struct Form {
    call: RequestContext,
    pairs: Vec<(String, String)>,
}

impl FromRequest<Arc<Api>> for Form {
    type Rejection = Failure;

    async fn from_request(request: Request, api: &Arc<Api>) -> Result<Self, Failure> {
        let (mut parts, body) = request.into_parts();
        let call = RequestContext::from_request_parts(&mut parts, api).await?;

        let read = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, BODY_MAX)).await;
        let Ok(Ok(body)) = read else {
            let message = format!("the body is incomplete or larger than {} KiB", BODY_MAX >> 10);
            return Err(Failure(Error::new(Code::TooLarge, message).into()));
        };

        let query = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let pairs = form_urlencoded::parse(&body).chain(query);
        let pairs = pairs.map(|(name, value)| (name.into_owned(), value.into_owned())).collect();
        Ok(Self { call, pairs })
    }
}

impl Form {
    /// An empty value counts as absent.
    fn text(&self, name: &str) -> Option<&str> {
        let found = self.pairs.iter().find(|(key, value)| key == name && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    fn required(&self, name: &str) -> ApiResult<&str> {
        self.text(name).ok_or_else(|| bad(name, "missing"))
    }

    /// Whether a repeatable parameter has this value, or is absent.
    fn selects(&self, name: &str, value: &str) -> bool {
        self.text(name).is_none() || self.pairs.iter().any(|pair| pair.0 == name && pair.1 == value)
    }

    fn query_params(&self) -> QueryParams<'_> {
        QueryParams {
            query: self.text("query"),
            project: self.text("project"),
            timeout: self.text("timeout"),
            lookback_delta: self.text("lookback_delta"),
            ..QueryParams::default()
        }
    }

    /// Applies the parameter `limit`, where 0 means no limit.
    fn truncate<T>(&self, items: &mut Vec<T>, warnings: &mut Vec<String>) -> ApiResult<()> {
        let limit = self.text("limit").map_or(Ok(0), str::parse::<usize>);
        let limit = limit.map_err(|_| bad("limit", "not a whole number"))?;
        if limit > 0 && items.len() > limit {
            items.truncate(limit);
            warnings.push("results truncated due to limit".to_owned());
        }
        Ok(())
    }

    async fn evaluate(&self, params: &QueryParams<'_>) -> Reply {
        let mut result = metrics_query::run(&self.call.api, &self.call.caller, params).await?;
        self.truncate(&mut result.series, &mut result.warnings)?;
        Ok(response::query_result(&result))
    }

    /// The series that `match[]` selects between `start` and `end`; all series by default.
    async fn matching_series(&self) -> ApiResult<QueryResult> {
        let selectors = self.pairs.iter().filter(|(key, _)| key == "match[]");
        let mut selectors: Vec<String> = selectors.map(|(_, value)| value.clone()).collect();
        if selectors.is_empty() {
            selectors.push(r#"{__name__!=""}"#.to_owned());
        }

        let time = |name: &str, default: i64| {
            let is_bounded = |text: &&str| {
                let is_extreme = |seconds: f64| !(0.0..1e11).contains(&seconds);
                !UNBOUNDED.contains(text) && !text.parse::<f64>().is_ok_and(is_extreme)
            };
            let text = self.text(name).filter(is_bounded);
            text.map_or(Ok(Time(default)), |text| parse_time(name, text, entropy::now()))
        };
        let start = time("start", 0)?;
        let end = time("end", TIME_MAX)?;

        let api = &self.call.api;
        let projects = visible_projects(api, &self.call.caller, self.text("project"))?;
        let found = api.config.metrics.series(selectors, start, end, projects).await?;
        Ok(metrics_query::hide_nodes(api, &self.call.caller, found))
    }

    fn list(&self, items: BTreeSet<&str>, warnings: &[String]) -> Reply {
        let mut items = Vec::from_iter(items);
        let mut warnings = warnings.to_vec();
        self.truncate(&mut items, &mut warnings)?;
        Ok(success(&items, &warnings))
    }
}

async fn instant_query(form: Form) -> Reply {
    form.evaluate(&QueryParams { time: form.text("time"), ..form.query_params() }).await
}

async fn range_query(form: Form) -> Reply {
    let params = QueryParams {
        start: Some(form.required("start")?),
        end: Some(form.required("end")?),
        step: Some(form.required("step")?),
        ..form.query_params()
    };
    form.evaluate(&params).await
}

async fn series(form: Form) -> Reply {
    form.required("match[]")?;
    let mut found = form.matching_series().await?;
    form.truncate(&mut found.series, &mut found.warnings)?;
    let labels: Vec<_> = found.series.iter().map(|series| &series.labels).collect();
    Ok(success(&labels, &found.warnings))
}

async fn label_names(form: Form) -> Reply {
    let found = form.matching_series().await?;
    let names = found.series.iter().flat_map(|series| series.labels.keys());
    form.list(names.map(String::as_str).collect(), &found.warnings)
}

async fn label_values(form: Form) -> Reply {
    let found = form.matching_series().await?;
    let values = found.series.iter().filter_map(|series| series.label(&form.call.name));
    form.list(values.collect(), &found.warnings)
}

fn metadata(form: &Form) -> Response {
    let scrape = form.call.api.config.metrics.last_scrape();
    // Unlike the other routes, this one spells "no limit" as a negative number.
    let limit = form.text("limit").and_then(|text| text.parse().ok()).unwrap_or(usize::MAX);

    let mut all = Map::new();
    for (name, family) in &scrape.families {
        if all.len() < limit && form.text("metric").is_none_or(|wanted| wanted == *name) {
            let metric = family.metric;
            // Each part of a histogram is listed by itself.
            let kind = if *name == metric.name { metric.metric_type.name() } else { "counter" };
            let entry = json!({ "type": kind, "help": metric.help, "unit": "" });
            all.insert((*name).to_owned(), json!([entry]));
        }
    }
    success(&all, &[])
}

/// No series has exemplars.
fn exemplars() -> Response {
    success(&json!([]), &[])
}

fn build_info() -> Response {
    let revision = concat!("novacron-", env!("CARGO_PKG_VERSION"));
    success(&json!({ "version": COMPATIBLE_VERSION, "revision": revision }), &[])
}
