//! One voter with a thousand workers: the cost of their leases and VM updates, and the update
//! latency.

use std::fmt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::json;

use super::daemon::{Daemon, binary};
use super::http::Client;
use super::report::{Report, percentile};
use super::{memory, stored, workers};

/// The VMs on each worker, and how many of them run.
const VMS: usize = 20;
const RUNNING: usize = 2;
/// The total for all workers.
const CHANGES_PER_SECOND: f64 = 200.0;
const WINDOW: Duration = Duration::from_mins(1);
/// The interval between idle checks, and the drop in cores that still counts as steady.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const STEADY: f64 = 0.05;
const WATCH: &str = "/v1/projects/default/vms?watch=true";

/// What one run has cost the voter.
pub struct Load {
    /// The cores in use before the guests change.
    idle_cores: f64,
    /// The cores in use while they change.
    pub busy_cores: f64,
    /// The commits while they change.
    pub commits: u32,
    memory_mib: f64,
    /// The latency of each change.
    delays_ms: Vec<f64>,
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { idle_cores, busy_cores, commits, .. } = self;
        write!(f, "{busy_cores:.2} cores and {commits} commits; {idle_cores:.2} without changes")
    }
}

pub fn measure(report: &mut Report, workers: usize) -> Result<()> {
    let mut load = run(&binary(), workers)?;

    let details = format!(
        "{workers} workers, {} VMs, {} changes in a minute; {:.2} without changes",
        workers * VMS,
        load.delays_ms.len(),
        load.idle_cores
    );
    let title = "voter with many workers, cores in use";
    report.with_runs(1).at_most(title, load.busy_cores, 1.0, "", &details);

    let title = "voter with many workers, memory";
    report.with_runs(1).at_most(title, load.memory_mib, 1024.0, "MiB", "VmRSS");

    let title = "change of a guest → watch at the voter, p99";
    let details = format!("median {:.0} ms", percentile(&mut load.delays_ms, 50));
    report.with_runs(1).at_most(title, percentile(&mut load.delays_ms, 99), 1000.0, "ms", &details);
    Ok(())
}

/// Runs a voter and its workers from `program`.
pub fn run(program: &Path, workers: usize) -> Result<Load> {
    let daemon = workers::start_voter(program)?;
    let mut processes = workers::spawn(&daemon, workers)?;
    stored::fill(&daemon, workers * (VMS - RUNNING))?;
    let spec = json!({"cpus": 1, "memory": 64 << 20, "run": "running"});
    stored::add(&daemon, "up", workers * RUNNING, &spec)?;

    // Guests that start later would never be updated.
    stored::wait_for_state(&daemon, workers * RUNNING, "running")?;
    let idle_cores = idle_cores(&daemon)?;

    let before_changes = revision(daemon.client()?)?;
    let share = CHANGES_PER_SECOND / f64::from(u32::try_from(processes.len())?);
    for process in &mut processes {
        process.set_change_rate(share)?;
    }
    let (busy_cores, delays_ms) = observe(&daemon)?;
    let commits = u32::try_from(revision(daemon.client()?)? - before_changes)?;

    // The voter is a node, too, and its few guests are real.
    daemon.cli(&["node", "stop-guests", "--force", "--timeout", "1s", "--yes"])?;

    let rate = f64::from(u32::try_from(delays_ms.len())?) / WINDOW.as_secs_f64();
    ensure!(
        rate > 0.95 * CHANGES_PER_SECOND,
        "only {rate:.0} changes per second reached the voter"
    );
    let memory_mib = memory::now(&daemon)? / 1024.0;
    Ok(Load { idle_cores, busy_cores, commits, memory_mib, delays_ms })
}

/// The store's revision, which each commit raises by one.
pub fn revision(mut client: Client) -> Result<u64> {
    client.get("/v1/projects")?["revision"].as_u64().context("a list without a revision")
}

/// The cores that the daemon uses during `window`.
fn cores(daemon: &Daemon, window: Duration) -> Result<f64> {
    let before = memory::cpu_ticks(daemon)?;
    std::thread::sleep(window);
    let ticks = u32::try_from(memory::cpu_ticks(daemon)? - before)?;
    Ok(f64::from(ticks) / 100.0 / window.as_secs_f64())
}

/// The cores in use once the value has stopped falling.
fn idle_cores(daemon: &Daemon) -> Result<f64> {
    let mut before = cores(daemon, POLL_INTERVAL)?;
    loop {
        let now = cores(daemon, POLL_INTERVAL)?;
        if now > before - STEADY {
            return Ok(now);
        }
        before = now;
    }
}

/// The cores in use, and the latency of each change in milliseconds.
fn observe(daemon: &Daemon) -> Result<(f64, Vec<f64>)> {
    let (recording, finished) = (AtomicBool::new(false), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let watching = scope.spawn(|| {
            let mut delays = Vec::new();
            let client = daemon.client()?;
            client.watch(WATCH, |vm| {
                delays.extend(age(vm).filter(|_| recording.load(Ordering::Relaxed)));
                finished.load(Ordering::Relaxed)
            })?;
            Ok::<_, anyhow::Error>(delays)
        });
        // Skip the initial list of all VMs.
        std::thread::sleep(POLL_INTERVAL);
        recording.store(true, Ordering::Relaxed);
        let busy = cores(daemon, WINDOW);
        finished.store(true, Ordering::Relaxed);
        let delays = watching.join().map_err(|_| anyhow!("the watcher panicked"))??;
        Ok((busy?, delays))
    })
}

/// Milliseconds since the timestamp that a guest put in its hostname.
fn age(vm: &str) -> Option<f64> {
    let (_, timestamp) = vm.split_once(r#""hostname":"at-"#)?;
    let timestamp: u64 = timestamp.split('"').next()?.parse().ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_millis();
    let age = u32::try_from(now.checked_sub(timestamp.into())?).ok()?;
    Some(f64::from(age))
}
