//! Scores forecasts one hour and one day ahead from rolling origins, on five-minute values.
//!
//! Each forecast sees only the samples up to its origin. The reference is the best in hindsight of
//! the last value, the value a day earlier and the value a week earlier.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;

use novacron_ml::forecast::{Options, forecast};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{DAY, HOUR, MINUTE, Sample, WEEK};

use crate::{Result, data};

const STEP: i64 = 5 * MINUTE;
const AHEAD: [i64; 2] = [HOUR, DAY];
const HEADER: &str = "| series | error ratio, 1 h | error ratio, 1 d | coverage, 1 h | coverage, 1 d |\n|---|---|---|---|---|";

/// The error ratios and then the coverages for `AHEAD`.
type Score = [f64; 4];

/// Forecasts from about `origins` times in the second half. `None` if a reference is exact.
fn score(samples: &[Sample], origins: usize) -> Result<Option<Score>> {
    let by_time: BTreeMap<i64, f64> = samples.iter().map(|it| (it.time, it.value)).collect();
    let (first, last) = (samples.len() / 2, samples.len().saturating_sub(288));
    // For each horizon: our error, the three references' errors, the hits and the count.
    let mut sums = [[0.0; 6]; 2];
    for origin in (first..last).step_by((last.saturating_sub(first) / origins) | 1) {
        let now = samples[origin];
        let result = forecast(&samples[..=origin], &Options::new(STEP, 288))?;
        for (ahead, sums) in AHEAD.iter().zip(&mut sums) {
            let Some(actual) = by_time.get(&(now.time + ahead)) else { continue };
            let point = result.points[(ahead / STEP - 1) as usize];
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
            scores.extend(score(&samples, 20)?);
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

/// One column of a file that has a row per step.
fn column(path: &Path, column: usize) -> Result<Vec<Sample>> {
    let rows = data::rows(path)?;
    rows.iter().zip(0..).map(|(row, i)| Ok(Sample::new(i * STEP, row[column].parse()?))).collect()
}

/// Requests per step. A step without any row is a gap.
fn requests(path: &Path) -> Result<Vec<Sample>> {
    let mut sums: BTreeMap<i64, f64> = BTreeMap::new();
    for row in data::rows(path)? {
        *sums.entry(data::parse_time(&row[0])? / STEP * STEP).or_default() +=
            row[1].parse::<f64>()?;
    }
    Ok(sums.into_iter().map(|(time, value)| Sample::new(time, value)).collect())
}

/// The CPU use of each VM that has at least two weeks of history.
fn single_vms(path: &Path) -> Result<Vec<Vec<Sample>>> {
    let mut vms: BTreeMap<String, BTreeMap<i64, f64>> = BTreeMap::new();
    for row in data::rows(path)? {
        let (end, duration) = (row[1].parse::<i64>()? * 1000, row[2].parse::<i64>()? * 1000);
        let steps = vms.entry(row[0].clone()).or_default();
        for step in (end - duration) / STEP..end / STEP {
            steps.insert(step * STEP, row[4].parse()?);
        }
    }
    let long = vms.into_values().filter(|steps| steps.len() >= 14 * 288);
    Ok(long.map(|steps| steps.into_iter().map(|(t, v)| Sample::new(t, v)).collect()).collect())
}

pub fn public() -> Result<()> {
    let Some(directory) = data::directory("load") else { return Ok(()) };
    let aggregates = [
        ("Azure 2019, CPU", column(&directory.join("azure2019-30d-5min.csv"), 1)?),
        ("Google 2019, CPU", column(&directory.join("google2019-28d-5min.csv"), 0)?),
        ("Alibaba 2018, CPU", column(&directory.join("alibaba2018-8d-5min.csv"), 0)?),
        ("NASA 1995, requests", requests(&directory.join("nasa1995-62d-1min.csv.zst"))?),
        ("World Cup 1998, requests", requests(&directory.join("worldcup1998-87d-1min.csv.zst"))?),
    ];
    println!("{HEADER}");
    let mut scores = Vec::new();
    for (name, samples) in aggregates {
        let score = score(&samples, 300)?.ok_or("an aggregate series is constant")?;
        print(name, &[score]);
        scores.push(score);
    }
    print("mean of the five", &scores);
    let mut scores = Vec::new();
    for samples in single_vms(&directory.join("bitbrains2013-30d-cpu.csv.zst"))? {
        scores.extend(score(&samples, 50)?);
    }
    print(&format!("Bitbrains 2013, mean of {} VMs", scores.len()), &scores);
    Ok(())
}
