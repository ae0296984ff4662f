//! Resident memory of the daemon.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::daemon::Daemon;
use super::report::Report;
use super::stored;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_mins(1);
/// The unit of CPU time in `/proc` on all supported machines.
const TICK: Duration = Duration::from_millis(10);
/// A daemon is idle if it uses at most this many clock ticks between two polls.
const IDLE_TICKS: u64 = 1;

/// Resident set in KiB, once the daemon is idle and the value has stopped falling.
pub fn resident(daemon: &Daemon) -> Result<f64> {
    wait_until_idle(daemon)?;
    now(daemon)
}

/// Waits until the daemon uses almost no CPU time, and its memory has stopped falling.
pub fn wait_until_idle(daemon: &Daemon) -> Result<()> {
    let started = Instant::now();
    let (mut rss, mut ticks) = (now(daemon)?, cpu_ticks(daemon)?);
    loop {
        ensure!(started.elapsed() < TIMEOUT, "the daemon did not become idle");
        std::thread::sleep(POLL_INTERVAL);
        let (last_rss, last_ticks) = (rss, ticks);
        (rss, ticks) = (now(daemon)?, cpu_ticks(daemon)?);
        if rss >= last_rss && ticks - last_ticks <= IDLE_TICKS {
            return Ok(());
        }
    }
}

/// User and system time in clock ticks (proc(5): fields 14 and 15 of `stat`).
pub fn cpu_ticks(daemon: &Daemon) -> Result<u64> {
    sum_of_times(daemon.pid(), 2)
}

/// User and system time of a process, and of its children that have ended (fields 14 to 17).
pub fn cpu_time_with_children(pid: u32) -> Result<Duration> {
    Ok(TICK * u32::try_from(sum_of_times(pid, 4)?)?)
}

fn sum_of_times(pid: u32, count: usize) -> Result<u64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let (_, fields) = stat.rsplit_once(") ").context("no name in stat")?;
    fields.split(' ').skip(11).take(count).map(|ticks| Ok(ticks.parse::<u64>()?)).sum()
}

/// Resident set in KiB.
pub fn now(daemon: &Daemon) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", daemon.pid()))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse()?)
}

#[expect(clippy::cast_precision_loss, reason = "thousands of VMs")]
pub fn measure(report: &mut Report, daemon: &Daemon, idle: f64, vms: usize) -> Result<()> {
    report.with_runs(1).at_most("memory, idle", idle / 1024.0, 64.0, "MiB", "VmRSS");
    let filled = resident(daemon)?;
    let details = format!("{vms} VMs, {:.0} MiB in all", filled / 1024.0);
    report.with_runs(1).at_most(
        "memory per stopped VM",
        (filled - idle) / vms as f64,
        8.0,
        "KiB",
        &details,
    );
    Ok(())
}

/// The growth from 1,000 to 10,000 stopped VMs on 200 simulated nodes.
pub fn measure_growth(report: &mut Report) -> Result<()> {
    const FIRST: u16 = 1000;
    const ADDED: u16 = 9000;
    let daemon = Daemon::start_with(&["--sim", "200"])?;
    stored::fill(&daemon, FIRST.into())?;
    let before = resident(&daemon)?;
    stored::add(&daemon, "added", ADDED.into(), &json!({"cpus": 1, "memory": 64 << 20}))?;
    let after = resident(&daemon)?;
    let title = "memory per stopped VM, from 1,000 to 10,000 on 200 nodes";
    let details = format!("from {:.0} to {:.0} MiB", before / 1024.0, after / 1024.0);
    report.with_runs(1).at_most(title, (after - before) / f64::from(ADDED), 8.0, "KiB", &details);
    Ok(())
}
