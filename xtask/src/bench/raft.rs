//! The replicated store compared with etcd, each with three members: durable commits, linearizable
//! reads and leader failover. One load generator drives both alternately with the same calls.

mod api;
mod cluster;
mod failover;
mod grpc;
mod load;
mod slow;

use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::calibration::fdatasync_rate;
use super::program;
use super::report::{Report, median, percentile};
use cluster::{Cluster, System};
use load::{Sample, Work};

/// Short alternating runs, because the disk's speed changes from one second to the next.
const ROUNDS: usize = 9;
const RUN_TIME: Duration = Duration::from_secs(1);
/// The latency added to each sync to simulate a slow disk.
const SYNC_DELAY: Duration = Duration::from_millis(2);
const LEADER_KILLS: usize = 10;

/// A load with its minimum rate and maximum p99 latency, both relative to etcd.
struct Goal {
    title: &'static str,
    work: Work,
    clients: usize,
    rate: f64,
    p99: Option<f64>,
}

const fn goal(
    title: &'static str,
    work: Work,
    clients: usize,
    rate: f64,
    p99: Option<f64>,
) -> Goal {
    Goal { title, work, clients, rate, p99 }
}

const GOALS: [Goal; 5] = [
    goal("commits of 3 members, 1 writer", Work::Write, 1, 2.0, Some(0.7)),
    goal("commits of 3 members, 64 writers", Work::Write, 64, 4.0, Some(0.5)),
    goal("commits of 3 members, 256 writers", Work::Write, 256, 5.0, Some(0.5)),
    goal("linearizable reads of 3 members, 1 reader", Work::Read, 1, 2.0, None),
    goal("linearizable reads of 3 members, 64 readers", Work::Read, 64, 3.0, None),
];
const SLOW_DISK_GOALS: [Goal; 3] = [
    goal("commits, 2 ms more for each sync, 1 writer", Work::Write, 1, 1.1, None),
    goal("commits, 2 ms more for each sync, 64 writers", Work::Write, 64, 1.2, None),
    goal("commits, 2 ms more for each sync, 256 writers", Work::Write, 256, 1.8, None),
];

pub fn measure(report: &mut Report) -> Result<()> {
    if Command::new("etcd").arg("--version").output().is_err() {
        println!("raft: etcd is not installed; skipped");
        return Ok(());
    }
    let member = program::path("member")?;
    let start = |delay| -> Result<[Cluster; 2]> {
        let novacron = Cluster::start(System::NovaCron(member.clone()), delay)?;
        Ok([novacron, Cluster::start(System::Etcd, delay)?])
    };
    let mut both = start(Duration::ZERO)?;
    compare(report, &both, &GOALS)?;
    measure_failovers(report, &mut both)?;
    drop(both);
    compare(report, &start(SYNC_DELAY)?, &SLOW_DISK_GOALS)?;
    Ok(())
}

fn compare(report: &mut Report, both: &[Cluster; 2], goals: &[Goal]) -> Result<()> {
    for goal in goals {
        let mut samples = [Vec::new(), Vec::new()];
        let mut disk = Vec::new();
        for _ in 0..ROUNDS {
            disk.push(fdatasync_rate()?);
            for (cluster, samples) in both.iter().zip(&mut samples) {
                let leader = cluster.clients[cluster.leader()?];
                samples.push(load::run(leader, goal.work, goal.clients, RUN_TIME)?);
            }
        }
        let [novacron, etcd] = &mut samples;
        let (our_rate, etcd_rate) = (rate(novacron), rate(etcd));
        let fdatasync = median(&mut disk);
        let details =
            format!("{our_rate:.0}/s against {etcd_rate:.0}/s; fdatasync {fdatasync:.0}/s");
        report.with_runs(ROUNDS).at_least(
            &format!("{} vs. etcd", goal.title),
            our_rate / etcd_rate,
            goal.rate,
            "×",
            &details,
        );
        if let Some(limit) = goal.p99 {
            let (our_p99, etcd_p99) = (p99(novacron), p99(etcd));
            let details = format!("{our_p99:.2} ms against {etcd_p99:.2} ms");
            report.with_runs(ROUNDS).at_most(
                &format!("{}, p99 vs. etcd", goal.title),
                our_p99 / etcd_p99,
                limit,
                "×",
                &details,
            );
        }
    }
    Ok(())
}

fn rate(samples: &[Sample]) -> f64 {
    median(&mut samples.iter().map(|sample| sample.calls_per_second).collect::<Vec<_>>())
}

fn p99(samples: &mut [Sample]) -> f64 {
    median(
        &mut samples.iter_mut().map(|sample| percentile(&mut sample.times, 99)).collect::<Vec<_>>(),
    )
}

/// Repeatedly kills the leader of each cluster.
fn measure_failovers(report: &mut Report, both: &mut [Cluster; 2]) -> Result<()> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..LEADER_KILLS {
        for (cluster, times) in both.iter_mut().zip(&mut times) {
            times.push(failover::measure(cluster)?);
        }
    }
    let [novacron, etcd] = times.map(|mut times| (median(&mut times), percentile(&mut times, 100)));
    let details = format!(
        "median of {LEADER_KILLS}, worst {:.0} ms; etcd {:.0} ms, worst {:.0} ms",
        novacron.1, etcd.0, etcd.1
    );
    report.with_runs(LEADER_KILLS).at_most(
        "kill -9 of the leader → first commit",
        novacron.0,
        1000.0,
        "ms",
        &details,
    );
    Ok(())
}
