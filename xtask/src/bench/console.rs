//! The web console in a real browser: bundle size, first paint and scrolling.

use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::daemon;
use super::report::Report;
use crate::tidy::root;

/// One output line of `console/bench/console.mjs`.
#[derive(Deserialize)]
struct Measurement {
    title: String,
    measured: f64,
    goal: f64,
    unit: String,
    details: String,
    runs: usize,
}

pub fn measure(report: &mut Report) -> Result<()> {
    let output = Command::new("node")
        .arg("bench/console.mjs")
        .current_dir(root().join("console"))
        .env("NOVACRON_BIN", daemon::binary())
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start node")?;
    ensure!(output.status.success(), "console/bench/console.mjs failed: {}", output.status);
    for line in String::from_utf8(output.stdout)?.lines() {
        let result: Measurement = serde_json::from_str(line).context("invalid measurement")?;
        let Measurement { title, measured, goal, unit, details, runs } = result;
        report.with_runs(runs).at_most(&title, measured, goal, &unit, &details);
    }
    Ok(())
}
