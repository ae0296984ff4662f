//! Replication between two sites: the writes that failovers lose, and what it costs.

#![expect(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]

pub mod cost;
mod pair;

use std::fs;
use std::thread::sleep;
use std::time::Instant;

use anyhow::Result;
use novacron_lab::writer;

use self::pair::{Pair, RPO, wait_for_state, wait_until};
use super::create::text;
use super::daemon::Daemon;
use super::report::{Report, median};

const POWER_CUTS: u32 = 20;
const PLANNED_FAILOVERS: usize = 10;
const RECORD_BYTES: usize = 4096;

/// Starts a guest that appends 18 records a second to its disk, and replicates it.
fn start_writer() -> Result<Pair> {
    let pair = Pair::start()?;
    let source = &pair.source;
    let mut disk = writer::boot_sector(1);
    disk.resize(1 << 20, 0);
    let image = source.data().join("writer.raw");
    fs::write(&image, disk)?;

    source.cli(&["image", "import", text(&image)?, "--name", "writer"])?;
    let size = "--disk 64MiB --memory 64MiB --cpus 1";
    source
        .run(&format!("create db --image writer {size} --shutdown-timeout 1s --label app=shop"))?;
    source.run("start db")?;
    pair.replicate()?;
    Ok(pair)
}

/// The number of records that the guest has reported as written at this site.
fn acknowledged(site: &Daemon) -> Result<usize> {
    let last_sector = writer::sectors(&site.run("logs db")?).into_iter().max();
    Ok(last_sector.unwrap_or_default() as usize * 512 / RECORD_BYTES)
}

/// Waits for the guest's boot after `earlier` ones, and returns the number of records that it found.
fn recovered(site: &Daemon, earlier: usize) -> Result<usize> {
    let first_sector = || -> Result<Option<u32>> {
        let log = format!("\n{}", site.run("logs db")?);
        let boot = log.split("\nB\n").nth(earlier + 1).unwrap_or_default();
        Ok(writer::sectors(boot).first().copied())
    };
    wait_until("a first record", || Ok(first_sector()?.is_some()))?;
    Ok((first_sector()?.unwrap_or_default() as usize * 512 / RECORD_BYTES).saturating_sub(1))
}

/// Whether a standby's disk has a record after one that is missing.
fn has_gap(site: &Daemon) -> Result<bool> {
    let file = site.data().join("export.raw");
    site.cli(&["volume", "export", "db-root", text(&file)?, "--format", "raw"])?;
    let disk = fs::read(file)?;

    let is_written = disk.chunks(RECORD_BYTES).skip(1).map(|block| block.starts_with(b"rcrd"));
    Ok(is_written.skip_while(|is_written| *is_written).any(|is_written| is_written))
}

pub fn measure_power_cuts(report: &mut Report) -> Result<()> {
    let mut ages = Vec::new();
    let mut gaps = 0;
    for cut in 0..POWER_CUTS {
        let mut pair = start_writer()?;
        let started = Instant::now();
        let before = acknowledged(&pair.source)?;

        // The cuts are spread over the time between two cycles.
        sleep(RPO / 3 * (POWER_CUTS + cut) / POWER_CUTS);
        let written = acknowledged(&pair.source)?;
        pair.wan.cut();
        pair.source.lose_power();
        let seconds_per_record = started.elapsed().as_secs_f64() / (written - before) as f64;

        // The guest would fill a gap, so the standby is released without a start.
        pair.standby.run("replication delete shop --yes")?;
        gaps += u32::from(has_gap(&pair.standby)?);
        pair.standby.run("start db")?;
        let lost = written.saturating_sub(recovered(&pair.standby, 0)?);
        ages.push(lost as f64 * seconds_per_record);
    }

    let runs = ages.len();
    let worst = ages.iter().copied().fold(0.0, f64::max);
    let details = format!("median {:.1} s, with an RPO of {} s", median(&mut ages), RPO.as_secs());
    let title = "worst age of the recovered point after a power cut";
    report.with_runs(runs).at_most(title, worst, RPO.as_secs_f64(), "s", &details);

    let title = "recovered points that are no prefix of the writes";
    report.with_runs(runs).at_most(
        title,
        f64::from(gaps),
        0.0,
        "",
        &format!("in {runs} power cuts"),
    );
    Ok(())
}

pub fn measure_planned_failovers(report: &mut Report) -> Result<()> {
    let mut pair = start_writer()?;
    let mut lost = 0;
    for failover in 0..PLANNED_FAILOVERS {
        pair.fail_over("--planned --force")?;

        // The first site has also had the guest's first boot.
        let earlier_boots = failover / 2 + failover % 2;
        lost +=
            acknowledged(&pair.standby)?.saturating_sub(recovered(&pair.source, earlier_boots)?);
        wait_for_state(&pair.source, "current")?;
        wait_for_state(&pair.standby, "current")?;
    }

    let title = "acknowledged writes lost in planned failovers";
    let details = format!("in {PLANNED_FAILOVERS} failovers");
    report.with_runs(PLANNED_FAILOVERS).at_most(title, lost as f64, 0.0, "", &details);
    Ok(())
}
