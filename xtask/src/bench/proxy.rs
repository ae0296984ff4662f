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

pub fn measure(report: &mut Report) -> Result<()> {
    let cargo = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--package", "novacron-proxy"])
        .args(["--example", "benchmark"])
        .env("NOVACRON_BIN", binary())
        .current_dir(root())
        .output()?;
    ensure!(cargo.status.success(), "proxy: {}", String::from_utf8_lossy(&cargo.stderr));
    for line in String::from_utf8(cargo.stdout)?.lines() {
        let Comparison { name, novacron, haproxy } = serde_json::from_str(line)?;
        let details = format!("{novacron:.1}; HAProxy {haproxy:.1}");
        let (title, ratio) = (format!("load balancer vs. HAProxy: {name}"), novacron / haproxy);
        if name.ends_with('%') {
            report.at_least(&title, novacron, haproxy.max(99.0), "%", &details);
        } else if name.ends_with("/s") {
            report.at_least(&title, ratio, 1.0, "×", &details);
        } else {
            report.at_most(&title, ratio, 1.0, "×", &details);
        }
    }
    report.calibrate()
}
