//! HA failover time: of three real nodes in network namespaces, the VM's node is partitioned from
//! the others.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use novacron_lab::Lab;
use serde_json::Value;

use super::daemon::binary;
use super::report::{Report, median};

const ROUNDS: usize = 20;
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
    let measured = rounds(&mut lab);
    lab.down()?;
    let (mut follower, mut leader) = measured?;
    let details = |times: &[f64]| {
        let worst = times.iter().copied().fold(0.0, f64::max);
        format!("median of {ROUNDS}, worst {worst:.1} s; lease 5 s")
    };
    let (follower_details, leader_details) = (details(&follower), details(&leader));
    let title = "HA restart after the loss of a follower";
    report.with_runs(ROUNDS).at_most(title, median(&mut follower), 8.0, "s", &follower_details);
    let title = "HA restart after the loss of the leader";
    report.with_runs(ROUNDS).at_most(title, median(&mut leader), 10.0, "s", &leader_details);
    Ok(())
}

/// Failover times in seconds for a follower and for the leader.
fn rounds(lab: &mut Lab) -> Result<(Vec<f64>, Vec<f64>)> {
    lab.form(3)?;
    let small = ["--cpus", "1", "--memory", "64MiB", "--ha", "restart"];
    lab.run("a", &[&["vm", "create", VM], &small[..]].concat())?;
    lab.run("a", &["start", VM])?;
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
