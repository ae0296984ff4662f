//! An instant restore's boot from a repository with latency, with prefetching against read-ahead.

use anyhow::{Context, Result};

use super::create::text;
use super::program;
use super::report::Report;
use crate::guest::{self, Guest};

pub fn measure(report: &mut Report, rounds: usize) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let image = directory.path().join("debian.raw");
    novacron_lab::debian_without_cloud_init(&guest::path(Guest::Debian, false)?, &image)?;
    let medians = program::run("restore_boot", &[text(&image)?, &rounds.to_string()])?;
    let seconds = |reader: &str| {
        medians[reader]["boot_seconds"].as_f64().with_context(|| format!("no time for {reader}"))
    };
    let read_ahead = seconds("read_ahead")?;
    let no_latency = seconds("no_latency")?;
    for (reader, condition) in [("profile", "with"), ("no_profile", "without")] {
        let own = seconds(reader)?;
        let title = format!("boot at 20 ms of latency vs. read-ahead, {condition} a profile");
        let details =
            format!("{own:.1} s against {read_ahead:.1} s; {no_latency:.1} s without latency");
        report.with_runs(rounds).at_most(&title, own / read_ahead, 0.7, "×", &details);
    }
    Ok(())
}
