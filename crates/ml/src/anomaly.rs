//! Streaming anomaly detection.
//!
//! The detector looks at a series in two views: its last few steps, and its level in the context of
//! the time of day or week. Each view remembers the shapes that the series has had and predicts a
//! range for the next value. A sample is anomalous if it leaves a view's range, and its shape or
//! its size is rare in that view. The verdict shows that range, so it always explains the alarm.

mod profile;
mod shapes;
mod tail;
pub mod tracker;
mod view;

use std::collections::VecDeque;

use crate::stats::MovingAverage;
use crate::{DAY, MINUTE, Sample, WEEK};
use profile::{Phase, Profile};
use tail::Extremes;
use view::{Expectation, Observation, View};

/// A detector reports nothing before it has seen this many samples.
pub const WARM_UP: usize = 4 * tail::BLOCK;
/// The score from which a sample is anomalous.
pub const THRESHOLD: f64 = 0.5;
/// The rarity that has the score `THRESHOLD`.
const THRESHOLD_RARITY: f64 = 1.95;
/// The rarity from which a sample of a watched series opens an anomaly.
pub const ALERT_RARITY: f64 = 2.6;
/// The lengths in samples of the windows over which values are averaged.
const SHORT: usize = 4;
const MEDIUM: usize = 16;
const LONG: usize = 64;
/// Anomalous samples that are at most this far apart belong to one anomaly.
pub const QUIET_SAMPLES: usize = 64;
/// During an anomaly, another alarm needs this multiple of the last one's rarity.
const ESCALATION: f64 = 1.5;
/// A profile is used if it avoids this share of the error of the series' mean.
const GAIN_MIN: f64 = 0.1;

/// What a sample is unusual for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The last few samples.
    Spike,
    /// The recent level.
    Level,
    /// This time of the day or week.
    Season,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Spike => "spike",
            Self::Level => "level",
            Self::Season => "season",
        }
    }
}

/// The assessment of one sample, which depends on no later sample.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Verdict {
    /// From 0 to 1: the evidence that an anomaly begins, or becomes much worse, at this sample.
    pub score: f64,
    /// Whether the sample begins or continues an anomaly.
    pub anomalous: bool,
    /// The decimal logarithm of the number of samples in which such a sample is expected once, in
    /// thousandths of the history. 0 for a sample between `lower` and `upper`.
    pub rarity: f64,
    /// What `lower` and `upper` are derived from.
    pub kind: Kind,
    /// The value that the recent level and the season predict.
    pub expected: f64,
    pub lower: f64,
    pub upper: f64,
}

/// The last values of a signal.
#[derive(Clone, Debug, Default)]
struct Recent(VecDeque<f64>);

impl Recent {
    fn push(&mut self, value: f64) {
        self.0.truncate(LONG - 1);
        self.0.push_front(value);
    }

    /// The mean of the last `length` values, or of all if there are fewer.
    fn mean(&self, length: usize) -> Option<f64> {
        let length = length.min(self.0.len());
        (length > 0).then(|| self.0.range(..length).sum::<f64>() / length as f64)
    }
}

/// Keeps one deviation from being scored at each of its samples.
#[derive(Clone, Copy, Debug, Default)]
struct LastReport {
    rarity: f64,
    /// The number of the last sample that was about as rare.
    seen: usize,
}

impl LastReport {
    fn is_new(&mut self, rarity: f64, sample: usize) -> bool {
        let needed = if self.rarity >= THRESHOLD_RARITY {
            self.rarity * ESCALATION
        } else {
            (self.rarity + 0.3).min(THRESHOLD_RARITY)
        };
        let is_new = rarity >= needed || sample - self.seen > QUIET_SAMPLES;

        if is_new {
            self.rarity = rarity;
        }
        if rarity >= self.rarity.min(THRESHOLD_RARITY) {
            self.seen = sample;
        }
        is_new
    }
}

/// The state for one series. Its size does not depend on the number of samples.
#[derive(Clone, Debug)]
pub struct Detector {
    resolution: f64,
    count: usize,
    /// The lowest and the highest value so far.
    seen: Option<(f64, f64)>,
    values: Recent,
    /// Absolute differences between consecutive values.
    movements: Recent,
    /// What the better profile predicted for the last values.
    typical: Recent,
    /// The daily and the weekly profile.
    profiles: [Profile; 2],
    season_in_use: Option<usize>,
    /// The last differences from each profile, and the extremes of their mean.
    residuals: [(Recent, Extremes); 2],
    /// The extremes of the difference from the last few values, and of their mean.
    jumps: Extremes,
    levels: Extremes,
    /// The recent difference between the values and the profile in use.
    offset: MovingAverage,
    steps: View,
    context: View,
    last_report: LastReport,
}

impl Default for Detector {
    fn default() -> Self {
        Self::new(0.0)
    }
}

impl Detector {
    /// `resolution` is the size of a change that is too small to matter, in the series' unit.
    pub fn new(resolution: f64) -> Self {
        Self {
            resolution,
            count: 0,
            seen: None,
            values: Recent::default(),
            movements: Recent::default(),
            typical: Recent::default(),
            profiles: [Profile::new(DAY, 5 * MINUTE), Profile::new(WEEK, 15 * MINUTE)],
            season_in_use: None,
            residuals: [0, 1].map(|_| (Recent::default(), Extremes::both())),
            jumps: Extremes::both(),
            levels: Extremes::both(),
            offset: MovingAverage::default(),
            steps: View::default(),
            context: View::default(),
            last_report: LastReport::default(),
        }
    }

    /// Whether the expected range follows a season, and not only the moving average.
    pub fn uses_season(&self) -> bool {
        self.season_in_use.is_some()
    }

    /// Assesses a sample and then learns from it. Returns `None` for an unusable sample.
    pub fn observe(&mut self, sample: Sample) -> Option<Verdict> {
        if !sample.is_usable() {
            return None;
        }

        let value = sample.value;
        self.count += 1;
        let phases = [0, 1].map(|index| self.profiles[index].observe(sample));
        let expected = self.predict(value, phases);
        let previous = self.values.mean(SHORT).unwrap_or(value);

        // A value that came at this time yesterday is no excuse once the week is known.
        let seasons = if self.season_in_use == Some(1) { &phases[1..] } else { &phases[..] };
        let in_context = self.expectation(expected, seasons, value);
        let after_steps = self.expectation(previous, &phases, value);

        let (steps, context) = self.describe(value, phases, in_context.resolution);
        let steps = self.steps.observe(&steps, &after_steps);
        let context = self.context.observe(&context, &in_context);

        let (finding, kind) = match self.season_in_use {
            _ if steps.rarity > context.rarity.max(THRESHOLD_RARITY) => (steps, Kind::Spike),
            Some(_) => (context, Kind::Season),
            None => (context, Kind::Level),
        };
        // The longer a series has been normal, the less likely a fault is at any one sample.
        let history = 1.0 + self.count.min(tail::MEMORY) as f64 / 1000.0;
        let rarity = (finding.rarity - history.log10()).max(0.0);
        let rarity = if self.count > WARM_UP { rarity } else { 0.0 };

        let is_new = self.last_report.is_new(rarity, self.count);
        Some(Verdict {
            score: if is_new { rarity / (rarity + THRESHOLD_RARITY) } else { 0.0 },
            anomalous: rarity >= THRESHOLD_RARITY,
            rarity,
            kind,
            expected,
            lower: finding.lower,
            upper: finding.upper,
        })
    }

    /// The value that was expected before `value` is learned.
    fn predict(&mut self, value: f64, phases: [Option<Phase>; 2]) -> f64 {
        let season = self.better_season(phases);
        let season = season.filter(|index| self.profiles[*index].gain() > GAIN_MIN);
        let profile = season.and_then(|index| phases[index]).map_or(0.0, |phase| phase.mean);

        if self.count == 1 || season != self.season_in_use {
            let last = self.values.mean(1).unwrap_or(value);
            self.offset.value = if season.is_some() { 0.0 } else { last };
            self.season_in_use = season;
        }

        let expected = profile + self.offset.value;
        self.offset.add(value - profile, 32);
        if self.seen.is_some_and(|(lowest, _)| lowest >= 0.0) {
            expected.max(0.0)
        } else {
            expected
        }
    }

    /// The profile that has predicted better, of those that know this phase.
    fn better_season(&self, phases: [Option<Phase>; 2]) -> Option<usize> {
        let is_weekly = self.profiles[1].gain() > self.profiles[0].gain().max(0.0);
        if is_weekly && phases[1].is_some() { Some(1) } else { phases[0].map(|_| 0) }
    }

    fn expectation(&self, center: f64, phases: &[Option<Phase>], value: f64) -> Expectation {
        let repeated =
            phases.iter().flatten().fold((center, center), |(lowest, highest), phase| {
                (lowest.min(phase.lowest), highest.max(phase.highest))
            });
        // Below a millionth, a difference is rounding noise.
        let magnitude = self.values.mean(MEDIUM).unwrap_or(value).abs();
        Expectation {
            center,
            repeated,
            seen: self.seen.unwrap_or((value, value)),
            resolution: self.resolution.max(magnitude * 1e-6).max(1e-12),
        }
    }

    /// Learns `value`, and describes the series for the views of its steps and of its context.
    fn describe(
        &mut self,
        value: f64,
        phases: [Option<Phase>; 2],
        resolution: f64,
    ) -> (Observation, Observation) {
        let mean = |recent: &Recent, length: usize| recent.mean(length).unwrap_or(value);
        let step = value - mean(&self.values, 1);
        let jump = value - mean(&self.values, SHORT);
        let level = mean(&self.values, MEDIUM);

        let (lowest, highest) = self.seen.unwrap_or((value, value));
        self.seen = Some((lowest.min(value), highest.max(value)));
        self.values.push(value);
        self.movements.push(step.abs());
        let phase = self.better_season(phases).and_then(|index| phases[index]);
        let typical = phase.map_or(mean(&self.values, LONG), |phase| phase.mean);
        self.typical.push(typical);

        let short = mean(&self.values, SHORT);
        let steps = [value, step, jump, short - level, mean(&self.movements, SHORT)];
        let medium = mean(&self.values, MEDIUM);
        let context = [value, short, medium, typical, mean(&self.typical, MEDIUM)];

        let jump_rarity = self.jumps.observe(jump, resolution);
        let level_rarity = self.levels.observe(short, resolution);
        let season_rarity = self.observe_residuals(value, phases, resolution);

        (
            Observation { value, shape: steps, size_rarity: jump_rarity },
            Observation { value, shape: context, size_rarity: level_rarity.max(season_rarity) },
        )
    }

    /// Learns the difference from each profile, and returns its rarity for the one in use.
    fn observe_residuals(
        &mut self,
        value: f64,
        phases: [Option<Phase>; 2],
        resolution: f64,
    ) -> f64 {
        let rarities = [0, 1].map(|index| {
            let (recent, extremes) = &mut self.residuals[index];
            recent.push(value - phases[index]?.mean);
            Some(extremes.observe(recent.mean(SHORT)?, resolution))
        });
        self.season_in_use.and_then(|index| rarities[index]).unwrap_or(0.0)
    }
}
