//! Streaming anomaly detection.
//!
//! The detector predicts two ranges for the next value: one from the last few values, and one from
//! the level and the time of day or week. A sample is anomalous if it leaves a range, and its shape
//! or its size is rare for the series. The verdict shows that range, so it always explains the alarm.

mod matrix_profile;
mod novelty;
mod profile;
mod range;
mod tail;
pub mod tracker;

use std::collections::VecDeque;

use crate::stats::MovingAverage;
use crate::{DAY, MINUTE, Sample, WEEK};
use novelty::Novelty;
use profile::{Phase, Profile};
use range::{Expectation, ExpectedRange};
use tail::Extremes;

/// A detector reports nothing before it has seen this many samples.
pub const WARM_UP: usize = 4 * tail::BLOCK;
/// The score from which a sample is anomalous.
pub const THRESHOLD: f64 = 0.5;
/// The rarity that has the score `THRESHOLD`.
const THRESHOLD_RARITY: f64 = 1.7;
/// The rarity from which a sample of a watched series opens an anomaly.
pub const ALERT_RARITY: f64 = 3.0;
/// The lengths in samples of the windows over which values are averaged.
const SHORT: usize = 4;
const MEDIUM: usize = 16;
/// Anomalous samples that are at most this far apart belong to one anomaly.
pub const QUIET_SAMPLES: usize = 128;
/// During an anomaly, another alarm needs this multiple of the last one's rarity.
const ESCALATION: f64 = 2.0;
/// A rare size is weaker evidence than a new shape. It finds what has a known shape: a fault that
/// recurs, or a daily peak that is missing.
const SIZE_WEIGHT: f64 = 0.6;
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
    /// How unusual the sample is for its series, on a logarithmic scale. 0 for a sample between
    /// `lower` and `upper`.
    pub rarity: f64,
    /// What `lower` and `upper` are derived from.
    pub kind: Kind,
    /// The value that the recent level and the season predict.
    pub expected: f64,
    pub lower: f64,
    pub upper: f64,
}

/// The last `LENGTH` values of a signal.
#[derive(Clone, Debug, Default)]
struct Recent<const LENGTH: usize>(VecDeque<f64>);

impl<const LENGTH: usize> Recent<LENGTH> {
    fn push(&mut self, value: f64) {
        self.0.truncate(LENGTH - 1);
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

/// The state for one series. Its size is bounded.
#[derive(Clone, Debug)]
pub struct Detector {
    resolution: f64,
    count: usize,
    /// The lowest and the highest value so far.
    seen: Option<(f64, f64)>,
    values: Recent<MEDIUM>,
    /// The daily and the weekly profile.
    profiles: [Profile; 2],
    season_in_use: Option<usize>,
    /// The last differences from each profile, and the extremes of their mean.
    residuals: [(Recent<SHORT>, Extremes); 2],
    /// The extremes of the mean of the last few values.
    levels: Extremes,
    /// The recent difference between the values and the profile in use.
    offset: MovingAverage,
    /// The ranges around the last few values, and around the level and the season.
    step_range: ExpectedRange,
    context_range: ExpectedRange,
    /// Whether the last value was in the range of its context.
    was_in_context: bool,
    novelty: Novelty,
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
            profiles: [Profile::new(DAY, 5 * MINUTE), Profile::new(WEEK, 15 * MINUTE)],
            season_in_use: None,
            residuals: [0, 1].map(|_| (Recent::default(), Extremes::both())),
            levels: Extremes::both(),
            offset: MovingAverage::default(),
            step_range: ExpectedRange::default(),
            context_range: ExpectedRange::default(),
            was_in_context: true,
            novelty: Novelty::default(),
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
        let context = self.expectation(expected, seasons, value);
        let context_range = self.context_range.observe(value, &context);
        let steps = self.expectation(previous, &phases, value);
        let step_range = self.step_range.observe(value, &steps);

        let is_in_context = context_range.contains(&value);
        let is_jump = !step_range.contains(&value);

        // The ranges already hide changes below the resolution. Distances of shapes are means over
        // many samples, so the resolution would also hide most larger ones there.
        let shape = self.novelty.observe(value, is_in_context && !is_jump, context.precision);
        let size = SIZE_WEIGHT * self.observe_size(value, phases, context.resolution);

        // Once a series has left its context, the last few values no longer show what is normal.
        let was_in_context = std::mem::replace(&mut self.was_in_context, is_in_context);
        let is_spike = is_jump && shape >= THRESHOLD_RARITY && (is_in_context || was_in_context);
        let (kind, range) = match self.season_in_use {
            _ if is_spike => (Kind::Spike, step_range),
            Some(_) => (Kind::Season, context_range),
            None => (Kind::Level, context_range),
        };

        let is_reported = self.count > WARM_UP && !range.contains(&value);
        let rarity = if is_reported { shape.max(size) } else { 0.0 };
        let is_new = self.last_report.is_new(rarity, self.count);
        Some(Verdict {
            score: if is_new { rarity / (rarity + THRESHOLD_RARITY) } else { 0.0 },
            anomalous: rarity >= THRESHOLD_RARITY,
            rarity,
            kind,
            expected,
            lower: *range.start(),
            upper: *range.end(),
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
        let precision = (magnitude * 1e-6).max(1e-12);
        Expectation {
            center,
            repeated,
            seen: self.seen.unwrap_or((value, value)),
            precision,
            resolution: self.resolution.max(precision),
        }
    }

    /// Learns `value`, and returns the rarity of the level or of its difference from the season.
    fn observe_size(&mut self, value: f64, phases: [Option<Phase>; 2], resolution: f64) -> f64 {
        let (lowest, highest) = self.seen.unwrap_or((value, value));
        self.seen = Some((lowest.min(value), highest.max(value)));
        self.values.push(value);

        let level = self.values.mean(SHORT).unwrap_or(value);
        let level_rarity = self.levels.observe(level, resolution);
        level_rarity.max(self.observe_residuals(value, phases, resolution))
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
