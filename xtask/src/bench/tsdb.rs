//! The metrics store against Prometheus, on the same samples.

use anyhow::{Context, Result};
use serde_json::Value;

use super::program;
use super::report::Report;

/// How often the program repeats each query.
const QUERY_ROUNDS: usize = 7;

pub fn measure(report: &mut Report) -> Result<()> {
    let result = program::run("tsdb", &[])?;
    let pair = |both: &Value| both[0].as_f64().zip(both[1].as_f64()).context("no measurement");
    let (ours, theirs) = pair(&result["bytes"])?;
    let details = format!("{ours:.2} and {theirs:.2} bytes, with indexes");
    report.with_runs(1).at_most(
        "bytes per sample, against Prometheus",
        ours / theirs,
        1.0,
        "×",
        &details,
    );
    let queries = result["queries"].as_array().context("no queries")?;
    let times = queries.iter().map(|query| pair(&query["ms"])).collect::<Result<Vec<_>>>()?;
    let worst = times.iter().map(|(ours, theirs)| ours / theirs).fold(0.0, f64::max);
    let details = format!("the worst of {} queries", times.len());
    report.with_runs(QUERY_ROUNDS).at_most(
        "range-query time, against Prometheus",
        worst,
        1.0,
        "×",
        &details,
    );
    Ok(())
}
