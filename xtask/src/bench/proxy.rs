//! The load balancer against `haproxy`, measured by an example of the `proxy` crate.

use std::process::Command;

use anyhow::{Result, ensure};
use serde::Deserialize;

use super::daemon::binary;
use super::report::Report;
use crate::tidy::root;

#[derive(Deserialize)]
struct Comparison {
    name: String,
    novacron: f64,
    haproxy: f64,
}

/// How often the example repeats all measurements but those of memory and floods.
const ROUNDS: usize = 5;

pub fn measure_load(report: &mut Report) -> Result<()> {
    for Comparison { name, novacron, haproxy } in compare(&["http1", "http2", "tcp", "memory"])? {
        let details = format!("{novacron:.1}; HAProxy {haproxy:.1}");
        let ratio = novacron / haproxy;
        let recorder = report.with_runs(if name.starts_with("Memory") { 1 } else { ROUNDS });
        if name.contains("CPU per") {
            recorder.without_goal(&name, ratio, "×", &details);
        } else if name.ends_with("/s") {
            recorder.at_least(&name, ratio, 1.0, "×", &details);
        } else {
            recorder.at_most(&name, ratio, 1.0, "×", &details);
        }
    }
    Ok(())
}

pub fn measure_floods(report: &mut Report) -> Result<()> {
    for Comparison { name, novacron, haproxy } in compare(&["slow-floods", "fast-floods"])? {
        let title = name.trim_end_matches(", %");
        let details = format!("HAProxy {haproxy:.1} %");
        report.with_runs(1).at_least(title, novacron, haproxy.max(99.0), "%", &details);
    }
    Ok(())
}

/// Runs these parts of the example, which starts the release binary as the proxy.
fn compare(parts: &[&str]) -> Result<Vec<Comparison>> {
    let cargo = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--package", "novacron-proxy"])
        .args(["--example", "benchmark", "--"])
        .args(parts)
        .env("NOVACRON_BIN", binary())
        .current_dir(root())
        .output()?;
    ensure!(cargo.status.success(), "proxy: {}", String::from_utf8_lossy(&cargo.stderr));
    String::from_utf8(cargo.stdout)?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
}
