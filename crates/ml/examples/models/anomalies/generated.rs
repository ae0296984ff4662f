//! Generates series with faults at known rows.

use novacron_ml::synthetic::{Load, Random};
use novacron_ml::{MINUTE, Sample};

use super::labelled::Labelled;

/// Series of seven kinds, each with two faults.
pub fn with_faults(random: &mut Random) -> Vec<Labelled> {
    let mut series = Vec::new();
    for index in 0..360 {
        let count = [1500, 4000, 4000, 12_000][random.index(4)];
        let mut samples = Load::random(random).generate(random, 5 * MINUTE, count);

        let rows = [25, 65].map(|percent| count * (percent + random.index(30)) / 100);
        for (row, kind) in rows.into_iter().zip([index % 6, index / 6 % 6]) {
            inject(&mut samples[row..], kind, random);
        }

        let samples = measure(samples, random.index(7), random);
        let windows = rows.map(|row| row - count / 40..=row + count / 40).to_vec();
        series.push(Labelled::new(samples, windows));
    }
    series
}

/// Series of four weeks with a sample every minute.
pub fn without_faults(random: &mut Random) -> Vec<Labelled> {
    let generate = |_| Load::random(random).generate(random, MINUTE, 28 * 1440);
    (0..20).map(generate).map(|samples| Labelled::new(samples, Vec::new())).collect()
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
