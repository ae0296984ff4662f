//! What a cluster costs in CPU time and commits, against the last release on the same machine.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use novacron_lab::Lab;
use tempfile::TempDir;

use super::daemon::binary;
use super::http::Client;
use super::report::{RUNS, Report, median};
use super::{memory, scale};
use crate::tidy::root;

const COMMIT: &str = "93c30884";
const VERSION: &str = "0.4.0";
const GOAL: f64 = 1.1;

const VOTERS: [&str; 3] = ["a", "b", "c"];
const IDLE_VMS: usize = 6;
/// Covers the first probes and reports of the nodes.
const WARM_UP: Duration = Duration::from_secs(30);
const WINDOW: Duration = Duration::from_secs(30);
/// A round of many workers takes several minutes.
const WORKER_ROUNDS: usize = 3;

/// The optimized binaries of this checkout and of the release. The latter is built if it is missing.
fn programs() -> Result<[PathBuf; 2]> {
    let mut build = Command::new(root().join("setup/previous-release"));
    let output = build.args([COMMIT, "--optimized"]).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "release {VERSION} was not built");
    Ok([binary(), String::from_utf8(output.stdout)?.trim().into()])
}

/// Reports the ratio of the medians of this checkout's values and the release's.
fn compare(report: &mut Report, title: &str, values: [Vec<f64>; 2], unit: &str, digits: usize) {
    let runs = values[0].len();
    let [own, released] = values.map(|mut values| median(&mut values));

    let details = format!("{own:.digits$} against {released:.digits$} {unit}");
    let title = format!("{title} vs. {VERSION}");
    report.with_runs(runs).at_most(&title, own / released, GOAL, "×", &details);
}

pub fn measure_idle(report: &mut Report) -> Result<()> {
    if !rustix::process::geteuid().is_root() {
        println!("release-idle: skipped, because network namespaces need root");
        return Ok(());
    }

    // Idle clusters do not disturb each other, so both are measured at the same time.
    let [own, released] = programs()?;
    let clusters =
        [IdleCluster::start("novacron-new", &own)?, IdleCluster::start("novacron-old", &released)?];
    std::thread::sleep(WARM_UP);

    let revisions = [clusters[0].revision()?, clusters[1].revision()?];
    let mut percents = [Vec::new(), Vec::new()];
    for _ in 0..RUNS {
        let started = Instant::now();
        let before = [clusters[0].cpu_time()?, clusters[1].cpu_time()?];
        std::thread::sleep(WINDOW);

        for (side, cluster) in clusters.iter().enumerate() {
            let used = cluster.cpu_time()?.saturating_sub(before[side]);
            percents[side].push(100.0 * used.div_duration_f64(started.elapsed()));
        }
    }
    compare(report, "CPU time of three idle voters", percents, "% of a core", 2);

    // The release may make no commit at all, so there is no ratio.
    let own = f64::from(u32::try_from(clusters[0].revision()? - revisions[0])?);
    let released = f64::from(u32::try_from(clusters[1].revision()? - revisions[1])?);
    let details = format!("{VERSION} made {released}");
    report.with_runs(1).at_most("commits of three idle voters", own, GOAL * released, "", &details);
    Ok(())
}

pub fn measure_workers(report: &mut Report, workers: usize) -> Result<()> {
    let programs = programs()?;
    let mut loads = [Vec::new(), Vec::new()];
    for _ in 0..WORKER_ROUNDS {
        for (side, program) in programs.iter().enumerate() {
            let load = scale::run(program, workers)?;
            println!("{}: {load}", program.display());
            loads[side].push(load);
        }
    }

    let busy_cores = select(&loads, |load| load.busy_cores);
    compare(report, "CPU time of a voter with many workers", busy_cores, "cores", 2);
    let commits = select(&loads, |load| load.commits.into());
    compare(report, "commits of that voter", commits, "commits", 0);
    Ok(())
}

/// One value of each run, for both builds.
fn select(loads: &[Vec<scale::Load>; 2], value: fn(&scale::Load) -> f64) -> [Vec<f64>; 2] {
    loads.each_ref().map(|loads| loads.iter().map(value).collect())
}

/// Three voters with HA guests on a shared pool. Dropping it stops them all.
struct IdleCluster {
    /// `None` only while it is dropped.
    lab: Option<Lab>,
    dir: TempDir,
}

impl IdleCluster {
    fn start(name: &str, program: &Path) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let lab = Lab::create(&dir.path().join("lab"), name, program, false)?;
        let mut cluster = Self { lab: None, dir };
        let lab = cluster.lab.insert(lab);
        lab.form(VOTERS.len())?;

        let pool = cluster.dir.path().join("pool");
        std::fs::create_dir(&pool)?;
        lab.run("a", &["pool", "create", "nfs", "--shared", "--path", &pool.to_string_lossy()])?;

        for number in 0..IDLE_VMS {
            let line = format!(
                "vm create vm{number} --pool nfs --ha restart --cpus 1 --memory 64MiB --disk 1GiB"
            );
            lab.run("a", &line.split(' ').collect::<Vec<_>>())?;
            lab.run("a", &["start", &format!("vm{number}")])?;
        }
        Ok(cluster)
    }

    fn lab(&self) -> Result<&Lab> {
        self.lab.as_ref().context("the cluster has stopped")
    }

    /// That of all daemons, and of the tools that they have run.
    fn cpu_time(&self) -> Result<Duration> {
        let lab = self.lab()?;
        VOTERS.iter().map(|voter| memory::cpu_time_with_children(lab.pid(voter)?)).sum()
    }

    fn revision(&self) -> Result<u64> {
        scale::revision(Client::connect(&self.lab()?.data("a").join("api.sock"))?)
    }
}

impl Drop for IdleCluster {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.lab.take().map(Lab::down) {
            eprintln!("cannot stop a cluster: {error}");
        }
    }
}
