//! Classifies a workload by its utilization, and sizes a resource for it.

use crate::forecast::seasons;
use crate::series::Grid;
use crate::{DAY, Error, HOUR, Sample, WEEK, stats};

/// The number of steps that a classification needs.
pub const SAMPLES_MIN: usize = 24;
/// A workload is idle if its 99th percentile is below this utilization.
const IDLE: f64 = 0.05;
/// A workload is steady if its 5th and 99th percentiles differ by less than this share of the
/// latter, or by less than `IDLE`.
const STEADY: f64 = 0.5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    Idle,
    Steady,
    /// It repeats every hour, day or week.
    Periodic,
    /// It varies widely without a season.
    Bursty,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Workload {
    pub class: Class,
    pub mean: f64,
    /// The 99th percentile.
    pub high: f64,
    pub peak: f64,
}

/// Describes a series of utilizations, where 1 is all, averaged into steps of `step` milliseconds.
pub fn classify(samples: &[Sample], step: i64) -> Result<Workload, Error> {
    let grid = Grid::new(samples, step, None)?;
    let mut values = grid.observed_values();
    if values.len() < SAMPLES_MIN {
        return Err(Error::TooShort { found: values.len(), needed: SAMPLES_MIN });
    }

    let [low, high, peak] = [0.05, 0.99, 1.0].map(|p| stats::quantile(&mut values, p));
    let lengths = [HOUR, DAY, WEEK].map(|length| (length / step) as usize);
    let candidates: Vec<usize> = lengths.into_iter().filter(|steps| *steps >= 4).collect();

    // A short nightly job is below the 99th percentile, but its VM is not idle.
    let class = if high < IDLE && peak < 4.0 * IDLE {
        Class::Idle
    } else if high >= IDLE && high - low < IDLE.max(STEADY * high) {
        Class::Steady
    } else if seasons::detect(&grid, &candidates).is_empty() {
        Class::Bursty
    } else {
        Class::Periodic
    };
    Ok(Workload { class, mean: stats::mean(&values), high, peak })
}

impl Workload {
    /// The vCPUs with which the 99th percentile is at most 70 % and the peak fits. The number grows
    /// only if that percentile is above 90 % now, so that a change is not followed by its reverse.
    pub fn vcpus(&self, current: u32) -> u32 {
        let needed = ((self.high / 0.7).max(self.peak) * f64::from(current)).ceil().max(1.0) as u32;
        if needed > current && self.high <= 0.9 { current } else { needed }
    }

    /// The memory in bytes with which the peak is at most 75 %, in multiples of 256 MiB. It shrinks
    /// only by a quarter or more, and grows only if the 99th percentile is above 90 % or the
    /// peak does not fit.
    pub fn memory(&self, current: u64) -> u64 {
        const UNIT: u64 = 256 << 20;
        let units = (self.peak / 0.75 * current as f64 / UNIT as f64).ceil().max(1.0);
        let needed = (units as u64).saturating_mul(UNIT);
        if needed <= current / 4 * 3 || (needed > current && (self.high > 0.9 || self.peak > 1.0)) {
            needed
        } else {
            current
        }
    }
}
