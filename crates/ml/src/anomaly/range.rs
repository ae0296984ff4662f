//! The range in which the next value of a series is expected.

use std::ops::RangeInclusive;

use crate::stats::MovingAverage;

/// The range extends this many mean absolute errors to each side: three standard deviations of
/// normal noise.
const RANGE_ERRORS: f64 = 3.75;
/// The errors are averaged over this many samples.
const ERROR_WINDOW: u32 = 512;
/// The range also covers this multiple of the deviation that the last cycle had at this phase.
const REPETITION: f64 = 1.1;

/// What is known about a sample before it arrives.
pub struct Expectation {
    pub center: f64,
    /// The lowest and the highest value at this phase of the last cycles, including `center`.
    pub repeated: (f64, f64),
    /// The lowest and the highest value of the series.
    pub seen: (f64, f64),
    /// A difference that may be due to rounding.
    pub precision: f64,
    /// A difference that is too small to matter.
    pub resolution: f64,
}

/// Sizes the range from the past errors of one prediction.
#[derive(Clone, Debug, Default)]
pub struct ExpectedRange {
    error: MovingAverage,
}

impl ExpectedRange {
    /// Returns the range that was expected for `value`, and then learns its error.
    pub fn observe(&mut self, value: f64, expectation: &Expectation) -> RangeInclusive<f64> {
        let range = self.range(expectation);
        self.error.add((value - expectation.center).abs(), ERROR_WINDOW);
        range
    }

    /// The range reaches beyond the values that the series has had only by the resolution.
    fn range(&self, expectation: &Expectation) -> RangeInclusive<f64> {
        let Expectation { center, repeated, seen, resolution, .. } = *expectation;
        let reach = |to_repeated: f64, to_seen: f64| {
            let noise = (RANGE_ERRORS * self.error.value).min(to_seen + resolution);
            noise.max(REPETITION * to_repeated).max(resolution)
        };

        let lower = center - reach(center - repeated.0, center - seen.0);
        let upper = center + reach(repeated.1 - center, seen.1 - center);
        let lower = if seen.0 >= 0.0 { lower.max(0.0) } else { lower };
        lower..=upper
    }
}
