//! Durable commits per second, measured by the program `commit_rate`.

use anyhow::{Context, Result};

use super::program;
use super::report::Report;

pub fn measure(report: &mut Report) -> Result<()> {
    // One line for each round; the last has the medians.
    let medians = program::run("commit_rate", &[])?;
    let result = |name: &str| medians[name].as_f64().with_context(|| format!("no {name}"));
    let rounds = serde_json::from_value(medians["rounds"].clone()).context("no rounds")?;
    let disk = result("fdatasync_per_second")?;
    let details = format!("{:.0}/s; fdatasync {disk:.0}/s", result("commits_per_second_1_writer")?);
    let one = result("one_writer_to_fdatasync")?;
    report.with_runs(rounds).at_least(
        "durable commits, one writer vs. fdatasync",
        one,
        0.5,
        "×",
        &details,
    );
    let details = format!("{:.0}/s", result("commits_per_second_64_writers")?);
    let many = result("writers_64_to_one_writer")?;
    report.with_runs(rounds).at_least(
        "durable commits, 64 writers vs. one",
        many,
        5.0,
        "×",
        &details,
    );
    Ok(())
}
