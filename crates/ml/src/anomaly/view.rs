//! One way to look at a series: its expected range, and how rare a sample outside that range is.

use super::shapes::{Shape, Shapes};
use super::tail::Extremes;
use crate::stats::MovingAverage;

/// The range extends this many mean absolute errors to each side: three standard deviations of
/// normal noise.
const RANGE_ERRORS: f64 = 3.75;
/// The errors are averaged over this many samples.
const ERROR_WINDOW: u32 = 512;
/// The range also covers this multiple of the deviation that the last cycle had at this phase.
const REPETITION: f64 = 1.1;
/// A known shape of a rare size is weaker evidence than a new shape, by this much rarity.
const SIZE_DISCOUNT: f64 = 1.5;

/// What is known about a sample before it arrives.
pub struct Expectation {
    pub center: f64,
    /// The lowest and the highest value at this phase of the last cycles, including `center`.
    pub repeated: (f64, f64),
    /// The lowest and the highest value of the series.
    pub seen: (f64, f64),
    /// A difference that is too small to matter.
    pub resolution: f64,
}

pub struct Observation {
    pub value: f64,
    pub shape: Shape,
    /// The rarity of its size, by which a fault stands out even if one like it has happened before.
    pub size_rarity: f64,
}

#[derive(Clone, Copy)]
pub struct Finding {
    /// As [`Extremes::observe`] returns it; 0 if the value is in the range.
    pub rarity: f64,
    pub lower: f64,
    pub upper: f64,
}

#[derive(Clone, Debug)]
pub struct View {
    shapes: Shapes,
    /// The distances of past shapes from those that were known then.
    novelty: Extremes,
    error: MovingAverage,
}

impl Default for View {
    fn default() -> Self {
        Self {
            shapes: Shapes::default(),
            novelty: Extremes::upper(),
            error: MovingAverage::default(),
        }
    }
}

impl View {
    /// Assesses an observation and then learns from it.
    pub fn observe(&mut self, observation: &Observation, expectation: &Expectation) -> Finding {
        let (lower, upper) = self.range(expectation);
        self.error.add((observation.value - expectation.center).abs(), ERROR_WINDOW);

        let resolution = expectation.resolution;
        let distance = self.shapes.observe(observation.shape);
        let novelty = distance.map_or(0.0, |distance| self.novelty.observe(distance, resolution));
        let size = observation.size_rarity - SIZE_DISCOUNT;

        let is_expected = (lower..=upper).contains(&observation.value);
        Finding { rarity: if is_expected { 0.0 } else { novelty.max(size) }, lower, upper }
    }

    /// The range reaches beyond the values that the series has had only by the resolution.
    fn range(&self, expectation: &Expectation) -> (f64, f64) {
        let Expectation { center, repeated, seen, resolution } = *expectation;
        let reach = |to_repeated: f64, to_seen: f64| {
            let noise = (RANGE_ERRORS * self.error.value).min(to_seen + resolution);
            noise.max(REPETITION * to_repeated).max(resolution)
        };

        let lower = center - reach(center - repeated.0, center - seen.0);
        let upper = center + reach(repeated.1 - center, seen.1 - center);
        (if seen.0 >= 0.0 { lower.max(0.0) } else { lower }, upper)
    }
}
