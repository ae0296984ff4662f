//! Whole-system benchmarks. A run stores its results and updates their tables in the manual.
//!
//! Machines differ and drift, so each result is reported next to a baseline that was measured
//! alternately with it (A B A B …), and next to the disk's fdatasync rate.

mod autoscaling;
mod backup;
mod ca_rotation;
mod calibration;
mod clone;
mod cluster_size;
mod commits;
mod comparisons;
mod console;
mod containers;
mod create;
pub mod daemon;
mod encrypted_volume;
mod failover;
mod heartbeats;
mod hotplug;
pub mod http;
mod import;
mod large_snapshot;
mod libvirt;
mod lists;
mod machine_cpu;
mod mass_failover;
mod mass_start;
mod memory;
mod metrics;
mod migration;
mod migration_estimate;
mod network;
pub mod pages;
mod placement;
mod plain_qemu;
mod previous_release;
mod program;
mod provenance;
mod proxy;
mod qmp;
mod raft;
mod recovery;
mod replication;
pub mod report;
mod repository;
mod results;
mod san;
mod scale;
mod sites;
mod snapshot;
mod start;
pub mod stored;
mod tenants;
mod terraform;
mod tsdb;
mod volume_move;
mod vsphere;
mod warm_import;
pub mod workers;

use std::fs;

use anyhow::{Result, ensure};

use crate::tidy::root;
use daemon::Daemon;
use report::Report;
use results::{Profile, Provenance, Results};

const DEFAULT_VMS: usize = 10_000;
const DEFAULT_WORKERS: usize = 1000;

#[derive(clap::Args)]
pub struct Args {
    /// Only the benchmarks with these names, or else whose names contain them. The others keep
    /// their results.
    names: Vec<String>,
    /// How many VMs are stored for the lists. With another number, no result is stored.
    #[arg(long, default_value_t = DEFAULT_VMS)]
    vms: usize,
    /// How many workers the single voter serves, with twenty VMs each. With another number, no
    /// result is stored.
    #[arg(long, default_value_t = DEFAULT_WORKERS)]
    workers: usize,
    /// How often each backup benchmark is repeated.
    #[arg(long, default_value_t = report::RUNS)]
    backup_rounds: usize,
}

/// A name, and the function that measures the results of that name.
type Benchmark = (&'static str, fn(&mut Report, &Args) -> Result<()>);

const BENCHMARKS: &[Benchmark] = &[
    ("create", |report, _| create::measure(report)),
    ("mass-start", |report, _| mass_start::measure(report)),
    ("clone", |report, _| clone::measure(report)),
    ("import", |report, _| import::measure(report)),
    ("import-plans", |report, _| warm_import::measure(report)),
    ("autoscaling-replay", |report, _| autoscaling::replay(report)),
    ("autoscaling-warm", |report, _| autoscaling::warm_member(report)),
    ("autoscaling-estimate", |report, _| migration_estimate::measure(report)),
    ("snapshot", |report, _| snapshot::measure(report)),
    ("snapshot-large", |report, _| large_snapshot::measure(report)),
    ("backup-restic", |report, args| backup::against_restic(report, args.backup_rounds)),
    ("backup-latency", |report, args| backup::s3::measure_latency(report, args.backup_rounds)),
    ("backup-large", |report, _| report.repeat(backup::memory)),
    ("backup-instant", |report, args| backup::instant_restore(report, args.backup_rounds)),
    ("repository-growth", |report, _| repository::measure_growth(report)),
    ("repository-policy", |report, _| repository::measure_policy_run(report)),
    ("repository-memory", |report, _| repository::measure_memory(report)),
    ("repository-maintenance", |report, _| repository::measure_maintenance(report)),
    ("encrypted-volume", |report, _| encrypted_volume::measure(report)),
    ("hotplug", |report, _| hotplug::measure(report)),
    ("commits", |report, _| commits::measure(report)),
    ("raft", |report, _| raft::measure(report)),
    ("placement", |report, _| placement::rate(report)),
    ("packing", |report, _| placement::quality(report)),
    ("start", |report, _| start::empty(report)),
    ("stored-vms", |report, args| report.repeat(|report| measure_stored_vms(report, args.vms))),
    ("memory-growth", |report, _| report.repeat(memory::measure_growth)),
    ("migration", |report, _| migration::measure(report)),
    ("migration-cpu", |report, _| migration::measure_cpu(report)),
    ("migration-trusted", |report, _| migration::measure_trusted(report)),
    ("scale", |report, args| report.repeat(|report| scale::measure(report, args.workers))),
    ("release-idle", |report, _| previous_release::measure_idle(report)),
    ("release-workers", |report, args| previous_release::measure_workers(report, args.workers)),
    ("cluster-size", |report, _| cluster_size::measure(report)),
    ("failover", |report, _| failover::measure(report)),
    ("mass-failover", |report, _| mass_failover::measure(report)),
    ("ca-rotation", |report, _| ca_rotation::measure(report)),
    ("network-throughput", |report, _| network::measure_throughput(report)),
    ("network-encryption", |report, _| network::measure_encryption(report)),
    ("network-rules", |report, _| network::measure_rule_changes(report)),
    ("network-outage", |report, _| report.repeat(network::measure_outages)),
    ("tenants", |report, _| tenants::measure(report)),
    ("terraform", |report, _| terraform::measure(report)),
    ("metrics", |report, _| report.repeat(metrics::measure)),
    ("recovery", |report, _| recovery::measure(report)),
    ("containers", |report, _| containers::measure(report)),
    ("vsphere", |report, _| report.repeat(vsphere::measure)),
    ("volume-move", |report, _| volume_move::measure(report)),
    ("replication-power-cuts", |report, _| replication::measure_power_cuts(report)),
    ("replication-leader-cuts", |report, _| replication::measure_leader_cuts(report)),
    ("replication-writes", |report, _| report.repeat(replication::measure_writes)),
    ("sites-power-cuts", |report, _| sites::measure_power_cuts(report)),
    ("sites-planned", |report, _| sites::measure_planned_failovers(report)),
    ("sites-failback", |report, _| sites::cost::measure_failback(report)),
    ("sites-cycles", |report, _| sites::cost::measure_cycles(report)),
    ("sites-writes", |report, _| sites::cost::measure_writes(report)),
    ("sites-points", |report, _| sites::cost::measure_with_points(report)),
    ("san-growth", |report, _| report.repeat(san::measure_growth)),
    ("san-creation", |report, _| san::measure_creation(report)),
    ("tsdb", |report, _| report.repeat(tsdb::measure)),
    ("proxy-load", |report, _| proxy::measure_load(report)),
    ("proxy-threads", |report, _| proxy::measure_threads(report)),
    ("proxy-floods", |report, _| proxy::measure_floods(report)),
    ("console", |report, _| console::measure(report)),
];

pub fn run(args: &Args) -> Result<()> {
    let root = root();
    let selected = select(&args.names)?;
    let mut results = Results::load(&root)?;
    let commit = provenance::commit(&root, &daemon::binary())?;
    let has_default_sizes = args.vms == DEFAULT_VMS && args.workers == DEFAULT_WORKERS;
    for (name, measure) in selected {
        let provenance = Provenance {
            commit: commit.clone(),
            // That of `daemon::binary`, and of the programs that contain the measured code.
            profile: Profile::Release,
            machine: provenance::machine()?,
        };
        let mut report = Report::new(name, provenance);
        measure(&mut report, args)?;
        // After each benchmark, so that a later failure loses nothing.
        if has_default_sizes {
            results.update(report.into_entries());
            results.save(&root)?;
            for (path, text) in pages::generate(&root)? {
                fs::write(root.join(path), text)?;
            }
        }
    }
    Ok(())
}

/// The benchmarks that `patterns` name, wholly or else in part; all if there is no pattern.
fn select(patterns: &[String]) -> Result<Vec<Benchmark>> {
    let names: Vec<&str> = BENCHMARKS.iter().map(|(name, _)| *name).collect();
    for pattern in patterns {
        let is_known = names.iter().any(|name| name.contains(pattern));
        ensure!(is_known, "no benchmark matches \"{pattern}\"; choose from {}", names.join(", "));
    }
    let matches = |name: &str, pattern: &str| {
        if names.contains(&pattern) { name == pattern } else { name.contains(pattern) }
    };
    let is_selected =
        |name: &str| patterns.is_empty() || patterns.iter().any(|pattern| matches(name, pattern));
    Ok(BENCHMARKS.iter().copied().filter(|(name, _)| is_selected(name)).collect())
}

/// The memory, the lists and the start of a daemon that stores many VMs.
fn measure_stored_vms(report: &mut Report, vms: usize) -> Result<()> {
    // Ten simulated hosts have enough capacity for these VMs.
    let mut daemon = Daemon::start_with(&["--sim", "10"])?;
    let idle = memory::resident(&daemon)?;
    stored::fill(&daemon, vms)?;
    memory::measure(report, &daemon, idle, vms)?;
    lists::measure(report, &daemon, vms)?;
    start::filled(report, &mut daemon, vms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_select_benchmarks_and_a_typo_is_refused() {
        let selected = select(&["proxy".to_owned(), "scale".to_owned()]).unwrap();
        let names: Vec<&str> = selected.iter().map(|(name, _)| *name).collect();
        assert_eq!(names, ["scale", "proxy-load", "proxy-threads", "proxy-floods"]);
        assert_eq!(select(&["failover".to_owned()]).unwrap().len(), 1);
        assert_eq!(select(&[]).unwrap().len(), BENCHMARKS.len());
        assert!(select(&["raft".to_owned(), "rafts".to_owned()]).is_err());
    }
}
