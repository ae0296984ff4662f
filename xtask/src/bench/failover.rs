//! HA failover time: of three real nodes in network namespaces, the VM's node is partitioned from
//! the others.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use novacron_lab::Lab;
use serde_json::Value;

use super::daemon::binary;
use super::report::{Report, median};

const ROUNDS: usize = 5;
/// The default HA timeout.
const HA_TIMEOUT_SECONDS: f64 = 15.0;
/// What a failover may take beyond the timeout, a plain start and an election.
const MARGIN_SECONDS: f64 = 3.0;
const ELECTION_SECONDS: f64 = 3.0;
const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const VM: &str = "web";

pub fn measure(report: &mut Report) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("failover: skipped, because network namespaces need root");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let mut lab = Lab::create(&dir.path().join("lab"), "novacron-bench", &binary(), false)?;
    let measured = launch(&mut lab, dir.path()).and_then(|start| Ok((start, rounds(&mut lab)?)));
    lab.down()?;
    let (start, (follower, leader)) = measured?;

    let goal = (HA_TIMEOUT_SECONDS + start + MARGIN_SECONDS).floor();
    for (lost, mut times, goal) in
        [("a follower", follower, goal), ("the leader", leader, goal + ELECTION_SECONDS)]
    {
        let title = format!("HA restart after the loss of {lost}");
        let worst = times.iter().copied().fold(0.0, f64::max);
        let details = format!("worst {worst:.1} s; a plain start takes {start:.1} s");
        report.with_runs(ROUNDS).at_most(&title, median(&mut times), goal, "s", &details);
    }
    Ok(())
}

/// Starts the cluster and the VM. Returns the seconds that the VM's start took.
fn launch(lab: &mut Lab, dir: &Path) -> Result<f64> {
    lab.form(3)?;
    let pool = dir.join("pool");
    std::fs::create_dir(&pool)?;
    lab.run("a", &["pool", "create", "nfs", "--shared", "--path", &pool.to_string_lossy()])?;

    let size = ["--cpus", "1", "--memory", "64MiB", "--disk", "1GiB"];
    lab.run("a", &[&["vm", "create", VM, "--pool", "nfs", "--ha", "restart"], &size[..]].concat())?;
    let started = Instant::now();
    lab.run("a", &["start", VM])?;
    Ok(started.elapsed().as_secs_f64())
}

/// Failover times in seconds for a follower and for the leader.
fn rounds(lab: &mut Lab) -> Result<(Vec<f64>, Vec<f64>)> {
    let (mut follower, mut leader) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        follower.push(measure_failover(lab, false)?);
        leader.push(measure_failover(lab, true)?);
    }
    Ok((follower, leader))
}

/// Moves the VM to the leader or to a follower, partitions that node, and times the failover.
fn measure_failover(lab: &mut Lab, leads: bool) -> Result<f64> {
    let leader = |cluster: &Value| cluster["leader"].as_str().map(str::to_owned);
    let leader = until(lab, "a", &["cluster", "status", "-o", "json"], leader)?;
    let lost = if leads { leader } else { other_than(&leader).to_owned() };
    let runs_under_lease = |vm: &Value| {
        let runtime = &vm["status"]["runtime"];
        (vm["status"]["state"] == "running" && runtime["leased"] == true).then(|| node_of(vm))
    };
    let show = ["vm", "show", VM, "-o", "json"];
    if until(lab, &lost, &show, runs_under_lease)? != lost {
        lab.run(&lost, &["migrate", VM, "--to", &lost])?;
        until(lab, &lost, &show, runs_under_lease)?;
    }
    let survivor = other_than(&lost);
    let started = Instant::now();
    lab.cut(&[&lost])?;
    until(lab, survivor, &show, |vm| runs_under_lease(vm).filter(|node| *node != lost))?;
    let time = started.elapsed().as_secs_f64();
    lab.heal()?;
    until(lab, survivor, &["node", "list", "-o", "json"], |nodes| {
        let ready = nodes.as_array()?.iter().all(|node| node["status"]["state"] == "ready");
        ready.then_some(())
    })?;
    Ok(time)
}

fn node_of(vm: &Value) -> String {
    vm["status"]["placement"]["node"].as_str().unwrap_or_default().to_owned()
}

fn other_than(node: &str) -> &'static str {
    if node == "a" { "b" } else { "a" }
}

/// Polls a node with a command until `extract` returns a value.
fn until<T>(
    lab: &Lab,
    node: &str,
    args: &[&str],
    extract: impl Fn(&Value) -> Option<T>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let output = lab.run(node, args);
        let value = output.as_ref().ok().and_then(|output| serde_json::from_str(output).ok());
        if let Some(found) = value.as_ref().and_then(&extract) {
            return Ok(found);
        }
        if started.elapsed() > TIMEOUT {
            let output = output.context("the node does not respond")?;
            bail!("timed out on node {node} waiting for {args:?}: {output}");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
