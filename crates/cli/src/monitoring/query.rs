//! `novacron metrics`: `PromQL` queries on the metrics history of the cluster.

use clap::{Args, Subcommand};
use novacron_model::monitoring::query::{
    Labels, NAME_LABEL, QueryResult, ResultType, Series, format_value,
};

use crate::client::environment::{PROJECT_ENV, variable};
use crate::client::path::query;
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::Result;
use crate::globals::Globals;
use crate::output;
use crate::session::Session;
use crate::table::seconds;

#[derive(Debug, Clone, Subcommand)]
pub enum MetricsCommand {
    /// Evaluate a query on the metrics of all your projects, or of the one named by --project
    Query(QueryArgs),
}

#[derive(Debug, Clone, Args)]
pub struct QueryArgs {
    /// Expression in the Prometheus query language
    #[arg(value_name = "QUERY")]
    expression: String,
    /// Evaluate at this time, such as 2h or 2026-01-31T12:00:00Z [default: now]
    #[arg(long, value_name = "TIME", conflicts_with = "start")]
    time: Option<String>,
    /// Evaluate at every step from this time on
    #[arg(long, value_name = "TIME", visible_alias = "since")]
    start: Option<String>,
    /// End of the range [default: now]
    #[arg(long, value_name = "TIME", visible_alias = "until", requires = "start")]
    end: Option<String>,
    /// Interval between points [default: enough for at most 250 points]
    #[arg(long, value_name = "DURATION", requires = "start")]
    step: Option<String>,
}

pub async fn run(session: &Session, globals: &Globals, command: MetricsCommand) -> Result<()> {
    let MetricsCommand::Query(QueryArgs { expression, time, start, end, step }) = command;
    let project = globals.project.clone().or_else(|| variable(PROJECT_ENV));
    let params = [
        ("query", Some(expression)),
        ("project", project),
        ("time", time),
        ("start", start),
        ("end", end),
        ("step", step),
    ];
    let pairs = params.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
    let path = format!("/v1/metrics/query{}", query(pairs));

    let response = session.client.get(&path).await?;
    let result: QueryResult = decode(&response)?;
    for warning in &result.warnings {
        output::note(one_line(&format!("warning: {warning}")));
    }

    if session.is_table() && result.series.is_empty() {
        output::note("no series match the query");
        return Ok(());
    }
    session.report(&format_result(&result), &response)
}

/// Labels are never cut off, because they are all that identifies a series.
fn format_result(result: &QueryResult) -> String {
    let last_values = result.series.iter().filter_map(Series::last_value);
    let values: Vec<String> = last_values.map(format_value).collect();

    let mut lines = Vec::new();
    match result.result_type {
        ResultType::String => lines.extend(result.text.as_deref().map(one_line)),
        ResultType::Scalar => lines = values,
        ResultType::Vector => {
            let width = values.iter().map(String::len).fold("VALUE".len(), usize::max);
            lines.push(format!("{:>width$}  SERIES", "VALUE"));
            for (value, series) in values.iter().zip(&result.series) {
                lines.push(format!("{value:>width$}  {}", format_labels(&series.labels)));
            }
        }
        ResultType::Matrix => {
            for series in &result.series {
                lines.push(format_labels(&series.labels));
                for point in &series.points {
                    lines.push(format!("  {}  {}", seconds(point.time), format_value(point.value)));
                }
            }
        }
    }
    lines.join("\n")
}

fn format_labels(labels: &Labels) -> String {
    let name = labels.get(NAME_LABEL).map_or("", String::as_str);
    let others = labels.iter().filter(|(label, _)| *label != NAME_LABEL);
    let others: Vec<String> = others.map(|(label, value)| format!("{label}={value:?}")).collect();
    one_line(&format!("{name}{{{}}}", others.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_vector_has_one_row_per_series() {
        let series = |vm: &str, value: &str| {
            json!({
                "labels": { "__name__": "up", "vm": vm },
                "points": [{ "time": "1970-01-01T00:00:00Z", "value": value }],
            })
        };
        let result = json!({
            "result_type": "vector", "warnings": [], "missing_nodes": [],
            "series": [series("web", "0.25"), series("a\nb", "+Inf")],
        });
        assert_eq!(
            format_result(&serde_json::from_value(result).unwrap()),
            "VALUE  SERIES\n 0.25  up{vm=\"web\"}\n +Inf  up{vm=\"a\\nb\"}"
        );
    }
}
