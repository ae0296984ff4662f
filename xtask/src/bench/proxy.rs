//! The load balancer against `haproxy`, measured by the program `proxy`.

use std::process::Command;

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::daemon::binary;
use super::program;
use super::report::{RUNS, Report};

/// The medians of [`RUNS`] alternating runs.
#[derive(Deserialize)]
struct Comparison {
    name: String,
    measured: f64,
    baseline: f64,
}

pub fn measure_load(report: &mut Report) -> Result<()> {
    for Comparison { name, measured, baseline } in compare(&["http1", "http2", "tcp", "memory"])? {
        let details = format!("{measured:.1}; HAProxy {baseline:.1}");
        let ratio = measured / baseline;
        let recorder = report.with_runs(RUNS);
        if name.contains("CPU per") {
            recorder.without_goal(&name, ratio, "×", &details);
        } else if name.ends_with("/s") {
            let goal = if name.starts_with("HTTP/1.1") { 1.05 } else { 1.0 };
            recorder.at_least(&name, ratio, goal, "×", &details);
        } else {
            recorder.at_most(&name, ratio, 1.0, "×", &details);
        }
    }
    Ok(())
}

pub fn measure_threads(report: &mut Report) -> Result<()> {
    for Comparison { name, measured, baseline } in compare(&["threads"])? {
        let details = format!("{measured:.1} µs against {baseline:.1} µs");
        report.with_runs(RUNS).at_most(&name, measured / baseline, 1.15, "×", &details);
    }
    Ok(())
}

pub fn measure_floods(report: &mut Report) -> Result<()> {
    for Comparison { name, measured, baseline } in compare(&["slow-floods", "fast-floods"])? {
        let title = name.trim_end_matches(", %");
        let details = format!("HAProxy {baseline:.1} %");
        report.with_runs(RUNS).at_least(title, measured, baseline.max(99.0), "%", &details);
    }
    Ok(())
}

/// Runs these parts of the program, which starts the release binary as the proxy.
fn compare(parts: &[&str]) -> Result<Vec<Comparison>> {
    let mut command = Command::new(program::path("proxy")?);
    let output = command.args(parts).env("NOVACRON_BIN", binary()).output()?;
    ensure!(output.status.success(), "proxy: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout)?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}
