//! How long a VM does not run when its node is lost: three real nodes in network namespaces, of which the one
//! that has the VM is cut off from the others.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use novacron_lab::Lab;
use serde_json::Value;

use super::daemon::binary;
use super::report::{Report, median};

const ROUNDS: usize = 20;
const TIMEOUT: Duration = Duration::from_mins(1);
const LOOK_AGAIN: Duration = Duration::from_millis(20);
const VM: &str = "web";

pub fn measure(report: &mut Report) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("failover: left out, for network namespaces need root");
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let mut lab = Lab::create(&dir.path().join("lab"), "novacron-bench", &binary(), false)?;
    let measured = rounds(&mut lab);
    lab.down()?;
    let (mut worker, mut leader) = measured?;
    let beside = |times: &[f64]| {
        let worst = times.iter().copied().fold(0.0, f64::max);
        format!("median of {ROUNDS}, the worst {worst:.1} s; lease 5 s")
    };
    let (of_worker, of_leader) = (beside(&worker), beside(&leader));
    let what = "VM runs elsewhere after its node was lost";
    report.at_most(what, median(&mut worker), 8.0, "s", &of_worker);
    let what = "VM runs elsewhere after its node was lost, which led";
    report.at_most(what, median(&mut leader), 10.0, "s", &of_leader);
    report.calibrate()
}

/// Seconds, for a node that follows and for the one that leads.
fn rounds(lab: &mut Lab) -> Result<(Vec<f64>, Vec<f64>)> {
    lab.form(3)?;
    let small = ["--cpus", "1", "--memory", "64MiB", "--ha", "restart"];
    lab.run("a", &[&["vm", "create", VM], &small[..]].concat())?;
    lab.run("a", &["start", VM])?;
    let (mut worker, mut leader) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        worker.push(lose(lab, false)?);
        leader.push(lose(lab, true)?);
    }
    Ok((worker, leader))
}

/// Brings the VM to a node that leads, or to one that does not, and cuts that off.
fn lose(lab: &mut Lab, leads: bool) -> Result<f64> {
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
    let began = Instant::now();
    lab.cut(&[&lost])?;
    until(lab, survivor, &show, |vm| runs_under_lease(vm).filter(|node| *node != lost))?;
    let time = began.elapsed().as_secs_f64();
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

/// Asks a node again and again until it says what is awaited.
fn until<T>(lab: &Lab, node: &str, args: &[&str], seen: impl Fn(&Value) -> Option<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        let said = lab.run(node, args);
        let value = said.as_ref().ok().and_then(|said| serde_json::from_str(said).ok());
        if let Some(found) = value.as_ref().and_then(&seen) {
            return Ok(found);
        }
        if began.elapsed() > TIMEOUT {
            let said = said.context("it does not answer")?;
            bail!("waited in vain on node {node} for {args:?}: {said}");
        }
        std::thread::sleep(LOOK_AGAIN);
    }
}
