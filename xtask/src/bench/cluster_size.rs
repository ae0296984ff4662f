//! How the rate of VM creates depends on the number of nodes.

use std::time::Instant;

use anyhow::Result;
use serde_json::json;

use super::daemon::{Daemon, binary};
use super::report::{Report, median};
use super::{stored, workers};

const ROUNDS: usize = 5;
const SMALL: usize = 10;
const LARGE: usize = 200;
const VMS: u32 = 1000;

pub fn measure(report: &mut Report) -> Result<()> {
    compare(report, "simulated hosts in the daemon", with_simulated_hosts)?;
    compare(report, "workers", with_workers)
}

fn compare(report: &mut Report, nodes: &str, rate: fn(usize) -> Result<f64>) -> Result<()> {
    let (mut large, mut small) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        large.push(rate(LARGE)?);
        small.push(rate(SMALL)?);
    }
    let (large, small) = (median(&mut large), median(&mut small));
    let title = format!("VM creates with {LARGE} {nodes} vs. {SMALL}");
    report.with_runs(ROUNDS).at_least(
        &title,
        large / small,
        0.7,
        "×",
        &format!("{large:.0}/s against {small:.0}/s"),
    );
    Ok(())
}

fn with_simulated_hosts(count: usize) -> Result<f64> {
    let args: Vec<&str> = vec!["--sim", count.to_string().leak()];
    creates_per_second(&Daemon::start_with(args.leak())?)
}

fn with_workers(count: usize) -> Result<f64> {
    let daemon = workers::start_voter(&binary())?;
    let _processes = workers::spawn(&daemon, count)?;
    creates_per_second(&daemon)
}

fn creates_per_second(daemon: &Daemon) -> Result<f64> {
    // Warms up the daemon, and gives the nodes capacity for the rest.
    stored::fill(daemon, 100)?;
    let started = Instant::now();
    stored::add(daemon, "timed", VMS as usize, &json!({"cpus": 1, "memory": 64 << 20}))?;
    Ok(f64::from(VMS) / started.elapsed().as_secs_f64())
}
