//! The typical value of a series at each phase of a season.

use crate::Sample;
use crate::stats::MovingAverage;

/// A slot averages about this many cycles.
const CYCLES: u8 = 4;
/// A cycle moves a slot as if it were at most this many mean errors away.
const CLIP_ERRORS: f64 = 4.0;
/// Errors are averaged over this many samples.
const ERROR_WINDOW: u32 = 4096;

/// The lowest and the highest value of a slot that has none.
const EMPTY: (f32, f32) = (f32::INFINITY, f32::NEG_INFINITY);

/// What earlier cycles had at one phase.
#[derive(Clone, Copy, Debug)]
pub struct Phase {
    pub mean: f64,
    /// The extremes of the last cycle, in this slot and its two neighbours.
    pub lowest: f64,
    pub highest: f64,
}

#[derive(Clone, Debug)]
pub struct Profile {
    /// The length of a slot in milliseconds.
    slot: i64,
    /// Each slot's difference from `origin`, and the number of cycles that it has seen.
    values: Vec<f32>,
    cycles: Vec<u8>,
    /// The lowest and the highest difference from `origin` in each slot's last cycle.
    extremes: Vec<(f32, f32)>,
    /// The same for the slot that is being filled, and for the last cycle of the slot before it.
    current_extremes: (f32, f32),
    replaced_extremes: (f32, f32),
    origin: Option<f64>,
    /// The slot that is being filled, counted from the epoch, and the mean of its samples.
    current: (i64, MovingAverage),
    /// The mean of the series, which is the baseline that the profile has to beat.
    mean: MovingAverage,
    error: MovingAverage,
    baseline_error: MovingAverage,
}

impl Profile {
    pub fn new(length: i64, slot: i64) -> Self {
        let slots = (length / slot) as usize;
        Self {
            slot,
            values: vec![0.0; slots],
            cycles: vec![0; slots],
            extremes: vec![EMPTY; slots],
            current_extremes: EMPTY,
            replaced_extremes: EMPTY,
            origin: None,
            current: (0, MovingAverage::default()),
            mean: MovingAverage::default(),
            error: MovingAverage::default(),
            baseline_error: MovingAverage::default(),
        }
    }

    /// The share of the baseline's error that the profile avoids; 0 before it can be judged.
    pub fn gain(&self) -> f64 {
        if self.error.count < 32 || self.baseline_error.value <= 0.0 {
            return 0.0;
        }
        1.0 - self.error.value / self.baseline_error.value
    }

    /// Returns what earlier cycles predict for the sample's time, and then learns the sample.
    pub fn observe(&mut self, sample: Sample) -> Option<Phase> {
        let origin = *self.origin.get_or_insert(sample.value);
        let value = sample.value - origin;
        let slot = sample.time.div_euclid(self.slot);
        if slot != self.current.0 {
            let replaced = self.close_slot();
            self.replaced_extremes = if slot == self.current.0 + 1 { replaced } else { EMPTY };
            self.current = (slot, MovingAverage::default());
        }

        self.current.1.add(value, u32::MAX);
        self.current_extremes = union(self.current_extremes, (value as f32, value as f32));

        let index = self.index(slot);
        let predicted = (self.cycles[index] > 0).then(|| f64::from(self.values[index]));
        if let Some(predicted) = predicted {
            self.error.add((value - predicted).abs(), ERROR_WINDOW);
            self.baseline_error.add((value - self.mean.value).abs(), ERROR_WINDOW);
        }
        self.mean.add(value, ERROR_WINDOW);

        let neighbours = union(self.replaced_extremes, self.extremes[self.index(slot + 1)]);
        let (lowest, highest) = union(self.extremes[index], neighbours);
        predicted.map(|predicted| Phase {
            mean: predicted + origin,
            lowest: f64::from(lowest) + origin,
            highest: f64::from(highest) + origin,
        })
    }

    fn index(&self, slot: i64) -> usize {
        slot.rem_euclid(self.values.len() as i64) as usize
    }

    /// Learns the slot that was being filled, and returns the extremes of its cycle before.
    fn close_slot(&mut self) -> (f32, f32) {
        let (slot, mean) = self.current;
        if mean.count == 0 {
            return EMPTY;
        }

        let index = self.index(slot);
        let mut change = mean.value - f64::from(self.values[index]);
        if self.cycles[index] >= 2 {
            let limit = CLIP_ERRORS * self.error.value;
            change = change.clamp(-limit, limit);
        }

        self.cycles[index] = CYCLES.min(self.cycles[index] + 1);
        self.values[index] += (change / f64::from(self.cycles[index])) as f32;
        let extremes = std::mem::replace(&mut self.current_extremes, EMPTY);
        std::mem::replace(&mut self.extremes[index], extremes)
    }
}

fn union(left: (f32, f32), right: (f32, f32)) -> (f32, f32) {
    (left.0.min(right.0), left.1.max(right.1))
}
