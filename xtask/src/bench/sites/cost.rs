//! What replication costs: the bytes of a failback, the time of a cycle, and the guest's write rate.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use novacron_lab::writer;

use super::pair::{Pair, RPO, metric, wait_for_state, wait_until};
use crate::bench::backup::volume_file;
use crate::bench::create::{qemu_img, text};
use crate::bench::daemon::Daemon;
use crate::bench::report::{Report, median};
use crate::guest::{self, Guest};

const DISK_MIB: u64 = 512;
const BLOCKS: u64 = DISK_MIB * 256;
const CYCLES: usize = 7;
/// The sizes of writes in KiB, with their rounds. The rate of large writes varies more.
const WRITES: [(u64, usize); 2] = [(64, 15), (4, 5)];
const POINTS: u8 = 24;
const SIZES: [(&str, &str); 2] = [("large", "1T"), ("small", "100G")];

fn sh(site: &Daemon, vm: &str, script: &str) -> Result<String> {
    wait_until("the guest agent", || Ok(site.cli(&["exec", vm, "--", "true"]).is_ok()))?;
    site.output(&["exec", vm, "--timeout", "10m", "--", "sh", "-c", script])
}

/// Starts two sites that can boot the Linux guest.
fn start_pair() -> Result<Pair> {
    let pair = Pair::start()?;
    let bundle = guest::path(Guest::Micro, false)?;
    for site in [&pair.source, &pair.standby] {
        site.cli(&["image", "import", text(&bundle)?, "--name", "micro"])?;
    }
    Ok(pair)
}

/// Launches a Linux guest whose disk is full of incompressible data. `/tmp/data` has 8 MiB of it.
fn launch(site: &Daemon, vm: &str, flags: &str) -> Result<()> {
    site.run(&format!("launch micro {vm} --cpus 1 --memory 256MiB --disk {DISK_MIB}MiB {flags}"))?;
    let fill = format!(
        "head -c 8m /dev/urandom >/tmp/data
        for part in $(seq 0 {}); do
            dd if=/tmp/data of=/dev/vda bs=8M seek=$part oflag=direct 2>/dev/null || exit 1
        done",
        DISK_MIB / 8 - 1
    );
    sh(site, vm, &fill).map(drop)
}

/// Overwrites every hundredth block, from this one on.
fn change_one_percent(site: &Daemon, first: u64) -> Result<()> {
    let script = format!(
        "for block in $(seq {first} 100 {}); do
            dd if=/dev/urandom of=/dev/vda bs=4k seek=$block count=1 oflag=direct 2>/dev/null || exit 1
        done",
        BLOCKS - 1
    );
    sh(site, "db", &script).map(drop)
}

/// Gives the standby of `db` snapshots like a day's hourly points, with changes to 1 % between them.
/// Returns the median seconds that one takes.
fn keep_points(pair: &Pair) -> Result<f64> {
    let mut times = Vec::new();
    for point in 1..=POINTS {
        change_one_percent(&pair.source, point.into())?;
        pair.catch_up("db")?;

        let started = Instant::now();
        pair.standby.run(&format!("snapshot create db hour-{point}"))?;
        times.push(started.elapsed().as_secs_f64());
    }
    Ok(median(&mut times))
}

/// Repeats the measurements that kept points could change.
pub fn measure_with_points(report: &mut Report) -> Result<()> {
    let pool = tempfile::tempdir_in("/dev/shm")?;
    let pair = start_writers(pool.path())?;
    let seconds = keep_points(&pair)?;
    let details = format!("on a disk of {DISK_MIB} MiB");
    report.with_runs(POINTS.into()).without_goal("time to take a point", seconds, "s", &details);

    // Only the first write to a cluster after a point copies it, so each round gets a new one.
    let mut newest = POINTS;
    report_writes(report, &pair, || {
        newest += 1;
        pair.standby.run(&format!("snapshot delete db hour-{} --yes", newest - POINTS))?;
        pair.standby.run(&format!("snapshot create db hour-{newest}")).map(drop)
    })?;

    // A failback writes to the disk of the first site, which may have kept points too.
    pair.source.run("snapshot create db earlier")?;
    pair.source.run("stop plain")?;
    report_failbacks(report, pair)
}

pub fn measure_failback(report: &mut Report) -> Result<()> {
    let pair = start_pair()?;
    launch(&pair.source, "db", "--label app=shop")?;
    pair.replicate()?;
    report_failbacks(report, pair)
}

/// Counts every byte on the link from a failover until the end of the failback.
fn report_failbacks(report: &mut Report, mut pair: Pair) -> Result<()> {
    for (first_block, is_planned) in [(0, true), (50, false)] {
        let before = pair.wan.bytes();
        if is_planned {
            pair.fail_over("--planned")?;
            change_one_percent(&pair.source, first_block)?;
        } else {
            pair.wan.cut();
            pair.source.lose_power();
            pair.fail_over("")?;
            change_one_percent(&pair.source, first_block)?;

            pair.wan.heal();
            pair.standby.up()?;
            wait_for_state(&pair.standby, "diverged")?;
            pair.standby.run("replication discard shop --yes")?;
        }

        let checksum = sh(&pair.source, "db", "md5sum </dev/vda")?;
        pair.catch_up("db")?;
        wait_for_state(&pair.source, "current")?;
        pair.fail_over("--planned")?;
        let sent = pair.wan.bytes() - before;
        ensure!(sh(&pair.source, "db", "md5sum </dev/vda")? == checksum, "the disks differ");
        pair.catch_up("db")?;

        let cause = if is_planned { "a planned failover" } else { "a power cut" };
        let title = format!("bytes sent to fail back after {cause} and changes to 1 %");
        let percent = sent as f64 * 100.0 / (DISK_MIB << 20) as f64;
        let details = format!("{:.1} MiB of {DISK_MIB} MiB", sent as f64 / f64::from(1 << 20));
        report.with_runs(1).at_most(&title, percent, 3.0, "%", &details);
    }
    Ok(())
}

/// Starts the writer on a disk whose clusters are all allocated. Its file stays sparse.
fn start_large_writer(site: &Daemon, vm: &str, capacity: &str) -> Result<()> {
    site.run(&format!("create {vm} --cpus 1 --memory 64MiB --disk {capacity}iB --label app=shop"))?;
    let file = volume_file(site, &format!("{vm}-root"), "qcow2")?;
    let volume = site.client()?.get(&format!("/v1/projects/default/volumes/{vm}-root"))?;
    let cluster_size = volume["spec"]["cluster_size"].as_u64().unwrap_or(64 << 10);
    let options = format!("preallocation=metadata,cluster_size={cluster_size}");
    qemu_img(&["create", "-q", "-f", "qcow2", "-o", &options, text(&file)?, capacity])?;

    let sector = site.data().join("sector");
    fs::write(&sector, writer::boot_sector(1))?;
    let write = format!("write -q -s {} 0 512", text(&sector)?);
    let status = Command::new("qemu-io").args(["-f", "qcow2", "-c", &write]).arg(file).status()?;
    ensure!(status.success(), "qemu-io failed");
    site.run(&format!("start {vm}")).map(drop)
}

/// The median milliseconds of a cycle, for the two sizes.
fn cycle_times(pair: &Pair) -> Result<[f64; 2]> {
    let mut times = [Vec::new(), Vec::new()];
    for _ in 0..CYCLES {
        for ((vm, _), times) in SIZES.into_iter().zip(&mut times) {
            pair.catch_up(vm)?;
            times.push(metric(&pair.source, "cycle_seconds", vm)?.context("no cycle")? * 1e3);
        }
    }
    Ok(times.map(|mut times| median(&mut times)))
}

pub fn measure_cycles(report: &mut Report) -> Result<()> {
    let pair = Pair::start()?;
    for (vm, size) in SIZES {
        start_large_writer(&pair.source, vm, size)?;
    }
    pair.replicate()?;

    let [large, small] = cycle_times(&pair)?;
    let details = format!("{large:.0} ms against {small:.0} ms");
    let title = "a cycle with few changes, 1 TiB vs. 100 GiB";
    report.with_runs(CYCLES).without_goal(title, large / small, "×", &details);

    pair.source.run("pause large small")?;
    let [large, small] = cycle_times(&pair)?;
    let details = format!("{large:.0} ms against {small:.0} ms");
    let title = "a cycle without changes, 1 TiB vs. 100 GiB";
    report.with_runs(CYCLES).at_most(title, large / small, 2.0, "×", &details);
    Ok(())
}

/// Overwrites the disk with direct I/O, as fast as possible, for one RPO. Returns MiB/s.
fn write_rate(site: &Daemon, vm: &str, block_kib: u64) -> Result<f64> {
    let script = format!(
        "end=$(($(date +%s) + {})) mib=0
        while [ $(date +%s) -lt $end ]; do
            seek=$((RANDOM % {} * {}))
            dd if=/tmp/data of=/dev/vda bs={block_kib}k seek=$seek oflag=direct 2>/dev/null || exit 1
            mib=$((mib + 8))
        done
        echo $mib",
        RPO.as_secs(),
        DISK_MIB / 8,
        8192 / block_kib
    );
    let started = Instant::now();
    let mib: f64 = sh(site, vm, &script)?.parse()?;
    Ok(mib / started.elapsed().as_secs_f64())
}

pub fn measure_writes(report: &mut Report) -> Result<()> {
    let pool = tempfile::tempdir_in("/dev/shm")?;
    report_writes(report, &start_writers(pool.path())?, || Ok(()))
}

/// Starts the replicated guest `db`, and `plain` beside it. The standby's pool is in `memory`,
/// because two sites do not share a disk, and this machine has only one.
fn start_writers(memory: &Path) -> Result<Pair> {
    let pair = start_pair()?;
    pair.standby.cli(&["pool", "create", "memory", "--path", text(&memory.join("pool"))?])?;
    pair.standby.run("site set primary --pool memory")?;

    launch(&pair.source, "db", "--label app=shop")?;
    launch(&pair.source, "plain", "")?;
    pair.replicate()?;
    Ok(pair)
}

fn report_writes(
    report: &mut Report,
    pair: &Pair,
    mut before_round: impl FnMut() -> Result<()>,
) -> Result<()> {
    for (block_kib, rounds) in WRITES {
        let mut own_rates = Vec::new();
        let mut plain_rates = Vec::new();
        for _ in 0..rounds {
            before_round()?;
            plain_rates.push(write_rate(&pair.source, "plain", block_kib)?);
            own_rates.push(write_rate(&pair.source, "db", block_kib)?);
            pair.catch_up("db")?;
        }

        let ratios = own_rates.iter().zip(&plain_rates).map(|(own, plain)| own / plain);
        let lowest = ratios.clone().fold(f64::INFINITY, f64::min);
        let highest = ratios.fold(0.0, f64::max);

        let own = median(&mut own_rates);
        let plain = median(&mut plain_rates);
        let title = format!("guest writes of {block_kib} KiB vs. no replication");
        let details =
            format!("{own:.0} against {plain:.0} MiB/s; rounds from {lowest:.2} to {highest:.2} ×");
        report.with_runs(rounds).at_least(&title, own / plain, 0.85, "×", &details);
    }
    Ok(())
}
