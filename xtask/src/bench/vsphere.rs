//! The first inventory of a simulated vCenter server with 1,000 VMs, and a later change.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::VsphereSimulator;
use serde_json::{Value, json};

use super::daemon::Daemon;
use super::report::Report;
use crate::tidy::root;

const VMS: u64 = 1000;

pub fn measure(report: &mut Report) -> Result<()> {
    let program = VsphereSimulator::build(&root())?;
    let simulator = VsphereSimulator::start(&program, &["-vms", &VMS.to_string()])?;
    let daemon = Daemon::start()?;
    let spec = json!({
        "kind": "vsphere", "url": simulator.url, "fingerprint": simulator.fingerprint,
        "user": VsphereSimulator::USER, "password": VsphereSimulator::PASSWORD,
    });
    let started = Instant::now();
    daemon.client()?.post("/v1/hypervisors", &json!({"meta": {"name": "vc"}, "spec": spec}))?;
    wait_until(&daemon, "/v1/hypervisors/vc", |vc| vc["status"]["connection"]["vms"] == VMS)?;
    let seconds = started.elapsed().as_secs_f64();
    let title = "first inventory of 1,000 simulated vSphere VMs";
    report.with_runs(1).at_most(title, seconds, 10.0, "s", "until all are stored");

    let page = daemon.client()?.get("/v1/discovered-vms?limit=1")?;
    let id = page["items"][0]["spec"]["vm"]["id"].as_str().context("no VM was discovered")?;
    simulator.take_calls()?;
    let started = Instant::now();
    simulator.call("PowerOffVM_Task", "VirtualMachine", id, "")?;
    let path = format!("/v1/discovered-vms/vc.{id}");
    wait_until(&daemon, &path, |it| it["spec"]["vm"]["power"] == "stopped")?;
    let details = format!("stored after {:.1} s", started.elapsed().as_secs_f64());
    let listings = simulator.take_calls()?.iter().filter(|it| it.starts_with("Create")).count();
    let title = "listings of the inventory after a change in vSphere";
    report.with_runs(1).at_most(title, f64::from(u32::try_from(listings)?), 0.0, "", &details);
    Ok(())
}

fn wait_until(daemon: &Daemon, path: &str, condition: impl Fn(&Value) -> bool) -> Result<()> {
    let deadline = Instant::now() + Duration::from_mins(2);
    loop {
        let object = daemon.client()?.get(path)?;
        if condition(&object) {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "{path} stays at {object}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
