//! Durable commits per second, measured by an example of the `raft` crate.

use anyhow::{Context, Result};

use super::example;
use super::report::Report;

pub fn measure(report: &mut Report) -> Result<()> {
    // One line for each round; the last has the medians.
    let medians = example::run("commit_rate", &[])?;
    let figure = |name: &str| medians[name].as_f64().with_context(|| format!("no {name}"));
    let disk = figure("fdatasync_per_second")?;
    let beside = format!("{:.0}/s; fdatasync {disk:.0}/s", figure("commits_per_second_1_writer")?);
    let one = figure("one_writer_to_fdatasync")?;
    report.at_least("durable commits, one writer, of fdatasync", one, 0.5, "×", &beside);
    let beside = format!("{:.0}/s", figure("commits_per_second_64_writers")?);
    let many = figure("writers_64_to_one_writer")?;
    report.at_least("durable commits, 64 writers, of one", many, 5.0, "×", &beside);
    report.calibrate()
}
