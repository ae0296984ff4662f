//! Rates how new the shape of a series' latest values is.
//!
//! The matrix profile gives the distance to the most similar earlier shape. That distance is
//! calibrated on the series' own past distances, so a burst counts for little in a series that has
//! always been bursty.

use super::matrix_profile::{Distances, MatrixProfile};
use super::tail::{Extremes, MEMORY};
use crate::stats::MovingAverage;

/// Typical distances are learned from every such sample. It is a prime, so that it visits every
/// phase of a periodic job, and below the long subsequence, so that it misses no peak.
const STRIDE: usize = 13;
/// The typical distances are averaged over this many measurements.
const SHORT_WINDOW: u32 = 40;
const LONG_WINDOW: u32 = 256;

/// The weights of the three signals, rounded from a fit on labelled collections.
const LONG_WEIGHT: f64 = 0.74;
const SHORT_WEIGHT: f64 = 0.45;
const RARITY_WEIGHT: f64 = 0.25;
/// Limits the short distance's signal, which is large for every single peak.
const SHORT_MAX: f64 = 2.5;

#[derive(Clone, Debug)]
pub struct Novelty {
    profile: MatrixProfile,
    count: usize,
    short_mean: MovingAverage,
    /// Squares give past bursts more weight than a plain mean would.
    long_mean_square: MovingAverage,
    /// The last long distance. It counts one stride later, so that an onset does not hide itself.
    pending_long: Option<f64>,
    /// The largest square of a long distance in the current half of [`MEMORY`].
    largest_square: f64,
    short_extremes: Extremes,
}

impl Default for Novelty {
    fn default() -> Self {
        Self {
            profile: MatrixProfile::default(),
            count: 0,
            short_mean: MovingAverage::default(),
            long_mean_square: MovingAverage::default(),
            pending_long: None,
            largest_square: 0.0,
            short_extremes: Extremes::upper(),
        }
    }
}

impl Novelty {
    /// Returns the rarity of the shape that ends with `value`, and then learns it. The search is
    /// slow, so an expected value is usually not searched for, and then has the rarity 0.
    pub fn observe(&mut self, value: f64, is_expected: bool, precision: f64) -> f64 {
        let is_learned = self.count.is_multiple_of(STRIDE);
        self.count += 1;
        self.profile.push(value);
        if self.count.is_multiple_of(MEMORY / 2) {
            self.forget_old_outliers();
        }

        let distances = if is_learned || !is_expected { self.profile.distances() } else { None };
        let short = distances.map_or(0.0, |distances| distances.short);
        let short_rarity = self.short_extremes.observe(short, precision);
        let Some(distances) = distances else { return 0.0 };

        let log_ratio = |distance: f64, typical: f64| (distance / (typical + precision)).ln_1p();
        let long = log_ratio(distances.long, self.long_mean_square.value.sqrt());
        let short = log_ratio(distances.short, self.short_mean.value).min(SHORT_MAX);
        if is_learned {
            self.learn(distances);
        }

        LONG_WEIGHT * long + SHORT_WEIGHT * short + RARITY_WEIGHT * short_rarity
    }

    fn learn(&mut self, distances: Distances) {
        self.short_mean.add(distances.short, SHORT_WINDOW);
        if let Some(long) = self.pending_long.replace(distances.long) {
            self.long_mean_square.add(long * long, LONG_WINDOW);
            self.largest_square = self.largest_square.max(long * long);
        }
    }

    /// A huge value, such as a counter's glitch, would otherwise dominate the mean for months.
    fn forget_old_outliers(&mut self) {
        let largest = std::mem::take(&mut self.largest_square);
        self.long_mean_square.value = self.long_mean_square.value.min(largest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::Random;

    #[test]
    fn a_huge_value_is_forgotten() {
        let rarity_of_peak = |early_value: f64| {
            let mut random = Random::new(1);
            let mut novelty = Novelty::default();
            for index in 0..MEMORY + MEMORY / 2 {
                let value = if index == 500 { early_value } else { random.normal() };
                novelty.observe(value, true, 0.0);
            }
            novelty.observe(50.0, false, 0.0)
        };

        let (clean, after_glitch) = (rarity_of_peak(0.0), rarity_of_peak(1e18));
        assert!((clean - after_glitch).abs() < 0.1, "{clean}, {after_glitch}");
    }
}
