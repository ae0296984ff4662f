//! Samples, and their conversion to a regular grid.

use crate::{Error, stats};

/// Larger values count as missing, so that sums and squares cannot overflow.
const VALUE_MAX: f64 = 1e30;
/// About 30,000 years. Later and earlier samples count as missing.
pub(crate) const TIME_MAX: i64 = 1_000_000_000_000_000;
/// A grid keeps this many of the most recent steps.
const STEPS_MAX: usize = 200_000;

/// One measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sample {
    /// Unix milliseconds.
    pub time: i64,
    pub value: f64,
}

impl Sample {
    pub fn new(time: i64, value: f64) -> Self {
        Self { time, value }
    }

    /// Whether models use this sample. They treat the others as gaps.
    pub fn is_usable(&self) -> bool {
        self.value.abs() <= VALUE_MAX && (-TIME_MAX..=TIME_MAX).contains(&self.time)
    }
}

/// The median time between samples in milliseconds; `None` without two distinct times.
pub fn typical_step(samples: &[Sample]) -> Option<i64> {
    let mut times: Vec<i64> =
        samples.iter().filter(|sample| sample.is_usable()).map(|sample| sample.time).collect();
    times.sort_unstable();
    times.dedup();
    let mut steps: Vec<f64> = times.windows(2).map(|pair| (pair[1] - pair[0]) as f64).collect();
    (!steps.is_empty()).then(|| stats::median(&mut steps) as i64)
}

/// A series with one value per step. Its first and last steps are observed.
pub(crate) struct Grid {
    pub values: Vec<f64>,
    /// False for the steps that fill a gap.
    pub observed: Vec<bool>,
    /// The time of the last step, which is that of the last sample.
    pub end: i64,
}

impl Grid {
    /// Averages the samples nearest to each step. A gap repeats the last value, and then the
    /// values one `season` (in steps) earlier, so that it never depends on later samples.
    pub fn new(samples: &[Sample], step: i64, season: Option<usize>) -> Result<Self, Error> {
        if !(1..=TIME_MAX / 1_000_000).contains(&step) {
            return Err(Error::InvalidOption("the step must be between 1 ms and 11 days".into()));
        }

        let usable = || samples.iter().filter(|sample| sample.is_usable());
        let end = usable().map(|sample| sample.time).max().ok_or(Error::Empty)?;
        let aged = || {
            usable()
                .map(|sample| (((end - sample.time + step / 2) / step) as usize, sample.value))
                .filter(|(age, _)| *age < STEPS_MAX)
        };

        let last = aged().map(|(age, _)| age).max().unwrap_or(0);
        let mut values = vec![0.0; last + 1];
        let mut counts = vec![0_u32; last + 1];
        for (age, value) in aged() {
            values[last - age] += value;
            counts[last - age] += 1;
        }

        let mut gap = 0;
        for (index, count) in counts.iter().enumerate() {
            gap = if *count == 0 { gap + 1 } else { 0 };
            values[index] = match season {
                _ if gap == 0 => values[index] / f64::from(*count),
                Some(season) if index >= season && gap > season / 24 => values[index - season],
                _ => values[index - 1],
            };
        }

        Ok(Self { values, observed: counts.iter().map(|count| *count > 0).collect(), end })
    }

    /// The values that were measured.
    pub fn observed_values(&self) -> Vec<f64> {
        self.values
            .iter()
            .zip(&self.observed)
            .filter(|(_, seen)| **seen)
            .map(|(value, _)| *value)
            .collect()
    }
}
