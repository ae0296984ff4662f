//! The replicated store with three members, beside etcd with three: durable commits, linearizable reads, and
//! the time without a leader. Both are driven by the same calls from the same generator, in turn.

mod api;
mod cluster;
mod failover;
mod grpc;
mod load;
mod slow;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::calibration::fdatasync_rate;
use super::report::{Report, median, percentile};
use crate::tidy::root;
use cluster::{Cluster, System};
use load::{Seen, Work};

/// Each system gets a moment of each load in each round: the disk's speed changes from one second to the next.
const ROUNDS: usize = 9;
const MOMENT: Duration = Duration::from_secs(1);
/// What a slower disk takes longer for each sync.
const SLOWER: Duration = Duration::from_millis(2);
const LOSSES: usize = 10;

/// A load, and what members must reach of etcd's rate, and at most of its 99th percentile.
struct Goal {
    what: &'static str,
    work: Work,
    clients: usize,
    rate: f64,
    p99: Option<f64>,
}

const fn goal(what: &'static str, work: Work, clients: usize, rate: f64, p99: Option<f64>) -> Goal {
    Goal { what, work, clients, rate, p99 }
}

const GOALS: [Goal; 5] = [
    goal("commits of 3 members, 1 writer", Work::Write, 1, 1.3, Some(0.7)),
    goal("commits of 3 members, 64 writers", Work::Write, 64, 2.0, Some(0.5)),
    goal("commits of 3 members, 256 writers", Work::Write, 256, 2.0, Some(0.5)),
    goal("linearizable reads of 3 members, 1 reader", Work::Read, 1, 2.0, None),
    goal("linearizable reads of 3 members, 64 readers", Work::Read, 64, 3.0, None),
];
const SLOWER_GOALS: [Goal; 3] = [
    goal("commits, 2 ms more for each sync, 1 writer", Work::Write, 1, 1.1, None),
    goal("commits, 2 ms more for each sync, 64 writers", Work::Write, 64, 1.2, None),
    goal("commits, 2 ms more for each sync, 256 writers", Work::Write, 256, 1.8, None),
];

pub fn measure(report: &mut Report) -> Result<()> {
    if Command::new("etcd").arg("--version").output().is_err() {
        println!("raft: etcd is not installed; left out");
        return Ok(());
    }
    let member = build()?;
    let start = |delay| -> Result<[Cluster; 2]> {
        let ours = Cluster::start(System::NovaCron(member.clone()), delay)?;
        Ok([ours, Cluster::start(System::Etcd, delay)?])
    };
    let mut both = start(Duration::ZERO)?;
    compare(report, &both, &GOALS)?;
    losses(report, &mut both)?;
    drop(both);
    compare(report, &start(SLOWER)?, &SLOWER_GOALS)?;
    report.calibrate()
}

/// Builds the example that runs one Raft member as a process.
fn build() -> Result<PathBuf> {
    let cargo = Command::new(env!("CARGO"))
        .args(["build", "--quiet", "--release", "--features", "bench", "--example", "member"])
        .current_dir(root())
        .output()?;
    if !cargo.status.success() {
        bail!("member: {}", String::from_utf8_lossy(&cargo.stderr));
    }
    let daemon = super::daemon::binary();
    Ok(daemon.parent().context("no directory")?.join("examples/member"))
}

fn compare(report: &mut Report, both: &[Cluster; 2], goals: &[Goal]) -> Result<()> {
    for goal in goals {
        let mut seen = [Vec::new(), Vec::new()];
        let mut disk = Vec::new();
        for _ in 0..ROUNDS {
            disk.push(fdatasync_rate()?);
            for (cluster, seen) in both.iter().zip(&mut seen) {
                let leader = cluster.clients[cluster.leader()?];
                seen.push(load::run(leader, goal.work, goal.clients, MOMENT)?);
            }
        }
        let [ours, etcd] = &mut seen;
        let (our_rate, etcd_rate) = (rate(ours), rate(etcd));
        let fdatasync = median(&mut disk);
        let beside =
            format!("{our_rate:.0}/s against {etcd_rate:.0}/s; fdatasync {fdatasync:.0}/s");
        report.at_least(
            &format!("{}, of etcd", goal.what),
            our_rate / etcd_rate,
            goal.rate,
            "×",
            &beside,
        );
        if let Some(most) = goal.p99 {
            let (our_p99, etcd_p99) = (p99(ours), p99(etcd));
            let beside = format!("{our_p99:.2} ms against {etcd_p99:.2} ms");
            report.at_most(
                &format!("{}, p99, of etcd", goal.what),
                our_p99 / etcd_p99,
                most,
                "×",
                &beside,
            );
        }
    }
    Ok(())
}

fn rate(seen: &[Seen]) -> f64 {
    median(&mut seen.iter().map(|seen| seen.calls_per_second).collect::<Vec<_>>())
}

fn p99(seen: &mut [Seen]) -> f64 {
    median(&mut seen.iter_mut().map(|seen| percentile(&mut seen.times, 99)).collect::<Vec<_>>())
}

/// The leader of each is lost again and again.
fn losses(report: &mut Report, both: &mut [Cluster; 2]) -> Result<()> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..LOSSES {
        for (cluster, times) in both.iter_mut().zip(&mut times) {
            times.push(failover::measure(cluster)?);
        }
    }
    let [ours, etcd] = times.map(|mut times| (median(&mut times), percentile(&mut times, 100)));
    let beside = format!(
        "median of {LOSSES}, the worst {:.0} ms; etcd {:.0} ms, the worst {:.0} ms",
        ours.1, etcd.0, etcd.1
    );
    report.at_most("kill -9 of the leader → first commit", ours.0, 1000.0, "ms", &beside);
    Ok(())
}
