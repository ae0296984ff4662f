//! Turns public and generated series into training examples for the forecasts' network.
//!
//! Each excerpt has a random length, step and set of horizons, so that the network suits every
//! request. Some get a level shift or incidents, which are too rare in the data to be learned, and
//! some run backwards.

use novacron_ml::forecast::training::{Example, examples};
use novacron_ml::forecast::{Options, Seasons};
use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{DAY, HOUR, MINUTE, Sample, WEEK};

use super::corpus::{STEP, Set, resample};
use crate::Result;

/// The number of excerpts from each set, which is its weight in the training. WSD and the copy
/// of `aiops` state no licence, so they are only scored.
const EXCERPTS: [(&str, usize); 4] =
    [("NAB", 600), ("Clusters and web sites", 200), ("Bitbrains", 500), ("ASD", 684)];
const GENERATED_EXCERPTS: usize = 1000;
const EXAMPLES_PER_HORIZON: usize = 24;

/// The examples of one excerpt, and the set of its series; generated series are in none.
pub struct Lesson {
    pub set: Option<&'static str>,
    pub examples: Vec<Example>,
}

/// Whether `sets` has all that the built-in network is trained on.
pub fn is_complete(sets: &[Set]) -> bool {
    EXCERPTS.iter().all(|(name, _)| sets.iter().any(|set| set.name == *name))
}

pub fn prepare(sets: &[Set]) -> Result<Vec<Lesson>> {
    let mut random = Random::new(11);
    let mut lessons = Vec::new();
    for set in sets.iter().filter(|set| !set.series.is_empty()) {
        let count = EXCERPTS.iter().find(|(name, _)| *name == set.name).map_or(0, |entry| entry.1);
        for series in set.series.iter().cycle().take(count) {
            let examples = from_excerpt(&series.samples, series.step, &mut random)?;
            lessons.push(Lesson { set: Some(set.name), examples });
        }
    }
    for _ in 0..GENERATED_EXCERPTS {
        let samples = generate(&mut random);
        lessons.push(Lesson { set: None, examples: from_excerpt(&samples, STEP, &mut random)? });
    }
    Ok(lessons)
}

fn pick<T: Copy>(random: &mut Random, choices: &[T]) -> T {
    choices[random.index(choices.len())]
}

fn from_excerpt(samples: &[Sample], finest: i64, random: &mut Random) -> Result<Vec<Example>> {
    let step = pick(random, &[STEP, STEP, STEP, STEP, 15 * MINUTE, 30 * MINUTE, HOUR]).max(finest);
    let days = pick(random, &[1, 3, 5, 8, 10, 14, 14, 14, 21, 30]);
    let length = ((days * DAY / finest) as usize).min(samples.len());
    let first = random.index(samples.len() - length + 1);
    let mut excerpt = resample(&samples[first..first + length], step);
    if random.chance(0.3) {
        shift_level(&mut excerpt, random);
    }
    if random.chance(0.4) {
        add_incidents(&mut excerpt, step, random);
    }
    if random.chance(0.3) {
        reverse_time(&mut excerpt);
    }

    let horizon = (pick(random, &[DAY, DAY, DAY, DAY, DAY, 6 * HOUR, WEEK]) / step) as usize;
    let mut options = Options::new(step, horizon);
    if random.chance(0.1) {
        options.seasons = pick(random, &[Seasons::None, Seasons::Fixed(DAY), Seasons::Fixed(DAY)]);
    }
    let horizons = [
        (HOUR / step) as usize,
        ((DAY / step) as usize).min(horizon),
        (horizon as f64).powf(random.between(0.0, 1.0)) as usize,
        1 + random.index(horizon),
    ];
    Ok(examples(&excerpt, &options, &horizons, EXAMPLES_PER_HORIZON, random)?)
}

/// Multiplies the values or adds to them, before or after a random time, or for a part of the series.
fn shift_level(samples: &mut [Sample], random: &mut Random) {
    let mean = samples.iter().map(|sample| sample.value.abs()).sum::<f64>() / samples.len() as f64;
    let start = (samples.len() as f64 * random.between(0.25, 0.95)) as usize;
    let length = (samples.len() as f64 * random.between(-2.0, -1.0).exp()) as usize;
    let end = if random.chance(0.5) { samples.len() } else { start + length };
    let is_raised = random.chance(0.5);
    let size = random.between(-2.0, 1.5).exp();
    let (factor, offset) = pick(random, &[(1.0 + size, 0.0), (1.0, size * mean)]);
    for (index, sample) in samples.iter_mut().enumerate() {
        if (start..end).contains(&index) == is_raised {
            sample.value = sample.value * factor + offset;
        }
    }
}

/// Scales up to three parts of the series, each between half an hour and nine hours long.
fn add_incidents(samples: &mut [Sample], step: i64, random: &mut Random) {
    for _ in 0..=random.index(3) {
        let first = random.index(samples.len());
        let length = 1 + ((DAY / step) as f64 * random.between(-4.0, -1.0).exp()) as usize;
        let factor = random.normal().exp();
        for sample in samples.iter_mut().skip(first).take(length) {
            sample.value *= factor;
        }
    }
}

/// A reversed series has the same seasons and noise, but other trends and shifts.
fn reverse_time(samples: &mut [Sample]) {
    let end = samples.last().map_or(0, |last| last.time);
    samples.reverse();
    for sample in samples {
        sample.time = end - sample.time;
    }
}

/// A month of a load with the patterns that the public series have few of.
fn generate(random: &mut Random) -> Vec<Sample> {
    let mut load = Load::random(random);
    let kind = random.index(10);
    if kind < 3 {
        load.weekend = random.between(0.2, 0.9);
        load.noise *= random.between(0.1, 1.0);
        load.drift *= random.between(0.0, 0.5);
        load.bursts *= random.between(0.0, 0.2);
    }
    let mut samples = load.generate(random, STEP, 37 * 288);
    match kind {
        3 | 4 => add_scheduled_job(&mut samples, random),
        5 => {
            let growth = random.between(-0.02, 0.3) / 288.0;
            for (index, sample) in samples.iter_mut().enumerate() {
                sample.value += growth * index as f64;
            }
        }
        6 => switch_levels(&mut samples, random),
        7 | 8 => samples = with_incidents(load, random),
        _ => {}
    }
    samples
}

/// A quiet load with an incident every few days, which does not recur a week later.
fn with_incidents(load: Load, random: &mut Random) -> Vec<Sample> {
    let daily = load.daily * pick(random, &[0.0, 0.0, 0.2, 1.0]);
    let noise = load.noise * random.between(0.1, 1.0);
    let quiet = Load { daily, noise, weekend: 0.0, drift: load.drift / 5.0, bursts: 0.0 };
    let mut samples = quiet.generate(random, STEP, 37 * 288);
    for _ in 0..2 + random.index(6) {
        let first = random.index(samples.len());
        let length = (288.0 * random.between(-4.0, -1.5).exp()) as usize;
        let factor = (1.5 * random.normal()).exp();
        for sample in samples.iter_mut().skip(first).take(length) {
            sample.value *= factor;
        }
    }
    samples
}

/// Adds a load that is on for a fixed part of every hour, day or week.
fn add_scheduled_job(samples: &mut [Sample], random: &mut Random) {
    let period = pick(random, &[12, 12, 288, 288, 288, 288, 288, 288, 288, 2016]);
    let duration = (period as f64 / 2.0).powf(random.between(0.3, 1.0)) as usize;
    let phase = random.index(period);
    let height = random.between(0.0, 4.0).exp();
    let noise = random.between(-6.0, -1.5).exp();
    for (index, sample) in samples.iter_mut().enumerate() {
        if (index + phase) % period < duration {
            sample.value += height * (1.0 + noise * random.normal());
        }
    }
}

/// Changes the level every few days, sometimes to no load at all.
fn switch_levels(samples: &mut [Sample], random: &mut Random) {
    let chance = 1.0 / (288.0 * random.between(2.0, 10.0));
    let mut factor = 1.0;
    for sample in samples {
        if random.chance(chance) {
            factor = if random.chance(0.25) { 0.0 } else { random.normal().exp() };
        }
        sample.value *= factor;
    }
}
