//! Scores forecasts one hour and one day ahead from rolling origins.
//!
//! Each forecast sees only the samples up to its origin. The reference is the best in hindsight of
//! the last value, the value a day earlier and the value a week earlier.

mod corpus;
mod lessons;

use std::collections::BTreeMap;
use std::time::Instant;

use novacron_ml::forecast::training::{Network, forecast_with, train};
use novacron_ml::forecast::{Options, forecast};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{DAY, HOUR, Sample, WEEK};

use crate::Result;
use corpus::{STEP, Set};

/// Of a larger set, about this many evenly spaced series are scored.
const SCORED_MAX: usize = 50;
/// The number of forecasts for each series.
const ORIGINS: usize = 60;
const AHEAD: [i64; 2] = [HOUR, DAY];
const HEADER: &str = "| series | error ratio, 1 h | error ratio, 1 d | coverage, 1 h | \
                      coverage, 1 d |\n|---|---|---|---|---|";

/// The error ratios and then the coverages for `AHEAD`.
type Score = [f64; 4];

/// Forecasts from about `origins` times in the second half. `None` if a reference is exact.
fn score(
    network: &Network,
    samples: &[Sample],
    step: i64,
    origins: usize,
) -> Result<Option<Score>> {
    let by_time: BTreeMap<i64, f64> =
        samples.iter().map(|sample| (sample.time, sample.value)).collect();
    let horizon = (DAY / step) as usize;
    let first = samples.len() / 2;
    let last = samples.len().saturating_sub(horizon);
    // For each horizon: our error, the three references' errors, the hits and the count.
    let mut sums = [[0.0; 6]; 2];
    for origin in (first..last).step_by((last.saturating_sub(first) / origins) | 1) {
        let now = samples[origin];
        // The server reads 8,640 steps of a stored series.
        let history = &samples[origin.saturating_sub(8639)..=origin];
        let result = forecast_with(network, history, &Options::new(step, horizon))?;
        for (ahead, sums) in AHEAD.iter().zip(&mut sums) {
            let Some(actual) = by_time.get(&(now.time + ahead)) else { continue };
            let point = result.points[(ahead / step - 1) as usize];
            let earlier = |lag: i64| by_time.get(&(point.time - lag)).copied();
            let daily = earlier(DAY).unwrap_or(now.value);
            let values = [point.value, now.value, daily, earlier(WEEK).unwrap_or(daily)];
            for (sum, value) in sums.iter_mut().zip(values) {
                *sum += (actual - value).abs();
            }
            sums[4] += f64::from((point.lower..=point.upper).contains(actual));
            sums[5] += 1.0;
        }
    }
    let ratios = sums.map(|sums| sums[0] / sums[1].min(sums[2]).min(sums[3]));
    let coverages = sums.map(|sums| sums[4] / sums[5]);
    let score = [ratios[0], ratios[1], coverages[0], coverages[1]];
    Ok(score.iter().all(|value| value.is_finite()).then_some(score))
}

/// Prints the mean of `scores`.
fn print(name: &str, scores: &[Score]) {
    let [hour, day, hour_hits, day_hits] = [0, 1, 2, 3]
        .map(|i| scores.iter().map(|score| score[i]).sum::<f64>() / scores.len() as f64);
    let [hour_hits, day_hits] = [hour_hits * 100.0, day_hits * 100.0];
    println!("| {name} | {hour:.3} | {day:.3} | {hour_hits:.1} % | {day_hits:.1} % |");
}

pub fn generated() -> Result<()> {
    let mut random = Random::new(3);
    println!("{HEADER}");
    for days in [8, 30] {
        let mut scores = Vec::new();
        for _ in 0..20 {
            let samples = Load::random(&mut random).generate(&mut random, STEP, days * 288);
            scores.extend(score(Network::built_in(), &samples, STEP, 20)?);
        }
        print(&format!("20 series of {days} days"), &scores);
    }
    Ok(())
}

pub fn cost() -> Result<()> {
    let mut random = Random::new(4);
    let mut seconds = 0.0;
    for _ in 0..1000 {
        let samples = Load::random(&mut random).generate(&mut random, STEP, 30 * 288);
        let started = Instant::now();
        std::hint::black_box(forecast(&samples, &Options::new(STEP, 288))?);
        seconds += started.elapsed().as_secs_f64();
    }
    println!("{seconds:.1} s for one-day forecasts of 1,000 series with 30 days of history");
    Ok(())
}

/// Scores each set with a network that was trained without it. If `NOVACRON_NETWORK` names a file,
/// trains on all sets instead, and writes the network there.
pub fn public() -> Result<()> {
    let sets = corpus::read()?;
    if sets.is_empty() {
        return Ok(());
    }

    let lessons = lessons::prepare(&sets)?;
    let train_without = |set: Option<&str>| {
        let kept = lessons.iter().filter(|lesson| set.is_none() || lesson.set != set);
        train(&kept.flat_map(|lesson| &lesson.examples).collect::<Vec<_>>())
    };
    if let Some(path) = std::env::var_os("NOVACRON_NETWORK") {
        if !lessons::is_complete(&sets) {
            return Err("the built-in network needs all data sets; add the missing ones".into());
        }
        return Ok(std::fs::write(path, train_without(None).to_string())?);
    }

    println!("{HEADER}");
    for set in &sets {
        if lessons.iter().any(|lesson| lesson.set == Some(set.name)) {
            report(&train_without(Some(set.name)), set)?;
        } else {
            report(Network::built_in(), set)?;
        }
    }
    Ok(())
}

pub fn set_aside() -> Result<()> {
    let Some(set) = corpus::read_set_aside()? else { return Ok(()) };
    println!("{HEADER}");
    report(Network::built_in(), &set)
}

/// Prints the score of each series, and their mean.
fn report(network: &Network, set: &Set) -> Result<()> {
    let mut scores = Vec::new();
    for series in set.series.iter().step_by(set.series.len().div_ceil(SCORED_MAX).max(1)) {
        if let Some(score) = score(network, &series.samples, series.step, ORIGINS)? {
            print(&series.name, &[score]);
            scores.push(score);
        }
    }
    print(&format!("{}, mean of {}", set.name, scores.len()), &scores);
    Ok(())
}
