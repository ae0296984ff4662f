//! How the cost of the backup engine grows with the size of a repository.

use std::fs::{self, File};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::create::text;
use super::daemon::Daemon;
use super::report::{Report, median};
use super::{memory, program};

const GIB: u32 = 1024;
const TIB: u32 = 1024 * GIB;
const SMALL_VM_MIB: u32 = 16;
const ROUNDS: usize = 9;
const COSTS: [(&str, &str); 3] = [("time", "s"), ("memory", "MiB"), ("requests", "requests")];

struct Repository(TempDir);

impl Repository {
    /// With a synthetic backup of each of the VMs `vm0`, `vm1` …, and a warm cache.
    fn generate(vms: u32, mib: u32) -> Result<Self> {
        let repository = Self(tempfile::tempdir()?);
        for vm in 0..vms {
            repository.run("generate", &format!("vm{vm}"), mib)?;
        }
        repository.run("backup", "small", SMALL_VM_MIB)?;
        rustix::fs::sync();
        Ok(repository)
    }

    fn run(&self, operation: &str, vm: &str, mib: u32) -> Result<Value> {
        program::run("repository", &[text(self.0.path())?, operation, vm, &mib.to_string()])
    }
}

fn median_of(runs: &[Value], cost: &str) -> Result<f64> {
    let values: Option<Vec<f64>> = runs.iter().map(|run| run[cost].as_f64()).collect();
    Ok(median(&mut values.with_context(|| format!("no {cost}"))?))
}

/// Reports the ratio of one cost between two series of runs.
fn compare(
    report: &mut Report,
    title: &str,
    runs: &[Vec<Value>; 2],
    (cost, unit): (&str, &str),
    goal: f64,
) -> Result<()> {
    let large = median_of(&runs[0], cost)?;
    let small = median_of(&runs[1], cost)?;
    let digits = if unit == "s" { 3 } else { 0 };
    let details = format!("{large:.digits$} against {small:.digits$} {unit}");
    report.with_runs(runs[0].len()).at_most(
        &format!("{title}: {cost}"),
        large / small,
        goal,
        "×",
        &details,
    );
    Ok(())
}

/// Runs `work` for side 0 and side 1 in turn, with the round's number.
fn alternate(
    rounds: usize,
    work: impl Fn(usize, usize) -> Result<Value>,
) -> Result<[Vec<Value>; 2]> {
    let mut runs = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        for (side, results) in runs.iter_mut().enumerate() {
            results.push(work(side, round)?);
        }
    }
    Ok(runs)
}

pub fn measure_growth(report: &mut Report) -> Result<()> {
    let disk_mib = [TIB, 100 * GIB];
    let sides = [Repository::generate(2, disk_mib[0])?, Repository::generate(2, disk_mib[1])?];

    let backups = alternate(ROUNDS, |side, round| {
        sides[side].run("backup", &format!("new{round}"), SMALL_VM_MIB)
    })?;
    let reads = alternate(ROUNDS, |side, _| sides[side].run("read", "small", 0))?;
    for (title, runs) in [("small backup", backups), ("first byte of a restore", reads)] {
        for cost in COSTS {
            compare(report, &format!("{title}, 2 TiB vs. 0.2 TiB stored"), &runs, cost, 1.5)?;
        }
    }

    let unchanged =
        alternate(ROUNDS, |side, _| sides[side].run("backup-unchanged", "vm0", disk_mib[side]))?;
    compare(report, "unchanged VM, 1 TiB vs. 100 GiB", &unchanged, COSTS[0], 2.0)?;
    let stored = median_of(&unchanged[0], "bytes")? / 1024.0;
    report.with_runs(ROUNDS).at_most(
        "unchanged VM of 1 TiB: stored",
        stored,
        1024.0,
        "KiB",
        "the backup object",
    );

    let sides = [Repository::generate(1, 200 * GIB)?, Repository::generate(1, 200 * GIB)?];
    sides[0].run("generate-changes", "vm0", 200 * GIB)?;
    let prunes = alternate(3, |side, _| sides[side].run("prune", "vm0", 0))?;
    compare(report, "prune of 30 restore points vs. one", &prunes, COSTS[0], 3.0)
}

pub fn measure_policy_run(report: &mut Report) -> Result<()> {
    let sides = [PolicySite::start(TIB)?, PolicySite::start(100 * GIB)?];
    let runs = alternate(ROUNDS, |side, _| sides[side].run_policy())?;
    for cost in [("time", "s"), ("CPU time", "s")] {
        compare(report, "policy run, 2 TiB vs. 0.2 TiB stored", &runs, cost, 1.5)?;
    }
    Ok(())
}

/// A daemon whose policy backs up a small VM to a generated repository, under the same key.
struct PolicySite {
    daemon: Daemon,
    _repository: Repository,
}

impl PolicySite {
    /// The repository has two disks of `disk_mib`.
    fn start(disk_mib: u32) -> Result<Self> {
        let repository = Repository::generate(2, disk_mib)?;
        let vault = repository.0.path().join("vault");
        let key = repository.0.path().join("key");

        // The daemon lists a small repository more often. A sparse file stands for the data that the
        // generated packs leave out.
        let padding = vault.join("namespaces/padding");
        fs::create_dir(&padding)?;
        File::create(padding.join("data"))?.set_len((2 * u64::from(disk_mib)) << 20)?;

        let site = Self { daemon: Daemon::start()?, _repository: repository };
        site.daemon.cli(&["repository", "create", "vault", "--path", text(&vault)?])?;
        site.daemon.cli(&["backup", "key", "import", text(&key)?])?;
        site.daemon.run("create web --cpus 1 --memory 64MiB --disk 16MiB --no-ssh-key")?;
        site.daemon.run(
            "backup policy create hourly --keep-last 1 --paused --scrub false --boot-test false",
        )?;

        // The first run fills the index cache. Each later one also deletes a backup.
        site.run_policy()?;
        Ok(site)
    }

    /// The CPU time includes the work that follows the run, until the daemon is idle.
    fn run_policy(&self) -> Result<Value> {
        let before = memory::cpu_time_with_children(self.daemon.pid())?;
        let started = Instant::now();
        self.daemon.run("backup policy run hourly")?;
        let time = started.elapsed();

        memory::wait_until_idle(&self.daemon)?;
        let cpu_time = memory::cpu_time_with_children(self.daemon.pid())?.saturating_sub(before);
        Ok(json!({"time": time.as_secs_f64(), "CPU time": cpu_time.as_secs_f64()}))
    }
}

pub fn measure_memory(report: &mut Report) -> Result<()> {
    let repository = Repository::generate(10, TIB)?;
    for (title, operation, vm, is_cold) in [
        ("backup", "backup", "warm", false),
        ("restore", "read", "small", false),
        ("backup with a cold cache", "backup", "cold", true),
        ("restore with a cold cache", "read", "small", true),
        ("prune with a cold cache", "prune", "small", true),
    ] {
        if is_cold {
            fs::remove_dir_all(repository.0.path().join("cache"))?;
        }

        let run = [repository.run(operation, vm, SMALL_VM_MIB)?];
        let details = format!("{:.1} s, {} requests", median_of(&run, "time")?, run[0]["requests"]);
        let title = format!("memory at 10 TiB: {title}");
        report.with_runs(1).at_most(&title, median_of(&run, "memory")?, 512.0, "MiB", &details);
    }
    Ok(())
}

pub fn measure_maintenance(report: &mut Report) -> Result<()> {
    for gib in [2, 20] {
        let repository = Repository::generate(0, 0)?;
        repository.run("backup", "web", gib * GIB)?;
        let scrub = repository.run("scrub", "web", 0)?;
        repository.run("keep-a-quarter", "web", gib * GIB)?;
        let repack = repository.run("prune", "web", 0)?;
        ensure!(repack["bytes"] != 0, "nothing was repacked");

        for (title, run) in [("scrub", [scrub]), ("repacking a quarter", [repack])] {
            let seconds = median_of(&run, "time")? / f64::from(gib);
            let details = format!("{:.0} MiB of memory", median_of(&run, "memory")?);
            report.with_runs(1).without_goal(
                &format!("{title} of {gib} GiB"),
                seconds,
                "s/GiB",
                &details,
            );
        }
    }
    Ok(())
}
