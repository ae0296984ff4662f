//! Samples the resources of the voter that is never killed, and compares the first quarter of the
//! run with the last.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::cluster::{Cluster, SPARED};
use super::host;
use crate::bench::report::median;

/// No workload's period is a multiple of it, so the samples cover all their phases.
const INTERVAL: Duration = Duration::from_millis(3700);
const GROWTH_MAX: f64 = 1.1;
const LATENCY: &str = "request latency, relative";
const LATENCY_REQUESTS: usize = 15;
const MIB: f64 = 1024.0 * 1024.0;

type Series = BTreeMap<&'static str, Vec<f64>>;

pub fn watch(cluster: &Cluster, end: Instant) -> Result<()> {
    let mut series = Series::from([(LATENCY, Vec::new())]);
    while Instant::now() < end {
        for (name, value) in sample(cluster)? {
            series.entry(name).or_default().push(value);
        }
        std::thread::sleep(INTERVAL);
    }
    check(&series)
}

#[expect(clippy::cast_precision_loss, reason = "small counts and sizes")]
fn sample(cluster: &Cluster) -> Result<Vec<(&'static str, f64)>> {
    let pid = cluster.lab.pid(SPARED)?;
    let data = cluster.lab.data(SPARED);
    let mebibytes = |file: &Path| fs::metadata(file).map_or(0.0, |file| file.len() as f64 / MIB);
    let processes = host::processes(&data, pid);
    let store = host::entries(&data.join("store"));
    let proxy = processes.iter().find(|process| process.name == "novacron-proxy");
    let proxy = proxy.context("the load balancer has no process")?.pid;
    let descriptors = |pid| fs::read_dir(format!("/proc/{pid}/fd")).map(|open| open.count() as f64);
    let mut values = vec![
        ("memory, MiB", status_field(pid, "VmRSS:")? / 1024.0),
        ("threads", status_field(pid, "Threads:")?),
        ("file descriptors", descriptors(pid)?),
        ("proxy's memory, MiB", status_field(proxy, "VmRSS:")? / 1024.0),
        ("proxy's file descriptors", descriptors(proxy)?),
        ("processes", processes.len() as f64),
        ("links", host::links(&processes).len() as f64),
        ("nftables rules", host::nftables_rules(&processes).len() as f64),
        ("store, MiB", store.iter().map(|file| mebibytes(file)).sum()),
        ("store's snapshot, MiB", mebibytes(&data.join("store/snapshot"))),
    ];
    // The other voter may be down.
    values.extend(relative_latency(cluster).ok().map(|ratio| (LATENCY, ratio)));
    Ok(values)
}

fn status_field(pid: u32, name: &str) -> Result<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    Ok(line.context("the process has exited")?.trim().trim_end_matches(" kB").parse()?)
}

/// The time for a page of VMs, relative to a voter that is restarted every few minutes. The
/// machine's own speed changes by more than the limit within an hour.
fn relative_latency(cluster: &Cluster) -> Result<f64> {
    let mut clients = [cluster.client(SPARED)?, cluster.client("b")?];
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..LATENCY_REQUESTS {
        for (client, times) in clients.iter_mut().zip(&mut times) {
            let started = Instant::now();
            let (status, _) = client.exchange("GET", "/v1/projects/default/vms?limit=10", None)?;
            ensure!(status == 200, "status {status}");
            times.push(started.elapsed().as_secs_f64());
        }
    }
    let [spared, restarted] = times.map(|mut times| median(&mut times));
    Ok(spared / restarted)
}

/// Prints the mean of each quarter. A value that is never above zero has not been measured.
fn check(series: &Series) -> Result<()> {
    let mut grown = Vec::new();
    for (name, values) in series {
        let quarters = [0, 1, 2, 3].map(|quarter| {
            trimmed_mean(&values[quarter * values.len() / 4..(quarter + 1) * values.len() / 4])
        });
        let [first, .., last] = quarters;
        println!("soak: {name}: {quarters:.2?}, {:+.1} %", (last / first - 1.0) * 100.0);
        let is_steady = first > 0.0 && last <= first * GROWTH_MAX;
        grown.extend((!is_steady).then(|| format!("{name} from {first:.2} to {last:.2}")));
    }
    ensure!(grown.is_empty(), "these have grown: {}", grown.join("; "));
    Ok(())
}

/// Without the lowest and the highest twentieth. A median would jump with a guest that is on the
/// node half of the time.
#[expect(clippy::cast_precision_loss, reason = "hundreds of samples")]
fn trimmed_mean(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let kept = &sorted[sorted.len() / 20..sorted.len() - sorted.len() / 20];
    kept.iter().sum::<f64>() / kept.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_leak_fails_and_a_cycle_or_a_spike_does_not() {
        let passes = |value: fn(f64) -> f64| {
            let values = (0..400).map(f64::from).map(value).collect();
            check(&Series::from([("descriptors", values)])).is_ok()
        };
        assert!(passes(|time| 100.0 + time % 50.0));
        assert!(passes(|time| if time > 397.0 { 9000.0 } else { 100.0 }));
        assert!(!passes(|time| 100.0 + time / 25.0));
        assert!(!passes(|_| 0.0));
    }
}
