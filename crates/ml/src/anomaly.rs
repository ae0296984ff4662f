//! Streaming anomaly detection.
//!
//! The detector derives several signals from a series: its value, its level and variability over
//! windows, its difference from the daily and weekly profiles, and the distance of its recent shape
//! from known shapes. Each signal has a model of its own extremes. A sample is anomalous if one of
//! the signals reaches a value that is not expected even once in a history of this length.

mod profile;
mod shapes;
mod tail;

use std::collections::VecDeque;

use crate::stats::MovingAverage;
use crate::{DAY, MINUTE, Sample, WEEK};
use profile::Profile;
use shapes::Shapes;
use tail::Extremes;

/// A detector reports nothing before it has seen this many samples.
pub const WARM_UP: usize = 4 * tail::BLOCK;
/// The score from which a sample is anomalous.
pub const THRESHOLD: f64 = 0.5;
/// The rarity that has the score `THRESHOLD`: once in two histories.
const THRESHOLD_RARITY: f64 = 3.3;
/// The rarity that justifies an alert when thousands of series are watched: once in 20 histories.
pub const ALERT_RARITY: f64 = 4.3;
/// The lengths in samples of the windows of the signals.
const WINDOWS: [usize; 4] = [1, 4, 16, 64];
/// Anomalous samples that are at most this far apart belong to one anomaly.
pub const QUIET_SAMPLES: usize = 64;
/// During an anomaly, another alarm needs this multiple of the last one's rarity.
const ESCALATION: f64 = 1.5;
/// The expected range extends this many mean absolute errors to each side: three standard
/// deviations of normal noise.
const RANGE_ERRORS: f64 = 3.75;

/// The aspect of a series that is unusual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A single value.
    Spike,
    /// The mean over a window, or its change.
    Level,
    Variability,
    /// The value for this time of the day or week.
    Season,
    /// The combination of recent values.
    Shape,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Spike => "spike",
            Self::Level => "level",
            Self::Variability => "variability",
            Self::Season => "season",
            Self::Shape => "shape",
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
    /// thousandths of the history. 0 for an ordinary sample.
    pub rarity: f64,
    /// The most unusual aspect.
    pub kind: Kind,
    pub expected: f64,
    pub lower: f64,
    pub upper: f64,
}

/// The last values of a signal.
#[derive(Clone, Debug, Default)]
struct Recent(VecDeque<f64>);

impl Recent {
    fn push(&mut self, value: f64) {
        self.0.truncate(WINDOWS[3] - 1);
        self.0.push_front(value);
    }

    /// The mean of each of `WINDOWS` that is full.
    fn means(&self) -> [Option<f64>; 4] {
        WINDOWS.map(|length| {
            (self.0.len() >= length).then(|| self.0.range(..length).sum::<f64>() / length as f64)
        })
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
            (self.rarity + 0.5).min(THRESHOLD_RARITY)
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

/// A profile, and the signals of the difference from it.
#[derive(Clone, Debug)]
struct Season {
    profile: Profile,
    residuals: Recent,
    extremes: [Extremes; 3],
}

impl Season {
    fn new(length: i64, slot: i64) -> Self {
        let extremes = [0, 1, 2].map(|index| Extremes::new(WINDOWS[index]));
        Self { profile: Profile::new(length, slot), residuals: Recent::default(), extremes }
    }
}

/// The state for one series. Its size does not depend on the number of samples.
#[derive(Clone, Debug)]
pub struct Detector {
    resolution: f64,
    count: usize,
    non_negative: bool,
    values: Recent,
    /// Absolute differences between consecutive values.
    movements: Recent,
    levels: [Extremes; 4],
    changes: [Extremes; 3],
    variability: [Extremes; 2],
    seasons: [Season; 2],
    shapes: Shapes,
    novelty: Extremes,
    /// The recent difference between the values and the profile in use, and its mean error.
    offset: MovingAverage,
    error: MovingAverage,
    season_in_use: Option<usize>,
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
            non_negative: true,
            values: Recent::default(),
            movements: Recent::default(),
            levels: WINDOWS.map(Extremes::new),
            changes: [0, 1, 2].map(|index| Extremes::new(WINDOWS[index])),
            variability: [2, 3].map(|index| Extremes::new(WINDOWS[index])),
            seasons: [Season::new(DAY, 5 * MINUTE), Season::new(WEEK, 15 * MINUTE)],
            shapes: Shapes::default(),
            novelty: Extremes::upper(WINDOWS[1]),
            offset: MovingAverage::default(),
            error: MovingAverage::default(),
            season_in_use: None,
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
        self.count += 1;
        let profiles = [0, 1].map(|index| self.seasons[index].profile.observe(sample));
        let [lower, expected, upper] = self.expected_range(sample.value, profiles);
        let (rarity, kind) = self.rarest_signal(sample.value, profiles);
        // The longer a series has been normal, the less likely a fault is at any one sample.
        let history = 1.0 + self.count.min(tail::MEMORY) as f64 / 1000.0;
        let rarity = if self.count > WARM_UP { (rarity - history.log10()).max(0.0) } else { 0.0 };
        let anomalous = rarity >= THRESHOLD_RARITY;
        let is_new = self.last_report.is_new(rarity, self.count);
        let score = if is_new { rarity / (rarity + THRESHOLD_RARITY) } else { 0.0 };
        Some(Verdict { score, anomalous, rarity, kind, expected, lower, upper })
    }

    /// The lower bound, the expected value and the upper bound before `value` is learned.
    fn expected_range(&mut self, value: f64, profiles: [Option<f64>; 2]) -> [f64; 3] {
        let useful = |index: &usize| profiles[*index].is_some() && self.is_useful(*index);
        let season = [1, 0].into_iter().find(useful);
        let profile = season.and_then(|index| profiles[index]).unwrap_or(0.0);
        if self.count == 1 || season != self.season_in_use {
            let last = self.values.0.front().copied().unwrap_or(value);
            self.offset.value = if season.is_some() { 0.0 } else { last };
            self.season_in_use = season;
        }
        let floor = if self.non_negative { 0.0 } else { f64::NEG_INFINITY };
        let expected = profile + self.offset.value;
        let margin = (RANGE_ERRORS * self.error.value).max(self.resolution);
        self.offset.add(value - profile, 32);
        self.error.add((value - expected).abs(), 512);
        self.non_negative &= value >= 0.0;
        [expected - margin, expected, expected + margin].map(|bound| bound.max(floor))
    }

    /// Whether a season's profile predicts better than the next simpler model.
    fn is_useful(&self, season: usize) -> bool {
        let gain = |index: usize| self.seasons[index].profile.gain();
        gain(season) > 0.0 && (season == 0 || gain(1) > gain(0))
    }

    /// Updates all signals, and returns the highest rarity with its kind.
    fn rarest_signal(&mut self, value: f64, profiles: [Option<f64>; 2]) -> (f64, Kind) {
        let before = self.values.means();
        if let Some(last) = before[0] {
            self.movements.push((value - last).abs());
        }
        self.values.push(value);
        let (means, movements) = (self.values.means(), self.movements.means());
        let useful = [0, 1].map(|index| self.is_useful(index));
        // Below this, a difference is rounding noise.
        let resolution = self.resolution.max(means[2].unwrap_or(value).abs() * 1e-6).max(1e-12);
        let mut rarest = (0.0, Kind::Spike);
        let mut check = |extremes: &mut Extremes, signal: Option<f64>, kind: Option<Kind>| {
            let rarity = signal.map_or(0.0, |signal| extremes.observe(signal, resolution));
            if let Some(kind) = kind.filter(|_| rarity > rarest.0) {
                rarest = (rarity, kind);
            }
        };
        let kind = |index: usize| Some(if index == 0 { Kind::Spike } else { Kind::Level });
        for (index, extremes) in self.levels.iter_mut().enumerate() {
            check(extremes, means[index], kind(index));
        }
        for (index, extremes) in self.changes.iter_mut().enumerate() {
            let change = means[index].zip(before[index + 1]).map(|(now, before)| now - before);
            check(extremes, change, kind(index));
        }
        for (extremes, movement) in self.variability.iter_mut().zip(&movements[2..]) {
            check(extremes, *movement, Some(Kind::Variability));
        }
        for (index, season) in self.seasons.iter_mut().enumerate() {
            let Some(profile) = profiles[index] else { continue };
            season.residuals.push(value - profile);
            for (extremes, mean) in season.extremes.iter_mut().zip(season.residuals.means()) {
                check(extremes, mean, useful[index].then_some(Kind::Season));
            }
        }
        if let ([_, Some(short), Some(medium), Some(long)], Some(movement)) = (means, movements[2])
        {
            let distance = self.shapes.observe([value, short, medium, long, movement]);
            check(&mut self.novelty, distance, Some(Kind::Shape));
        }
        rarest
    }
}
