//! The restart of many VMs after a tenth of the nodes has failed, against that of one VM.

use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::json;

use super::daemon::binary;
use super::report::{RUNS, Report, median};
use super::{stored, workers};

const NODES: usize = 100;
const FAILING_NODES: usize = 10;
const VMS: usize = 500;
/// Stopped VMs with a volume each, which the failure must not make the planners read.
const BYSTANDERS: usize = 1000;

pub fn measure(report: &mut Report) -> Result<()> {
    let mut many = Vec::new();
    let mut one = Vec::new();
    for _ in 0..RUNS {
        many.push(restart_time(FAILING_NODES, VMS)?);
        one.push(restart_time(1, 1)?);
    }
    let many = median(&mut many);
    let one = median(&mut one);
    let title = format!("{VMS} VMs restarted after {FAILING_NODES} of {NODES} nodes fail vs. one");
    let details = format!("{many:.1} s against {one:.1} s");
    report.with_runs(RUNS).at_most(&title, many / one, 2.0, "×", &details);
    Ok(())
}

/// Seconds from the failure of the nodes until their VMs run on others.
fn restart_time(failing_nodes: usize, vms: usize) -> Result<f64> {
    let daemon = workers::start_voter(&binary())?;
    daemon.cli(&["cluster", "set", "--ha-timeout", "5s"])?;
    // The voter would run real guests.
    let nodes = daemon.client()?.get("/v1/nodes")?;
    let voter = nodes["items"][0]["meta"]["name"].as_str().context("no node")?;
    daemon.cli(&["node", "drain", voter])?;
    let mut failing = workers::spawn_process(&daemon, 0, failing_nodes)?;
    let protected = json!({"cpus": 1, "memory": 64 << 20, "run": "running", "ha": "restart"});
    stored::add(&daemon, "protected", vms, &protected)?;
    stored::wait_for_state(&daemon, vms, "running")?;
    let _survivors = workers::spawn_process(&daemon, 1, NODES - failing_nodes)?;
    let with_disk =
        json!({"cpus": 1, "memory": 64 << 20, "disks": [{"name": "root", "size": 1 << 20}]});
    stored::add(&daemon, "bystander", BYSTANDERS, &with_disk)?;
    stored::wait_for_state(&daemon, BYSTANDERS, "stopped")?;

    let started = Instant::now();
    failing.kill()?;
    stored::wait_for(&daemon, vms, |status| {
        let placement = &status["placement"];
        status["state"] == "running"
            && status["runtime"]["epoch"] == placement["epoch"]
            && placement["node"].as_str().is_some_and(|node| node.starts_with("w1-"))
    })?;
    Ok(started.elapsed().as_secs_f64())
}
