//! Scores the detector by the rules of the Numenta Anomaly Benchmark (NAB).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Instant;

use novacron_ml::anomaly::{Detector, THRESHOLD};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{MINUTE, Sample};

use crate::{Result, data};

/// Name, cost of a false positive, cost of a missed window.
const PROFILES: [(&str, f64, f64); 3] =
    [("standard", 0.11, 1.0), ("low false positives", 0.22, 1.0), ("low misses", 0.11, 2.0)];

/// The detector's scores for one series, and the rows of its labelled windows.
struct Run {
    scores: Vec<f64>,
    windows: Vec<RangeInclusive<usize>>,
}

#[derive(Clone, Copy, Default)]
struct Tally {
    points: f64,
    found: usize,
    false_alarms: usize,
}

fn sigmoid(position: f64) -> f64 {
    if position > 3.0 { -1.0 } else { 2.0 / (1.0 + (5.0 * position).exp()) - 1.0 }
}

impl Run {
    fn new(samples: &[Sample], windows: Vec<RangeInclusive<usize>>) -> Self {
        let mut detector = Detector::default();
        let score = |sample: &Sample| detector.observe(*sample).map_or(0.0, |it| it.score);
        Self { scores: samples.iter().map(score).collect(), windows }
    }

    /// The points above those of a detector that never raises an alarm.
    fn tally(&self, threshold: f64, false_cost: f64, miss_cost: f64) -> Tally {
        let probation = (self.scores.len() * 15 / 100).min(750);
        let (mut tally, mut last_found) = (Tally::default(), None);
        for row in (probation..self.scores.len()).filter(|row| self.scores[*row] >= threshold) {
            let Some(window) = self.windows.iter().rfind(|window| *window.start() <= row) else {
                tally.points -= false_cost;
                tally.false_alarms += 1;
                continue;
            };
            let (end, width) = (*window.end(), (window.end() - window.start() + 1) as f64);
            if row > end {
                tally.points += false_cost * sigmoid((row - end) as f64 / (width - 1.0));
                tally.false_alarms += 1;
            } else if last_found.replace(end) != Some(end) {
                tally.points +=
                    sigmoid(-((end - row + 1) as f64) / width) / sigmoid(-1.0) + miss_cost;
                tally.found += 1;
            }
        }
        tally
    }
}

fn report(runs: &[Run]) {
    let windows: usize = runs.iter().map(|run| run.windows.len()).sum();
    let thresholds: Vec<f64> = (0..=60).map(|step| 0.4 + f64::from(step) * 0.005).collect();
    println!(
        "| profile | threshold | score | windows found | false alarms |\n|---|---|---|---|---|"
    );
    for (profile, false_cost, miss_cost) in PROFILES {
        let tallies = |threshold: f64| -> Vec<Tally> {
            runs.iter().map(|run| run.tally(threshold, false_cost, miss_cost)).collect()
        };
        let table: Vec<Vec<Tally>> = thresholds.iter().map(|it| tallies(*it)).collect();
        let best_without = |left_out: usize| {
            let others =
                |row: &[Tally]| row.iter().map(|it| it.points).sum::<f64>() - row[left_out].points;
            let best = table.iter().max_by(|a, b| others(a).total_cmp(&others(b)));
            best.map(|row| row[left_out]).unwrap_or_default()
        };
        let total = |index: &usize| table[*index].iter().map(|it| it.points).sum::<f64>();
        let best = (0..table.len()).max_by(|a, b| total(a).total_cmp(&total(b))).unwrap_or(0);
        let choice = format!("leave one file out (about {:.3})", thresholds[best]);
        let left_out = (0..runs.len()).map(best_without).collect();
        for (choice, tallies) in [(&*choice, left_out), ("default", tallies(THRESHOLD))] {
            let points: f64 = tallies.iter().map(|it| it.points).sum();
            println!(
                "| {profile} | {choice} | {:.1} | {} of {windows} | {} |",
                100.0 * points / (windows as f64 * (1.0 + miss_cost)),
                tallies.iter().map(|it| it.found).sum::<usize>(),
                tallies.iter().map(|it| it.false_alarms).sum::<usize>(),
            );
        }
    }
}

pub fn nab() -> Result<()> {
    let Some(directory) = data::directory("nab") else { return Ok(()) };
    let labels: BTreeMap<String, Vec<[String; 2]>> =
        serde_json::from_slice(&std::fs::read(directory.join("windows.json"))?)?;
    let mut runs = Vec::new();
    for (file, labelled) in labels {
        let sample =
            |row: &Vec<String>| Ok(Sample::new(data::parse_time(&row[0])?, row[1].parse()?));
        let rows = data::rows(&directory.join("data").join(file))?;
        let samples = rows.iter().map(sample).collect::<Result<Vec<_>>>()?;
        let mut windows = Vec::new();
        for [start, end] in labelled {
            let (start, end) = (data::parse_time(&start)?, data::parse_time(&end)?);
            let first = samples.iter().position(|sample| sample.time >= start);
            let last = samples.iter().rposition(|sample| sample.time <= end);
            windows.push(first.ok_or("empty window")?..=last.ok_or("empty window")?);
        }
        runs.push(Run::new(&samples, windows));
    }
    report(&runs);
    Ok(())
}

/// Changes `samples`, the rest of a series, by one of six kinds of fault.
fn inject(samples: &mut [Sample], kind: usize, random: &mut Random) {
    let (size, length) = (random.between(0.5, 3.0), 12 + random.index(100));
    let first = samples[0].value;
    let affected = [1, length, length, length, length, samples.len()][kind];
    for (index, sample) in samples.iter_mut().take(affected).enumerate() {
        sample.value = match kind {
            0 => sample.value + 2.0 * size,
            1 => sample.value / (1.0 + 2.0 * size),
            2 => first,
            3 => sample.value * (0.3 * size * random.normal()).exp(),
            4 => sample.value + size * index as f64 / length as f64,
            _ => sample.value + size / 2.0,
        };
    }
}

/// Turns a load into one of the kinds of series that monitoring systems record.
fn measure(mut samples: Vec<Sample>, kind: usize, random: &mut Random) -> Vec<Sample> {
    let (mut walk, mut regime, period) = (0.0, 0.0, 6 + random.index(300));
    for (index, sample) in samples.iter_mut().enumerate() {
        let load = sample.value;
        walk = 0.999 * walk + 0.02 * random.normal();
        if random.chance(0.01) {
            regime = 1.0 - regime;
        }
        sample.value = match kind {
            // A count with a heavy tail, a coarse gauge, and a mostly idle resource.
            0 => (10.0 * load * load * (0.4 * random.normal()).exp()).round(),
            1 => (load * 5.0).round(),
            2 => {
                if random.chance((0.05 * load).min(1.0)) {
                    load * random.between(0.5, 1.5)
                } else {
                    0.0
                }
            }
            // A periodic job, two modes of operation, and a wandering level.
            3 => load + if index % period == 0 { 5.0 } else { 0.0 },
            4 => load + 4.0 * regime,
            5 => load + walk,
            _ => load,
        };
    }
    samples
}

#[expect(clippy::unnecessary_wraps, reason = "all benchmarks have one signature")]
pub fn generated() -> Result<()> {
    let mut random = Random::new(1);
    let mut runs = Vec::new();
    let started = Instant::now();
    for index in 0..360 {
        let count = [1500, 4000, 4000, 12_000][random.index(4)];
        let mut samples = Load::random(&mut random).generate(&mut random, 5 * MINUTE, count);
        let rows = [25, 65].map(|percent| count * (percent + random.index(30)) / 100);
        for (row, kind) in rows.into_iter().zip([index % 6, index / 6 % 6]) {
            inject(&mut samples[row..], kind, &mut random);
        }
        let samples = measure(samples, random.index(7), &mut random);
        runs.push(Run::new(&samples, rows.map(|row| row - count / 40..=row + count / 40).to_vec()));
    }
    let micros = started.elapsed().as_secs_f64() * 1e6
        / runs.iter().map(|run| run.scores.len()).sum::<usize>() as f64;
    report(&runs);
    println!("\n{micros:.1} µs per point");
    let mut alarms = 0;
    for _ in 0..20 {
        let samples = Load::random(&mut random).generate(&mut random, MINUTE, 28 * 1440);
        alarms += Run::new(&samples, Vec::new()).tally(THRESHOLD, 0.0, 0.0).false_alarms;
    }
    println!("{:.1} alarms per series in four weeks without faults", alarms as f64 / 20.0);
    Ok(())
}
