//! Whole-system benchmarks, written to `docs/benchmarks.md`.
//!
//! Machines differ and drift, so each result is reported next to a baseline that was measured
//! alternately with it (A B A B …), and next to the disk's fdatasync rate.

mod autoscaling;
mod backup;
mod calibration;
mod clone;
mod cluster_size;
mod commits;
mod console;
mod containers;
mod create;
mod daemon;
mod example;
mod failover;
mod heartbeats;
mod hotplug;
mod http;
mod import;
mod libvirt;
mod lists;
mod memory;
mod metrics;
mod migration;
mod migration_estimate;
mod network;
mod placement;
mod plain_qemu;
mod prefetch;
mod proxy;
mod qmp;
mod raft;
mod report;
mod scale;
mod snapshot;
mod start;
mod stored;
mod tenants;
mod tsdb;
mod volume_move;
mod vsphere;
mod workers;

use anyhow::Result;

use daemon::Daemon;
use report::Report;

#[derive(clap::Args)]
pub struct Args {
    /// Only the benchmarks whose name contains this; writes no file.
    only: Option<String>,
    /// How many VMs are stored for the lists.
    #[arg(long, default_value_t = 10_000)]
    vms: usize,
    /// How many workers the single voter serves, with twenty VMs each.
    #[arg(long, default_value_t = 1000)]
    workers: usize,
    /// How often each backup benchmark is repeated.
    #[arg(long, default_value_t = 3)]
    backup_rounds: usize,
}

pub fn run(args: &Args) -> Result<()> {
    let wanted = |name: &str| args.only.as_deref().is_none_or(|only| name.contains(only));
    let mut report = Report::new(calibration::fdatasync_rate()?);
    if wanted("create") {
        create::measure(&mut report)?;
    }
    if wanted("clone") {
        clone::measure(&mut report)?;
    }
    if wanted("import") {
        import::measure(&mut report)?;
    }
    autoscaling::measure(&mut report, wanted)?;
    if wanted("snapshot") {
        snapshot::measure(&mut report)?;
    }
    backup::measure(&mut report, wanted, args.backup_rounds)?;
    if wanted("prefetch") {
        prefetch::measure(&mut report, args.backup_rounds)?;
    }
    if wanted("hotplug") {
        hotplug::measure(&mut report)?;
    }
    measure_control_plane(&mut report, wanted)?;
    if wanted("start") {
        start::empty(&mut report)?;
    }
    if ["memory", "stored", "lists"].iter().any(|name| wanted(name)) {
        // Ten simulated hosts have enough capacity for these VMs.
        let mut daemon = Daemon::start_with(&["--sim", "10"])?;
        let idle = memory::resident(&daemon)?;
        stored::fill(&daemon, args.vms)?;
        memory::measure(&mut report, &daemon, idle, args.vms)?;
        lists::measure(&mut report, &daemon, args.vms)?;
        start::filled(&mut report, &mut daemon, args.vms)?;
    }
    if wanted("migration") {
        migration::measure(&mut report)?;
    }
    if wanted("scale") {
        scale::measure(&mut report, args.workers)?;
    }
    if wanted("cluster-size") {
        cluster_size::measure(&mut report)?;
    }
    if wanted("failover") {
        failover::measure(&mut report)?;
    }
    network::measure(&mut report, wanted)?;
    if wanted("tenants") {
        tenants::measure(&mut report)?;
    }
    if wanted("metrics") || wanted("figures") {
        metrics::measure(&mut report)?;
    }
    measure_engines(&mut report, wanted)?;
    if wanted("console") {
        console::measure(&mut report)?;
    }
    print!("{}", report.table());
    if args.only.is_none() {
        report.write()?;
    }
    Ok(())
}

/// The benchmarks of the replicated log and the scheduler.
fn measure_control_plane(report: &mut Report, wanted: impl Fn(&str) -> bool) -> Result<()> {
    if wanted("commits") {
        commits::measure(report)?;
    }
    if wanted("raft") {
        raft::measure(report)?;
    }
    if wanted("placement") {
        placement::rate(report)?;
    }
    if wanted("packing") {
        placement::quality(report)?;
    }
    Ok(())
}

/// The benchmarks that compare one engine with a peer.
fn measure_engines(report: &mut Report, wanted: impl Fn(&str) -> bool) -> Result<()> {
    if wanted("containers") {
        containers::measure(report)?;
    }
    if wanted("vsphere") {
        vsphere::measure(report)?;
    }
    if wanted("volume-move") {
        volume_move::measure(report)?;
    }
    if wanted("tsdb") {
        tsdb::measure(report)?;
    }
    if wanted("proxy") {
        proxy::measure(report)?;
    }
    Ok(())
}
