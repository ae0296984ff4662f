//! The CPU and memory cost of running many VMs and collecting their metrics.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::daemon::Daemon;
use super::memory;
use super::report::Report;

const VMS: usize = 200;
/// A simulated host fits 64 of these VMs.
const HOSTS: &[&str] = &["--sim", "4"];
const MANY_HOSTS: &[&str] = &["--sim", "40"];
/// The delay after all VMs run, so that the measurement excludes their start.
const WARM_UP: Duration = Duration::from_secs(30);
const WINDOW: Duration = Duration::from_mins(2);
const TIMEOUT: Duration = Duration::from_mins(2);
/// The unit of CPU time in `/proc` on all supported machines.
const MILLIS_PER_TICK: u64 = 10;

pub fn measure(report: &mut Report) -> Result<()> {
    let (share, rss) = cost(VMS, HOSTS)?;
    let details = format!("{VMS} running VMs with stored metrics, over {} s", WINDOW.as_secs());
    report.with_runs(1).at_most("daemon CPU, share of one core", share, 5.0, "%", &details);
    report.with_runs(1).at_most("memory of the daemon", rss, 150.0, "MiB", &details);
    let (more_share, more_rss) = cost(10 * VMS, MANY_HOSTS)?;
    let details = format!("{more_share:.1} % of a core and {more_rss:.0} MiB");
    let growth = (more_share / share).max(more_rss / rss);
    report.with_runs(1).at_most(
        "growth of either with ten times the VMs",
        growth,
        10.0,
        "×",
        &details,
    );
    Ok(())
}

/// The daemon's share of one core in percent, and its memory in MiB.
fn cost(vms: usize, hosts: &'static [&'static str]) -> Result<(f64, f64)> {
    let daemon = Daemon::start_with(hosts)?;
    let mut client = daemon.client()?;
    for number in 0..vms {
        let vm = json!({
            "meta": {"name": format!("vm-{number:03}")},
            "spec": {"run": "running", "cpus": 1, "memory": 256 << 20},
        });
        client.post("/v1/projects/default/vms", &vm)?;
    }
    let started = Instant::now();
    while measured(&daemon)? < vms {
        ensure!(started.elapsed() < TIMEOUT, "the VMs do not run");
        std::thread::sleep(Duration::from_millis(500));
    }
    std::thread::sleep(WARM_UP);
    let (from, ticks) = (Instant::now(), memory::cpu_ticks(&daemon)?);
    std::thread::sleep(WINDOW);
    let used = memory::cpu_ticks(&daemon)? - ticks;
    let used = Duration::from_millis(used * MILLIS_PER_TICK).as_secs_f64();
    let share = used / from.elapsed().as_secs_f64() * 100.0;
    Ok((share, memory::now(&daemon)? / 1024.0))
}

/// The number of VMs that have metrics.
fn measured(daemon: &Daemon) -> Result<usize> {
    let list = daemon.client()?.get("/v1/projects/default/vm-metrics")?;
    let items = list["items"].as_array().context("no list")?;
    Ok(items.iter().filter(|item| item["now"]["cpu"].is_number()).count())
}
