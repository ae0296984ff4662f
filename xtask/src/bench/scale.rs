//! One voter with a thousand workers: what their leases and the changes of their VMs cost it, and how soon a change
//! shows there. The workers' machines are simulated, in processes of their own; their certificates, connections,
//! stores, leases and agents are real.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::daemon::{Daemon, binary};
use super::report::{Report, percentile};
use super::{memory, stored};

/// Workers of one process.
const EACH: usize = 125;
/// VMs of each worker, and how many of these run.
const VMS: usize = 20;
const RUNNING: usize = 2;
/// In a second, of all workers together.
const CHANGES: f64 = 200.0;
const WINDOW: Duration = Duration::from_mins(1);
/// Between two looks whether the voter has come to rest, and by what it may still differ.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const STEADY: f64 = 0.05;
const WATCH: &str = "/v1/projects/default/vms?watch=true";

pub fn measure(report: &mut Report, workers: usize) -> Result<()> {
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string();
    let daemon = Daemon::start_with(vec!["--cluster-listen", address.leak()].leak())?;
    let mut fleets = fleets(&daemon, workers)?;
    stored::fill(&daemon, workers * (VMS - RUNNING))?;
    let spec = json!({"cpus": 1, "memory": 64 << 20, "run": "running"});
    stored::add(&daemon, "up", workers * RUNNING, &spec)?;
    all_run(&daemon, workers * RUNNING)?;
    let quiet = at_rest(&daemon)?;
    let share = CHANGES / f64::from(u32::try_from(fleets.len())?);
    for fleet in &mut fleets {
        fleet.change(share)?;
    }
    let (busy, mut delays) = observe(&daemon)?;
    // The voter is a node, too, and its few guests are real.
    daemon.cli(&["node", "stop-guests", "--force", "--timeout", "1s", "--yes"])?;
    let rate = f64::from(u32::try_from(delays.len())?) / WINDOW.as_secs_f64();
    ensure!(rate > 0.95 * CHANGES, "only {rate:.0} changes a second have come to the voter");
    let beside = format!(
        "{workers} workers, {} VMs, {} changes in a minute; {quiet:.2} without changes",
        workers * VMS,
        delays.len()
    );
    report.at_most("voter of many workers, cores in use", busy, 1.0, "", &beside);
    let set = memory::now(&daemon)? / 1024.0;
    report.at_most("voter of many workers, memory", set, 1024.0, "MiB", "VmRSS");
    let (p50, p99) = (percentile(&mut delays, 50), percentile(&mut delays, 99));
    let beside = format!("median {p50:.0} ms");
    report.at_most("change of a guest → watch at the voter, p99", p99, 1000.0, "ms", &beside);
    Ok(())
}

/// A process with many workers; ends with its input.
struct Fleet {
    process: Child,
    orders: Option<ChildStdin>,
    _keys: TempDir,
}

impl Fleet {
    fn change(&mut self, each_second: f64) -> Result<()> {
        let orders = self.orders.as_mut().context("a fleet has no input")?;
        Ok(writeln!(orders, "{each_second}")?)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.orders = None;
        let _ended = self.process.wait();
    }
}

fn fleets(daemon: &Daemon, workers: usize) -> Result<Vec<Fleet>> {
    let mut fleets = Vec::new();
    for first in (0..workers).step_by(EACH) {
        let mut client = daemon.client()?;
        let keys = tempfile::tempdir()?;
        let mut tokens = String::new();
        for number in first..workers.min(first + EACH) {
            let meta = json!({"name": format!("worker-{number}")});
            let spec = json!({"role": "worker", "loopback": true});
            let made = client.post("/v1/join-tokens", &json!({"meta": meta, "spec": spec}))?;
            tokens += made["secret"].as_str().context("a token without a secret")?;
            tokens.push('\n');
        }
        let file = keys.path().join("tokens");
        fs::write(&file, tokens)?;
        let mut process = Command::new(binary())
            .arg("fleet")
            .arg("--tokens")
            .arg(&file)
            .arg("--dir")
            .arg(keys.path())
            .args(["--number", &(first / EACH).to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let orders = process.stdin.take();
        let said = process.stdout.take().context("a fleet has no output")?;
        fleets.push(Fleet { process, orders, _keys: keys });
        let mut line = String::new();
        BufReader::new(said).read_line(&mut line)?;
        println!("{first} + {}", line.trim());
    }
    Ok(fleets)
}

/// Waits until so many guests run: those that start later would never change.
fn all_run(daemon: &Daemon, count: usize) -> Result<()> {
    let mut running = BTreeSet::new();
    daemon.client()?.watch(WATCH, |vm| {
        let vm: Value = serde_json::from_str(vm).unwrap_or_default();
        if vm["status"]["state"] == "running" {
            running.insert(vm["meta"]["name"].to_string());
        }
        running.len() == count
    })
}

/// Cores that the daemon uses within a time.
fn cores(daemon: &Daemon, window: Duration) -> Result<f64> {
    let before = memory::cpu_ticks(daemon)?;
    std::thread::sleep(window);
    let ticks = u32::try_from(memory::cpu_ticks(daemon)? - before)?;
    Ok(f64::from(ticks) / 100.0 / window.as_secs_f64())
}

/// The same once it does not fall any more.
fn at_rest(daemon: &Daemon) -> Result<f64> {
    let mut before = cores(daemon, POLL_INTERVAL)?;
    loop {
        let now = cores(daemon, POLL_INTERVAL)?;
        if now > before - STEADY {
            return Ok(now);
        }
        before = now;
    }
}

/// Cores in use, and how long each change took to show, in milliseconds.
fn observe(daemon: &Daemon) -> Result<(f64, Vec<f64>)> {
    let (begun, over) = (AtomicBool::new(false), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let watching = scope.spawn(|| {
            let mut delays = Vec::new();
            let client = daemon.client()?;
            client.watch(WATCH, |vm| {
                delays.extend(age(vm).filter(|_| begun.load(Ordering::Relaxed)));
                over.load(Ordering::Relaxed)
            })?;
            Ok::<_, anyhow::Error>(delays)
        });
        // The watch begins with all VMs.
        std::thread::sleep(POLL_INTERVAL);
        begun.store(true, Ordering::Relaxed);
        let busy = cores(daemon, WINDOW);
        over.store(true, Ordering::Relaxed);
        let delays = watching.join().map_err(|_| anyhow!("the watcher panicked"))??;
        Ok((busy?, delays))
    })
}

/// How long ago a guest called itself after the time.
fn age(vm: &str) -> Option<f64> {
    let (_, told) = vm.split_once(r#""hostname":"at-"#)?;
    let told: u64 = told.split('"').next()?.parse().ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_millis();
    let age = u32::try_from(now.checked_sub(told.into())?).ok()?;
    Some(f64::from(age))
}
