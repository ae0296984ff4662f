//! The rule that opens and ends the anomalies of a watched series.

use std::collections::VecDeque;

use super::{ALERT_RARITY, Detector, Verdict};
use crate::Sample;

/// An anomaly opens at this sample of a deviation, when it is known whether the deviation lasts.
const PERSISTENCE: usize = 3;
/// An anomaly ends after this many consecutive normal samples.
const RECOVERY: usize = 5;
/// The first samples of a series show a boot. Learned as normal, its peaks would hide later faults.
const BOOT_SAMPLES: usize = 10;
/// The number of samples in which causes are looked for.
pub const CONTEXT: usize = 64;
/// Causes are ranked again this many samples after an onset. When the anomaly opens, a slow leak may
/// still be smaller than the harmless rise of a neighbour.
pub const RERANK_AFTER: usize = CONTEXT / 3;

/// The start of a deviation, with the range that was expected then.
#[derive(Debug, Clone, Copy)]
pub struct Onset {
    pub time: i64,
    /// The value farthest from the range among the deviation's first samples.
    pub value: f64,
    pub lower: f64,
    pub upper: f64,
}

impl Onset {
    /// Whether this is another anomaly than `previous`, which ended at `ended` or is still open.
    /// The return to the range of `previous` is not one.
    pub fn is_new_after(&self, previous: &Self, ended: Option<i64>, step: i64) -> bool {
        ended.is_some_and(|ended| {
            let is_recent = self.time - ended < CONTEXT as i64 * step;
            self.time > ended && !(is_recent && previous.expects(self.value))
        })
    }

    pub fn expects(&self, value: f64) -> bool {
        (self.lower..=self.upper).contains(&value)
    }

    /// How far `value` is above the range, or below it if negative.
    fn excess(&self, value: f64) -> f64 {
        value - value.max(self.lower).min(self.upper)
    }
}

#[derive(Debug, Clone, Copy)]
struct Deviation {
    onset: Onset,
    /// The number of its samples, and of those since the last rare one.
    length: usize,
    calm: usize,
}

/// Follows one series: its detector, and the deviation that it is in.
pub struct Tracker {
    detector: Detector,
    /// The last samples, each with whether the detector expected it.
    recent: VecDeque<(Sample, bool)>,
    deviation: Option<Deviation>,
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
        self.follow(sample, &verdict);

        if self.recent.len() == CONTEXT {
            self.recent.pop_front();
        }
        self.recent.push_back((sample, (verdict.lower..=verdict.upper).contains(&sample.value)));
    }

    /// A rare sample starts a deviation, unless it continues the present one.
    fn follow(&mut self, sample: Sample, verdict: &Verdict) {
        let is_rare = verdict.rarity >= ALERT_RARITY;
        let Sample { time, value } = sample;
        self.deviation.take_if(|Deviation { onset, length, calm }| {
            let is_reversed = onset.excess(value) * onset.excess(onset.value) < 0.0;
            *calm >= RECOVERY || (is_rare && is_reversed && *length >= PERSISTENCE)
        });

        if let Some(Deviation { onset, length, calm }) = &mut self.deviation {
            let is_farther = onset.excess(value).abs() > onset.excess(onset.value).abs();
            if *length < PERSISTENCE && is_farther {
                onset.value = value;
            }
            *length += 1;
            *calm = if is_rare { 0 } else { *calm + 1 };
        } else if is_rare {
            let onset = Onset { time, value, lower: verdict.lower, upper: verdict.upper };
            self.deviation = Some(Deviation { onset, length: 1, calm: 0 });
        }
    }

    pub fn last(&self) -> Option<Sample> {
        self.recent.back().map(|(sample, _)| *sample)
    }

    /// The recent samples, up to the last one outside the range of `onset`.
    pub fn samples_until_end(&self, onset: &Onset) -> Vec<Sample> {
        let last = self.recent.iter().rposition(|(sample, _)| !onset.expects(sample.value));
        let count = last.map_or(self.recent.len(), |last| last + 1);
        self.recent.range(..count).map(|(sample, _)| *sample).collect()
    }

    /// Whether the last sample is outside the range of `onset`, even if that has become normal.
    pub fn is_outside(&self, onset: &Onset) -> bool {
        self.last().is_some_and(|last| !onset.expects(last.value))
    }

    /// The onset of the present deviation, from its third sample on.
    pub fn onset(&self) -> Option<Onset> {
        let deviation = self.deviation.filter(|deviation| deviation.length >= PERSISTENCE);
        deviation.map(|deviation| deviation.onset)
    }

    /// The value that each of the last three samples has reached, so that one peak raises no alert.
    pub fn sustained(&self) -> Option<f64> {
        let last = self.recent.iter().rev().take(PERSISTENCE);
        last.map(|(sample, _)| sample.value).reduce(f64::min)
    }

    /// The time since which the series has been back in the range of `onset`, or has become normal
    /// at its new level.
    pub fn recovered(&self, onset: &Onset) -> Option<i64> {
        let is_normal = |(sample, is_expected): &&(Sample, bool)| {
            sample.time > onset.time && (*is_expected || onset.expects(sample.value))
        };
        let normal = self.recent.iter().rev().take_while(is_normal).enumerate().last();
        normal.filter(|(index, _)| index + 1 >= RECOVERY).map(|(_, (sample, _))| sample.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MINUTE;

    /// A tracker after `minutes` of low values, except where `fault` gives one.
    fn track(minutes: i32, fault: impl Fn(i32) -> Option<f64>) -> Tracker {
        let mut tracker = Tracker::new(0.05);
        for minute in 0..minutes {
            let value = fault(minute).unwrap_or(0.3 + f64::from(minute * 7 % 5) / 100.0);
            tracker.observe(Sample::new(i64::from(minute) * MINUTE, value));
        }
        tracker
    }

    #[test]
    fn contention_during_the_boot_does_not_hide_a_later_fault() {
        let tracker = track(164, |minute| (!(5..160).contains(&minute)).then_some(0.9));
        assert_eq!(tracker.onset().map(|onset| onset.time), Some(160 * MINUTE));
        assert_eq!(tracker.sustained(), Some(0.9));
    }

    #[test]
    fn a_single_peak_opens_an_anomaly_that_is_not_sustained_and_soon_ends() {
        let peak = |minute| (minute == 200).then_some(0.9);
        assert!(track(202, peak).onset().is_none());
        let tracker = track(203, peak);
        let onset = tracker.onset().unwrap();
        assert!(onset.value > 0.8 && tracker.sustained().unwrap() < onset.upper);
        assert_eq!(tracker.samples_until_end(&onset).last().unwrap().time, 200 * MINUTE);
        assert_eq!(track(205, peak).recovered(&onset), None);
        assert_eq!(track(206, peak).recovered(&onset), Some(201 * MINUTE));
    }

    #[test]
    fn a_fall_does_not_hide_the_rise_that_follows_it() {
        let tracker = track(207, |minute| match minute {
            200..204 => Some(0.0),
            204.. => Some(0.9),
            _ => None,
        });
        let onset = tracker.onset().unwrap();
        assert!(onset.time == 204 * MINUTE && onset.value > onset.upper, "{onset:?}");
    }
}
