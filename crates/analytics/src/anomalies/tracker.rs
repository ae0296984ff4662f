//! Follows one series: its detector, and the deviation that it is in.

use std::collections::VecDeque;

use novacron_ml::Sample;
use novacron_ml::anomaly::{ALERT_RARITY, Detector};

/// A deviation becomes an anomaly after this many consecutive samples.
const PERSISTENCE: usize = 3;
/// An anomaly ends after this many consecutive normal samples.
const RECOVERY: usize = 5;
/// The first samples of a series show a boot. Learned as normal, its peaks would hide later faults.
const BOOT_SAMPLES: usize = 10;
/// The number of samples in which causes are looked for.
pub const CONTEXT: usize = 64;

/// The start of a deviation, with the range that was expected then.
#[derive(Debug, Clone, Copy)]
pub struct Onset {
    pub time: i64,
    pub lower: f64,
    pub upper: f64,
}

pub struct Tracker {
    detector: Detector,
    /// The last samples, each with whether the detector expected it.
    recent: VecDeque<(Sample, bool)>,
    /// The present deviation and its length.
    deviation: Option<(Onset, usize)>,
}

impl Tracker {
    pub fn new(resolution: f64) -> Self {
        Self { detector: Detector::new(resolution), recent: VecDeque::new(), deviation: None }
    }

    /// Ignores a sample that is not newer than the last one, so that a range can be read twice.
    pub fn observe(&mut self, sample: Sample) {
        if self.last().is_some_and(|last| sample.time <= last.time) {
            return;
        }
        if self.recent.len() < BOOT_SAMPLES {
            self.recent.push_back((sample, true));
            return;
        }
        let Some(verdict) = self.detector.observe(sample) else { return };
        let is_rare = verdict.rarity >= ALERT_RARITY;
        let is_expected = (verdict.lower..=verdict.upper).contains(&sample.value);
        let new = Onset { time: sample.time, lower: verdict.lower, upper: verdict.upper };
        let (onset, length) = self.deviation.unwrap_or((new, 0));
        // One rare sample starts a deviation, and each that stays out of range continues it.
        let is_outside = !(onset.lower..=onset.upper).contains(&sample.value);
        let deviates = is_outside && (is_rare || (length > 0 && verdict.anomalous));
        self.deviation = deviates.then_some((onset, length + 1));
        if self.recent.len() == CONTEXT {
            self.recent.pop_front();
        }
        self.recent.push_back((sample, is_expected && !is_rare));
    }

    pub fn last(&self) -> Option<Sample> {
        self.recent.back().map(|(sample, _)| *sample)
    }

    pub fn samples(&self) -> Vec<Sample> {
        self.recent.iter().map(|(sample, _)| *sample).collect()
    }

    /// The onset of a deviation that has lasted long enough.
    pub fn onset(&self) -> Option<Onset> {
        self.deviation.filter(|(_, length)| *length >= PERSISTENCE).map(|(onset, _)| onset)
    }

    /// The time since which the series has been back in the range of `onset`, or has become normal
    /// at its new level.
    pub fn recovered(&self, onset: Onset) -> Option<i64> {
        let is_normal = |(sample, is_normal): &&(Sample, bool)| {
            sample.time > onset.time
                && (*is_normal || (onset.lower..=onset.upper).contains(&sample.value))
        };
        let normal: Vec<_> = self.recent.iter().rev().take_while(is_normal).collect();
        normal.last().filter(|_| normal.len() >= RECOVERY).map(|(sample, _)| sample.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contention_during_the_boot_does_not_hide_a_later_fault() {
        let mut tracker = Tracker::new(0.05);
        for minute in 0..164 {
            let noise = f64::from(minute * 7 % 5) / 100.0;
            let steal = if (5..160).contains(&minute) { noise } else { 0.6 };
            tracker.observe(Sample::new(i64::from(minute) * 60_000, steal));
        }
        assert_eq!(tracker.onset().map(|onset| onset.time), Some(160 * 60_000));
    }
}
