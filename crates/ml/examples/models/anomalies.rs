//! Scores the detector by the rules of the Numenta Anomaly Benchmark (NAB).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Instant;

use novacron_ml::anomaly::tracker::{Onset, Tracker};
use novacron_ml::anomaly::{Detector, THRESHOLD};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{MINUTE, Sample, typical_step};

use crate::{Result, data};

/// Name, cost of a false positive, cost of a missed window.
const PROFILES: [(&str, f64, f64); 3] =
    [("standard", 0.11, 1.0), ("low false positives", 0.22, 1.0), ("low misses", 0.11, 2.0)];

/// A series, and the rows of its labelled windows.
struct Labelled {
    samples: Vec<Sample>,
    windows: Vec<RangeInclusive<usize>>,
}

/// The score of each row of a labelled series.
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

/// The number of first rows that are not scored.
fn probation(rows: usize) -> usize {
    (rows * 15 / 100).min(750)
}

fn sigmoid(position: f64) -> f64 {
    if position > 3.0 { -1.0 } else { 2.0 / (1.0 + (5.0 * position).exp()) - 1.0 }
}

impl Labelled {
    /// The scores of `anomaly detect`.
    fn detect(&self) -> Run {
        let mut detector = Detector::default();
        let verdicts = self.samples.iter().map(|sample| detector.observe(*sample));
        let scores = verdicts.map(|verdict| verdict.map_or(0.0, |verdict| verdict.score));
        Run { scores: scores.collect(), windows: self.windows.clone() }
    }

    /// The rows at which the leader would open an anomaly, and those at which an open anomaly has
    /// first stayed above its range long enough for an alert.
    fn watch(&self) -> [Run; 2] {
        let step = typical_step(&self.samples).unwrap_or(MINUTE);
        let mut tracker = Tracker::new(0.0);
        let mut scores = [0, 1].map(|_| vec![0.0; self.samples.len()]);
        // The last anomaly, its end, and whether it has raised an alert.
        let mut last: Option<(Onset, Option<i64>, bool)> = None;
        for (row, sample) in self.samples.iter().enumerate() {
            tracker.observe(*sample);
            if let Some((onset, ended @ None, _)) = &mut last {
                *ended = tracker.recovered(onset);
            }
            if let Some(onset) = tracker.onset()
                && last.is_none_or(|(last, ended, _)| onset.is_new_after(&last, ended, step))
            {
                last = Some((onset, None, false));
                scores[0][row] = 1.0;
            }
            if let Some((onset, None, alerts @ false)) = &mut last
                && tracker.sustained().is_some_and(|value| value > onset.upper)
            {
                *alerts = true;
                scores[1][row] = 1.0;
            }
        }
        scores.map(|scores| Run { scores, windows: self.windows.clone() })
    }
}

impl Run {
    /// The points above those of a detector that never raises an alarm.
    fn tally(&self, threshold: f64, false_cost: f64, miss_cost: f64) -> Tally {
        let probation = probation(self.scores.len());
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

/// Each run's tally at the threshold that is best for all the other runs.
fn cross_validate(runs: &[Run], false_cost: f64, miss_cost: f64) -> Vec<Tally> {
    let thresholds = (0..=60).map(|step| 0.4 + f64::from(step) * 0.005);
    let table: Vec<Vec<Tally>> = thresholds
        .map(|threshold| {
            runs.iter().map(|run| run.tally(threshold, false_cost, miss_cost)).collect()
        })
        .collect();
    let best_without = |left_out: usize| {
        let others = |row: &[Tally]| points(row) - row[left_out].points;
        let best = table.iter().max_by(|a, b| others(a).total_cmp(&others(b)));
        best.map(|row| row[left_out]).unwrap_or_default()
    };
    (0..runs.len()).map(best_without).collect()
}

fn points(tallies: &[Tally]) -> f64 {
    tallies.iter().map(|tally| tally.points).sum()
}

fn report(series: &[Labelled]) {
    let started = Instant::now();
    let detected: Vec<Run> = series.iter().map(Labelled::detect).collect();
    let rows: usize = detected.iter().map(|run| run.scores.len()).sum();
    let micros = started.elapsed().as_secs_f64() * 1e6 / rows as f64;
    let (opened, lasting): (Vec<Run>, Vec<Run>) =
        series.iter().map(|series| <(Run, Run)>::from(series.watch())).unzip();
    let windows: usize = series.iter().map(|series| series.windows.len()).sum();
    println!("| rule | profile | score | windows found | false alarms | per series | at most |");
    println!("|---|---|---|---|---|---|---|");
    for (profile, false_cost, miss_cost) in PROFILES {
        let by_default = |runs: &[Run]| -> Vec<Tally> {
            runs.iter().map(|run| run.tally(THRESHOLD, false_cost, miss_cost)).collect()
        };
        let rules = [
            ("detect, cross-validated", cross_validate(&detected, false_cost, miss_cost)),
            ("detect, default", by_default(&detected)),
            ("live anomalies", by_default(&opened)),
            ("live, lasting rises", by_default(&lasting)),
        ];
        for (rule, tallies) in rules {
            let false_alarms = || tallies.iter().map(|tally| tally.false_alarms);
            println!(
                "| {rule} | {profile} | {:.1} | {} of {windows} | {} | {:.2} | {} |",
                100.0 * points(&tallies) / (windows as f64 * (1.0 + miss_cost)),
                tallies.iter().map(|tally| tally.found).sum::<usize>(),
                false_alarms().sum::<usize>(),
                false_alarms().sum::<usize>() as f64 / series.len() as f64,
                false_alarms().max().unwrap_or(0),
            );
        }
    }
    println!("\n{} series; {micros:.1} µs per sample", series.len());
}

pub fn nab() -> Result<()> {
    let Some(directory) = data::find("nab") else { return Ok(()) };
    let Some(windows) = data::find("nab/windows.json") else { return Ok(()) };
    let labels: BTreeMap<String, Vec<[String; 2]>> =
        serde_json::from_slice(&std::fs::read(windows)?)?;
    let mut series = Vec::new();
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
        series.push(Labelled { samples, windows });
    }
    report(&series);
    Ok(())
}

/// The web service data set (WSD): CSV files of Unix seconds, values and labels.
pub fn wsd() -> Result<()> {
    let Some(directory) = data::find("wsd") else { return Ok(()) };
    let mut series = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let mut samples = Vec::new();
        let mut labels = Vec::new();
        for row in data::rows(&entry?.path())? {
            // A missing sample has an empty value and label.
            let value = row[1].parse().unwrap_or(f64::NAN);
            samples.push(Sample::new(row[0].parse::<i64>()? * 1000, value));
            labels.push(row[2].parse::<f64>().is_ok_and(|label| label > 0.0));
        }
        series.push(Labelled { samples, windows: windows_around(&labels) });
    }
    report(&series);
    Ok(())
}

/// As in NAB, the windows are centred on the anomalies, and share a tenth of the series.
fn windows_around(labels: &[bool]) -> Vec<RangeInclusive<usize>> {
    let is_start = |row: &usize| labels[*row] && (*row == 0 || !labels[row - 1]);
    let starts: Vec<usize> = (0..labels.len()).filter(is_start).collect();
    let half = labels.len() / 20 / starts.len().max(2);
    let mut windows: Vec<RangeInclusive<usize>> = Vec::new();
    for start in starts {
        let length = labels[start..].iter().take_while(|label| **label).count();
        let first = start.saturating_sub(half);
        let overlapped = windows.pop_if(|window| *window.end() >= first);
        let first = overlapped.map_or(first, |window| *window.start());
        windows.push(first..=(start + half.max(length)).min(labels.len() - 1));
    }
    windows.retain(|window| *window.end() >= probation(labels.len()));
    windows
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
    let mut series = Vec::new();
    for index in 0..360 {
        let count = [1500, 4000, 4000, 12_000][random.index(4)];
        let mut samples = Load::random(&mut random).generate(&mut random, 5 * MINUTE, count);
        let rows = [25, 65].map(|percent| count * (percent + random.index(30)) / 100);
        for (row, kind) in rows.into_iter().zip([index % 6, index / 6 % 6]) {
            inject(&mut samples[row..], kind, &mut random);
        }
        let samples = measure(samples, random.index(7), &mut random);
        let windows = rows.map(|row| row - count / 40..=row + count / 40).to_vec();
        series.push(Labelled { samples, windows });
    }
    report(&series);
    let mut counts = [0; 2];
    for _ in 0..20 {
        let samples = Load::random(&mut random).generate(&mut random, MINUTE, 28 * 1440);
        let runs = Labelled { samples, windows: Vec::new() }.watch();
        for (count, run) in counts.iter_mut().zip(runs) {
            *count += run.tally(THRESHOLD, 0.0, 0.0).false_alarms;
        }
    }
    let [opened, lasting] = counts.map(|count| count as f64 / 20.0);
    println!(
        "in four weeks without faults: {opened:.1} live anomalies, {lasting:.1} lasting rises"
    );
    Ok(())
}
