//! Sends queries to an external server that has the Prometheus HTTP API.
//!
//! For a tenant, every selector of the query is first limited to the uids of their projects, which
//! remote write adds to each series.

use std::error::Error as StdError;
use std::time::Instant;

use novacron_http::{
    Addresses, BodyError, Options, Policy, Proxy, Redirects, Timeouts, Trust, read_body, root_cause,
};
use novacron_model::monitoring::query::{Labels, Point, Query, QueryResult, ResultType, Series};
use novacron_model::{Code, Error, Result, Time};
use novacron_tsdb::promql;
use reqwest::{Client, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::local::convert;
use super::query::Scope;
use super::remote_write::PROJECT_UID_LABEL;
use crate::Settings;

const RESPONSE_BYTES_MAX: u64 = 64 << 20;

pub struct ExternalServer {
    client: Client,
    /// The URL that `/api/v1/…` is appended to.
    base: Url,
}

#[derive(Deserialize)]
struct Envelope<T> {
    data: Option<T>,
    error: Option<String>,
    #[serde(default)]
    warnings: Vec<String>,
}

#[derive(Deserialize)]
struct Data {
    #[serde(rename = "resultType")]
    result_type: ResultType,
    result: Box<RawValue>,
}

/// Unix seconds and a value.
type Pair = (f64, String);

#[derive(Deserialize)]
struct Item {
    metric: Labels,
    value: Option<Pair>,
    #[serde(default)]
    values: Vec<Pair>,
}

/// A client that sends the configured headers, and never to another address.
pub fn client(settings: &Settings) -> Result<Client, Box<dyn StdError + Send + Sync>> {
    let policy = Policy {
        trust: Trust::System,
        proxy: Proxy::Environment,
        addresses: Addresses::Any,
        redirects: Redirects::None,
        // Each request has its own limit.
        timeouts: Timeouts::default(),
    };
    Ok(policy.client_with(Options { headers: settings.headers()?, ..Options::default() })?)
}

impl ExternalServer {
    pub fn new(settings: &Settings) -> Result<Option<Self>> {
        let Some(url) = &settings.remote_query_url else { return Ok(None) };
        let client = client(settings).map_err(|error| Error::internal(error.to_string()))?;
        let base = Url::parse(url).map_err(|error| Error::internal(error.to_string()))?;
        Ok(Some(Self { client, base }))
    }

    /// Runs an instant or range query on the external server, limited to the projects of `scope`.
    pub async fn query(
        &self,
        query: &Query,
        scope: &Scope,
        deadline: Instant,
    ) -> Result<QueryResult> {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let mut form = vec![
            ("query", restrict(&query.expression, scope)?),
            ("timeout", format!("{}ms", remaining.as_millis().max(1))),
        ];
        let lookback = query.lookback.map(|lookback| lookback.as_secs_f64().to_string());
        form.extend(lookback.map(|seconds| ("lookback_delta", seconds)));

        let endpoint = if let Some(step) = query.step {
            let start = query.start.to_string();
            let end = query.end.to_string();
            form.extend([("start", start), ("end", end), ("step", step.as_secs_f64().to_string())]);
            "query_range"
        } else {
            form.push(("time", query.end.to_string()));
            "query"
        };

        let (data, warnings) = self.post::<Data>(endpoint, &form, deadline).await?;
        let result = parse_result(&data).ok_or_else(|| failed("its result is malformed"))?;
        Ok(QueryResult { warnings, ..result })
    }

    pub async fn series(
        &self,
        selectors: &[String],
        (start, end): (Time, Time),
        scope: &Scope,
        deadline: Instant,
    ) -> Result<QueryResult> {
        // Some servers refuse times that are far in the future.
        let end = end.min(novacron_cluster::clock::now()).max(start);
        let mut form = vec![("start", start.to_string()), ("end", end.to_string())];
        for selector in selectors {
            form.push(("match[]", restrict(selector, scope)?));
        }

        let (all, warnings) = self.post::<Vec<Labels>>("series", &form, deadline).await?;
        let series = all.into_iter().map(|labels| series(labels, Vec::new())).collect();
        Ok(QueryResult { series, warnings, ..QueryResult::default() })
    }

    /// Posts a form to an endpoint of the Prometheus API, and returns the response's data and
    /// warnings.
    async fn post<T: DeserializeOwned>(
        &self,
        endpoint: &str,
        form: &[(&str, String)],
        deadline: Instant,
    ) -> Result<(T, Vec<String>)> {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/api/v1/{endpoint}", self.base.path().trim_end_matches('/')));
        let body = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request =
            self.client.post(url).header("content-type", "application/x-www-form-urlencoded");
        let request =
            request.body(body).timeout(deadline.saturating_duration_since(Instant::now()));

        let response = request.send().await.map_err(|error| failed(&root_cause(error)))?;
        let status = response.status();
        let body = read_body(response, RESPONSE_BYTES_MAX).await.map_err(|error| match error {
            BodyError::TooLarge => {
                let message = format!("the result is larger than {} MiB", RESPONSE_BYTES_MAX >> 20);
                Error::new(Code::Invalid, message).hint("select fewer series")
            }
            BodyError::Transport(error) => failed(&root_cause(error)),
        })?;

        match serde_json::from_slice::<Envelope<T>>(&body) {
            Ok(Envelope { error: Some(message), .. }) if matches!(status.as_u16(), 400 | 422) => {
                Err(Error::new(Code::Invalid, message))
            }
            Ok(Envelope { data: Some(data), error: None, warnings }) => Ok((data, warnings)),
            _ => Err(failed(&format!("it responded with {status} and no result"))),
        }
    }
}

fn failed(reason: &str) -> Error {
    Error::unavailable(format!("cannot query the external metrics server: {reason}"))
        .hint("check the server and [metrics] remote_query_url")
}

fn restrict(expression: &str, scope: &Scope) -> Result<String> {
    let Some(projects) = scope else { return Ok(expression.to_owned()) };
    let uids: Vec<String> = projects.values().map(|project| project.meta.uid.to_string()).collect();
    promql::restrict(expression, PROJECT_UID_LABEL, &uids).map_err(convert)
}

fn parse_result(data: &Data) -> Option<QueryResult> {
    let result_type = data.result_type;
    let json = data.result.get();
    let mut result = QueryResult { result_type, ..QueryResult::default() };

    if matches!(result_type, ResultType::Scalar | ResultType::String) {
        let mut pair: Pair = serde_json::from_str(json).ok()?;
        if result_type == ResultType::String {
            result.text = Some(std::mem::replace(&mut pair.1, "0".to_owned()));
        }
        result.series.push(series(Labels::new(), vec![point(&pair)?]));
        return Some(result);
    }

    for item in serde_json::from_str::<Vec<Item>>(json).ok()? {
        let points = item.value.iter().chain(&item.values).map(point).collect::<Option<_>>()?;
        result.series.push(series(item.metric, points));
    }
    Some(result)
}

fn series(mut labels: Labels, points: Vec<Point>) -> Series {
    labels.remove(PROJECT_UID_LABEL);
    Series { labels, points }
}

#[expect(clippy::cast_possible_truncation, reason = "times in milliseconds fit")]
fn point((seconds, value): &Pair) -> Option<Point> {
    Some(Point { time: Time((seconds * 1000.0).round() as i64), value: value.parse().ok()? })
}
