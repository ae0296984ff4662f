//! Replays labelled series through the code that the API and the leader run, and scores its alarms.

mod generated;
mod labelled;
mod scoring;

use std::path::Path;
use std::time::Instant;

use novacron_ml::anomaly::tracker::{Onset, Tracker};
use novacron_ml::anomaly::{Detector, THRESHOLD};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{MINUTE, Sample, typical_step};

use crate::{Result, data};
use labelled::Labelled;
use scoring::Tally;

const HEADER: &str = "| series | rule | score | windows found | false alarms per series |\n\
                      |---|---|---|---|---|";

/// The leader's smallest change for a share is 0.02 for memory, 0.05 for steal and 0.1 for CPU.
const SHARE_RESOLUTION: f64 = 0.05;

type Reader = fn(&Path) -> Result<Vec<Labelled>>;

/// The rows that `anomaly detect` reports.
fn detect(samples: &[Sample], resolution: f64) -> Vec<usize> {
    let mut detector = Detector::new(resolution);
    let is_reported = |row: &usize| {
        detector.observe(samples[*row]).is_some_and(|verdict| verdict.score >= THRESHOLD)
    };
    (0..samples.len()).filter(is_reported).collect()
}

/// The rows at which the leader would open an anomaly, and those at which an open anomaly has first
/// stayed above its range long enough for an alert.
fn watch(samples: &[Sample], resolution: f64) -> [Vec<usize>; 2] {
    let step = typical_step(samples).unwrap_or(MINUTE);
    let mut tracker = Tracker::new(resolution);
    let mut opened = Vec::new();
    let mut lasting = Vec::new();

    // The last anomaly, its end, and whether it has raised an alert.
    let mut last: Option<(Onset, Option<i64>, bool)> = None;
    for (row, sample) in samples.iter().enumerate() {
        tracker.observe(*sample);
        if let Some((onset, ended @ None, _)) = &mut last {
            *ended = tracker.recovered(onset);
        }

        if let Some(onset) = tracker.onset()
            && last.is_none_or(|(last, ended, _)| onset.is_new_after(&last, ended, step))
        {
            last = Some((onset, None, false));
            opened.push(row);
        }

        if let Some((onset, None, alerts @ false)) = &mut last
            && tracker.sustained().is_some_and(|value| value > onset.upper)
        {
            *alerts = true;
            lasting.push(row);
        }
    }
    [opened, lasting]
}

fn report(name: &str, collection: &[Labelled], resolution: f64) {
    let mut tallies = [Tally::default(); 3];
    for series in collection {
        let [opened, lasting] = watch(&series.samples, resolution);
        let detected = detect(&series.samples, resolution);
        for (tally, alarms) in tallies.iter_mut().zip([detected, opened, lasting]) {
            tally.add(series, &alarms);
        }
    }

    for (rule, tally) in ["detect", "live anomalies", "lasting rises"].into_iter().zip(tallies) {
        let Tally { series, windows, found, .. } = tally;
        let score = if windows > 0 { format!("{:.1}", tally.score()) } else { String::new() };
        let false_alarms = tally.false_alarms_per_series();
        println!(
            "| {name}, {series} | {rule} | {score} | {found} of {windows} | {false_alarms:.2} |"
        );
    }
}

fn report_public(readers: &[(&str, Reader)], resolution: f64) -> Result<()> {
    println!("{HEADER}");
    for (name, read) in readers {
        let Some(directory) = data::find(name) else { continue };
        let collection = read(&directory)?;
        if !collection.is_empty() {
            report(name, &collection, resolution);
        }
    }
    Ok(())
}

/// Scores the collections on which choices are made.
pub fn public() -> Result<()> {
    report_public(
        &[
            ("nab", labelled::nab),
            ("wsd", labelled::wsd),
            ("aiops", labelled::aiops),
            ("asd", |directory| labelled::servers(directory, &data::ASD)),
        ],
        0.0,
    )
}

/// SMD's values are scaled to lie between 0 and 1, so the leader's resolution for a share applies.
pub fn set_aside() -> Result<()> {
    for resolution in [0.0, SHARE_RESOLUTION] {
        println!("With a resolution of {resolution}:\n");
        report_public(
            &[("smd", |directory| labelled::servers(directory, &data::SMD))],
            resolution,
        )?;
    }
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "all benchmarks have one signature")]
pub fn generated() -> Result<()> {
    let mut random = Random::new(1);
    println!("{HEADER}");
    report("with faults", &generated::with_faults(&mut random), 0.0);
    report("four weeks without faults", &generated::without_faults(&mut random), 0.0);
    Ok(())
}

/// Measures the memory and the time that watching a series takes, over its first two days.
pub fn cost() -> Result<()> {
    const SERIES: usize = 500;
    const SAMPLES: usize = 2 * 1440;

    let mut random = Random::new(2);
    let generate = |_| Load::random(&mut random).generate(&mut random, MINUTE, SAMPLES);
    let series: Vec<Vec<Sample>> = (0..SERIES).map(generate).collect();

    let resident_before = resident_bytes()?;
    let started = Instant::now();
    let mut trackers = Vec::with_capacity(SERIES);
    for samples in &series {
        let mut tracker = Tracker::new(0.0);
        for sample in samples {
            tracker.observe(*sample);
        }
        trackers.push(tracker);
    }

    let micros = started.elapsed().as_secs_f64() * 1e6 / (SERIES * SAMPLES) as f64;
    let bytes = resident_bytes()?.saturating_sub(resident_before) / SERIES;
    std::hint::black_box(trackers);
    println!("{bytes} bytes per watched series; {micros:.2} µs per sample");
    Ok(())
}

/// The heap and stack memory of this process.
fn resident_bytes() -> Result<usize> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let field = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    let kibibytes = field.and_then(|field| field.split_whitespace().next());
    Ok(kibibytes.ok_or("/proc/self/status has no RssAnon")?.parse::<usize>()? * 1024)
}
