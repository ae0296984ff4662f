//! The typical value of a series at each phase of a season.

use crate::Sample;
use crate::stats::MovingAverage;

/// A slot averages about this many cycles.
const CYCLES: u8 = 4;
/// A cycle moves a slot as if it were at most this many mean errors away.
const CLIP_ERRORS: f64 = 4.0;
/// Errors are averaged over this many samples.
const ERROR_WINDOW: u32 = 4096;

#[derive(Clone, Debug)]
pub struct Profile {
    /// The length of a slot in milliseconds.
    slot: i64,
    /// Each slot's difference from `origin`, and the number of cycles that it has seen.
    values: Vec<f32>,
    cycles: Vec<u8>,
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
    pub fn observe(&mut self, sample: Sample) -> Option<f64> {
        let origin = *self.origin.get_or_insert(sample.value);
        let value = sample.value - origin;
        let slot = sample.time.div_euclid(self.slot);
        if slot != self.current.0 {
            self.close_slot();
            self.current = (slot, MovingAverage::default());
        }
        self.current.1.add(value, u32::MAX);
        let index = self.index(slot);
        let predicted = (self.cycles[index] > 0).then(|| f64::from(self.values[index]));
        if let Some(predicted) = predicted {
            self.error.add((value - predicted).abs(), ERROR_WINDOW);
            self.baseline_error.add((value - self.mean.value).abs(), ERROR_WINDOW);
        }
        self.mean.add(value, ERROR_WINDOW);
        predicted.map(|predicted| predicted + origin)
    }

    fn index(&self, slot: i64) -> usize {
        slot.rem_euclid(self.values.len() as i64) as usize
    }

    fn close_slot(&mut self) {
        let (slot, mean) = self.current;
        if mean.count == 0 {
            return;
        }
        let index = self.index(slot);
        let mut change = mean.value - f64::from(self.values[index]);
        if self.cycles[index] >= 2 {
            let limit = CLIP_ERRORS * self.error.value;
            change = change.clamp(-limit, limit);
        }
        self.cycles[index] = CYCLES.min(self.cycles[index] + 1);
        self.values[index] += (change / f64::from(self.cycles[index])) as f32;
    }
}
