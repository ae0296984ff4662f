//! The interface through which the API, alerts, forecasts and auto-scaling query metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::collect::Scrape;
use crate::error::{Error, Result};
use crate::units::Time;

/// The label that holds the metric name.
pub const NAME_LABEL: &str = "__name__";
/// The label that makes a series visible to the tenants of a project.
pub const PROJECT_LABEL: &str = "project";

/// The labels of a series, including [`NAME_LABEL`].
pub type Labels = BTreeMap<String, String>;

/// One value of a series.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = MetricPoint)]
pub struct Point {
    /// The time of the value.
    pub time: Time,
    /// A decimal number, `NaN`, `+Inf` or `-Inf`.
    #[serde(with = "value_text")]
    #[schema(value_type = String)]
    pub value: f64,
}

/// A labelled time series.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = MetricQuerySeries)]
pub struct Series {
    /// The labels that identify the series. The metric name, if it has one, is in `__name__`.
    #[schema(value_type = BTreeMap<String, String>)]
    pub labels: Labels,
    /// Oldest first.
    pub points: Vec<Point>,
}

impl Series {
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.get(name).map(String::as_str)
    }

    pub fn last_value(&self) -> Option<f64> {
        self.points.last().map(|point| point.value)
    }
}

/// The type of a query's result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = MetricResultType)]
pub enum ResultType {
    /// One series without labels, with one point.
    Scalar,
    /// One point per series.
    #[default]
    Vector,
    /// Any number of points per series.
    Matrix,
    String,
}

/// The result of a metrics query.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[schema(as = MetricQueryResult)]
pub struct QueryResult {
    /// The PromQL type of the result.
    pub result_type: ResultType,
    /// The series that the query returned.
    pub series: Vec<Series>,
    /// The value of a result of type `string`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Human-readable warnings about the evaluation of the query.
    pub warnings: Vec<String>,
    /// Nodes that did not respond, so that their series are missing.
    pub missing_nodes: Vec<String>,
}

impl QueryResult {
    pub fn is_partial(&self) -> bool {
        !self.missing_nodes.is_empty()
    }
}

/// The series that a query may read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Projects {
    /// All series, including those of nodes and of the cluster.
    All,
    /// Only series whose [`PROJECT_LABEL`] names one of these projects.
    Only(Vec<String>),
}

/// An instant or range query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// The `PromQL` expression.
    pub expression: String,
    pub start: Time,
    pub end: Time,
    /// `None` for an instant query at `end`.
    pub step: Option<Duration>,
    pub projects: Projects,
    /// Shortens the server's time limit.
    pub timeout: Option<Duration>,
    /// How far back an instant selector looks for a sample, if not five minutes.
    pub lookback: Option<Duration>,
}

impl Query {
    pub fn instant(expression: impl Into<String>, time: Time) -> Self {
        let expression = expression.into();
        let projects = Projects::All;
        Self {
            expression,
            start: time,
            end: time,
            step: None,
            projects,
            timeout: None,
            lookback: None,
        }
    }

    pub fn range(expression: impl Into<String>, start: Time, end: Time, step: Duration) -> Self {
        Self { start, step: Some(step), ..Self::instant(expression, end) }
    }

    pub fn in_project(self, project: impl Into<String>) -> Self {
        self.in_projects(Projects::Only(vec![project.into()]))
    }

    pub fn in_projects(self, projects: Projects) -> Self {
        Self { projects, ..self }
    }
}

/// Serves queries about the metrics of the cluster.
#[async_trait]
pub trait MetricsQuery: Send + Sync {
    /// Evaluates a query. A node that does not respond gives a partial result, not an error.
    async fn query(&self, query: Query) -> Result<QueryResult>;

    /// The series that match any of `selectors` in a period, without their points.
    async fn series(
        &self,
        selectors: Vec<String>,
        start: Time,
        end: Time,
        projects: Projects,
    ) -> Result<QueryResult>;

    /// Checks an expression's syntax, types and functions without reading data.
    fn validate(&self, expression: &str) -> Result<ResultType>;

    /// The values that this node collected last.
    fn last_scrape(&self) -> Arc<Scrape> {
        Arc::default()
    }
}

/// The [`MetricsQuery`] of a server without a metrics store.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoMetrics;

fn no_store() -> Error {
    Error::unavailable("this server has no metrics store")
}

#[async_trait]
impl MetricsQuery for NoMetrics {
    async fn query(&self, _: Query) -> Result<QueryResult> {
        Err(no_store())
    }

    async fn series(&self, _: Vec<String>, _: Time, _: Time, _: Projects) -> Result<QueryResult> {
        Err(no_store())
    }

    fn validate(&self, _: &str) -> Result<ResultType> {
        Err(no_store())
    }
}

/// Formats a value as Prometheus does. Rust's `f64` parser reads every such text.
pub fn format_value(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    let size = value.abs();
    if size > 0.0 && !(1e-6..1e21).contains(&size) {
        format!("{value:e}")
    } else {
        value.to_string()
    }
}

/// Writes values as text, because JSON has no numbers for `NaN` and infinity.
mod value_text {
    use serde::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub fn serialize<S: Serializer>(value: &f64, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&super::format_value(*value))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<f64, D::Error> {
        String::deserialize(from)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_survives_json() {
        for value in [0.0, -1.5, 1e300, 1e-9, f64::INFINITY, f64::NEG_INFINITY, f64::NAN] {
            let json = serde_json::to_string(&Point { time: Time(0), value }).unwrap();
            let read: Point = serde_json::from_str(&json).unwrap();
            assert_eq!(read.value.to_bits(), value.to_bits(), "{json}");
        }
    }
}
