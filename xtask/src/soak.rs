//! The soak test: all subsystems work together for an hour on the release binary, while daemons are
//! killed. Nothing may grow, every task must finish, and deleting everything must leave nothing.

mod cluster;
mod growth;
mod host;
mod outages;
mod workloads;

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use novacron_lab::Lab;

use crate::bench::daemon::binary;
use cluster::{Cluster, wait_until};
use outages::Outages;
use workloads::WORKLOADS;

#[derive(clap::Args)]
pub struct Args {
    /// The length of the measured part. A short run can fail on growth that levels off later.
    #[arg(long, default_value_t = 60)]
    minutes: u64,
}

pub fn run(args: &Args) -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "network namespaces need root");
    let dir = tempfile::tempdir()?;
    let lab_dir = dir.path().join("lab");
    let mut lab = Lab::create(&lab_dir, "novacron-soak", &binary(), false)?;
    let result = Cluster::start(&mut lab, &lab_dir)
        .and_then(|cluster| soak(&mut lab, &cluster, Duration::from_mins(args.minutes)));
    if result.is_err() {
        let logs = dir.keep();
        for node in cluster::NODES {
            // The node may not have started.
            let _ = std::fs::copy(lab.log(node), logs.join(format!("{node}.log")));
        }
        println!("soak: the daemons' logs are in {}", logs.display());
    }
    lab.down()?;
    result
}

fn soak(lab: &mut Lab, cluster: &Cluster, length: Duration) -> Result<()> {
    let before = cluster.inventory()?;
    workloads::create_objects(cluster)?;
    println!("soak: running for {} minutes", length.as_secs() / 60);
    let mut problems = run_workloads(lab, cluster, Instant::now() + length)?;
    let finished = cluster.wait_for_tasks();
    let cleaned = workloads::delete_objects(cluster).and_then(|()| {
        wait_until(|| {
            let mut left = cluster.inventory()?;
            for line in &before {
                if let Some(position) = left.iter().position(|other| other == line) {
                    left.remove(position);
                }
            }
            ensure!(left.is_empty(), "deleting everything has left {left:#?}");
            Ok(())
        })
    });
    let errors = [finished, cleaned, cluster.check_logs()].into_iter().filter_map(Result::err);
    problems.extend(errors.map(|error| format!("{error:#}")));
    ensure!(problems.is_empty(), "the soak test has failed:\n{}", problems.join("\n"));
    println!("soak: passed");
    Ok(())
}

/// Returns a line for each problem.
fn run_workloads(lab: &mut Lab, cluster: &Cluster, end: Instant) -> Result<Vec<String>> {
    let outages = &Outages::default();
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for workload in WORKLOADS {
            threads.push(scope.spawn(move || workload.repeat(cluster, outages, end)));
        }
        threads.push(scope.spawn(|| workloads::hold_watch(cluster, end)));
        threads.push(scope.spawn(|| growth::watch(cluster, end)));
        outages.kill_daemons(lab, end)?;
        let results = threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow!("a thread has panicked"))));
        Ok(results.filter_map(Result::err).map(|error| format!("{error:#}")).collect())
    })
}
