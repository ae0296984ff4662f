//! The simple predictors that the ensemble combines: recent levels, trends and seasonal profiles.
//!
//! A prediction from `origin` reads no value after that index, so one instance serves both the
//! backtest and the forecast. Comments give the lengths of windows for a daily main season.

use std::ops::Range;

use super::windows::{Means, trailing_medians};
use crate::stats;

/// The number of predictors.
pub const COUNT: usize = 44;

/// The columns of each family of predictors.
const PLAIN: Range<usize> = 0..12;
const HOURLY: Range<usize> = 12..16;
const DAILY: Range<usize> = 16..29;
const WEEKLY: Range<usize> = 29..38;
const SIMILAR_DAYS: Range<usize> = 38..COUNT;

/// Single columns that other modules refer to.
pub const NAIVE: usize = 0;
pub const HOUR_MEDIAN: usize = 2;
pub const FOUR_HOUR_MEDIAN: usize = 3;
pub const DAY_MEDIAN: usize = 5;
pub const WEEK_MEDIAN: usize = 7;
pub const HOURLY_NAIVE: usize = HOURLY.start;
pub const HOURLY_PROFILE: usize = HOURLY.start + 1;
pub const DAILY_NAIVE: usize = DAILY.start;
pub const DAILY_PROFILE: usize = DAILY.start + 2;
pub const WEEKLY_NAIVE: usize = WEEKLY.start;
pub const WEEKLY_PROFILE: usize = WEEKLY.start + 2;

/// The most past cycles that a profile of each season uses.
const HOURS_MAX: usize = 15;
const DAYS_MAX: usize = 7;
const WEEKS_MAX: usize = 4;
/// The profile of similar days uses this many of the last `CANDIDATE_DAYS`.
const SIMILAR_DAYS_MAX: usize = 5;
const CANDIDATE_DAYS: usize = 14;
/// The limit of the factor by which a past cycle is scaled to the present level.
const RATIO_MAX: f64 = 4.0;

/// The lengths in steps of the seasons that a forecast considers. A fixed season is the main one.
#[derive(Clone, Copy, Debug, Default)]
pub struct SeasonSteps {
    pub short: Option<usize>,
    pub main: Option<usize>,
    pub long: Option<usize>,
}

impl SeasonSteps {
    /// Shortest first.
    pub fn all(self) -> Vec<usize> {
        [self.short, self.main, self.long].into_iter().flatten().collect()
    }
}

/// What a seasonal predictor reads at the target's phase of a past cycle.
#[derive(Clone, Copy)]
enum Shape {
    Exact,
    /// The mean of 25 minutes.
    Smooth,
    /// The median of an hour, which ignores bursts.
    Robust,
}

/// The windows over which the present is compared with a past cycle.
#[derive(Clone, Copy)]
enum Level {
    Last,
    Hour,
    FourHours,
    Day,
}

/// How a seasonal predictor combines past cycles.
#[derive(Clone, Copy)]
enum Profile {
    /// The latest cycle alone.
    Latest(Shape),
    /// The cycles as they were.
    Typical(Shape),
    /// Each cycle plus the change of the level since then, so a level shift is followed at once.
    Shifted(Shape, Level),
    /// Each cycle times the ratio of the levels.
    Scaled(Shape, Level),
}

use Profile::{Latest, Scaled, Shifted, Typical};

const HOURLY_PROFILES: [Profile; HOURLY.end - HOURLY.start] = [
    Latest(Shape::Exact),
    Typical(Shape::Exact),
    Shifted(Shape::Exact, Level::Hour),
    Shifted(Shape::Exact, Level::Day),
];

/// The weekly family has the first of these, and the similar days some in the middle.
const PROFILES: [Profile; DAILY.end - DAILY.start] = [
    Latest(Shape::Exact),
    Latest(Shape::Robust),
    Typical(Shape::Smooth),
    Typical(Shape::Exact),
    Scaled(Shape::Smooth, Level::Hour),
    Shifted(Shape::Exact, Level::Last),
    Shifted(Shape::Robust, Level::FourHours),
    Scaled(Shape::Smooth, Level::Day),
    Shifted(Shape::Smooth, Level::Day),
    Typical(Shape::Robust),
    Shifted(Shape::Exact, Level::Hour),
    Shifted(Shape::Exact, Level::Day),
    Scaled(Shape::Smooth, Level::Last),
];
const SIMILAR_DAY_PROFILES: Range<usize> = 2..8;

/// Every predictor's value for one origin and horizon.
#[derive(Clone)]
pub struct Row {
    pub values: [f64; COUNT],
    /// False for a predictor whose season has no past cycle. It repeats a simpler predictor.
    pub available: [bool; COUNT],
}

pub struct Predictors<'a> {
    pub values: &'a [f64],
    pub means: Means,
    pub seasons: SeasonSteps,
    /// The length in steps of the main season, or a substitute for it. It sets the window sizes.
    pub cycle: usize,
    pub non_negative: bool,
    /// Trailing medians of 3 steps, 1, 4 and 12 hours, and 1, 3 and 7 days.
    medians: [Vec<f64>; 7],
    /// Trailing means of an hour and a day.
    hour_means: Vec<f64>,
    day_means: Vec<f64>,
    /// Trailing means for [`Shape::Smooth`].
    smooth: Vec<f64>,
}

impl<'a> Predictors<'a> {
    pub fn new(values: &'a [f64], seasons: SeasonSteps) -> Self {
        let fits = |season: &usize| *season <= values.len();
        let cycle = seasons.main.filter(fits).unwrap_or((values.len() / 4).clamp(4, 288));
        let hour = hour_steps(cycle);
        let lengths =
            [3, hour, (cycle / 6).max(5), (cycle / 2).max(7), cycle, 3 * cycle, 7 * cycle];
        let means = Means::new(values);

        Self {
            values,
            seasons,
            cycle,
            non_negative: values.iter().all(|value| *value >= 0.0),
            medians: lengths.map(|length| trailing_medians(values, length)),
            hour_means: means.all_trailing(hour),
            day_means: means.all_trailing(cycle),
            smooth: means.all_trailing(2 * smooth_radius(cycle) + 1),
            means,
        }
    }

    /// The predictions for `ahead` steps after `origin`.
    pub fn predict(&self, origin: usize, ahead: usize) -> Row {
        let mut row = Row { values: [self.values[origin]; COUNT], available: [false; COUNT] };
        row.values[PLAIN].copy_from_slice(&self.plain(origin, ahead));
        row.available[PLAIN].fill(true);

        let lags = |season: Option<usize>, count| past_cycles(origin, ahead, season, count);
        let hours = lags(self.seasons.short, HOURS_MAX);
        self.fill(&mut row, HOURLY, &HOURLY_PROFILES, [origin, ahead], &hours);
        let days = lags(self.seasons.main, CANDIDATE_DAYS);
        self.fill(&mut row, DAILY, &PROFILES, [origin, ahead], &days[..days.len().min(DAYS_MAX)]);

        // Without a past week, the weekly and similar-day predictors repeat the daily ones.
        row.values.copy_within(DAILY.start..DAILY.start + WEEKLY.len(), WEEKLY.start);
        let first = DAILY.start + SIMILAR_DAY_PROFILES.start;
        row.values.copy_within(first..first + SIMILAR_DAYS.len(), SIMILAR_DAYS.start);
        let weeks = lags(self.seasons.long, WEEKS_MAX);
        self.fill(&mut row, WEEKLY, &PROFILES, [origin, ahead], &weeks);
        if let Some(week) = weeks.first() {
            let similar = self.similar_days(origin, ahead, *week, &days);
            let profiles = &PROFILES[SIMILAR_DAY_PROFILES];
            self.fill(&mut row, SIMILAR_DAYS, profiles, [origin, ahead], &similar);
        }

        if self.non_negative {
            row.values = row.values.map(|value| value.max(0.0));
        }
        row
    }

    fn plain(&self, origin: usize, ahead: usize) -> [f64; PLAIN.end] {
        let mut plain = [self.values[origin]; PLAIN.end];
        for (value, medians) in plain[1..].iter_mut().zip(&self.medians) {
            *value = medians[origin];
        }
        plain[1 + self.medians.len()..].copy_from_slice(&[
            self.means.trailing(origin, 3),
            self.hour_means[origin],
            self.trend(origin, ahead, 1, 7 * self.cycle),
            self.trend(origin, ahead, hour_steps(self.cycle), 4 * ahead),
        ]);
        plain
    }

    /// Extends the mean of the last `level` values by the slope over the last `span` steps.
    fn trend(&self, origin: usize, ahead: usize, level: usize, span: usize) -> f64 {
        let half = (span.max(4 * level).min(origin + 1) / 2).max(1);
        let earlier = self.means.trailing(origin.saturating_sub(half), half);
        let slope = (self.means.trailing(origin, half) - earlier) / half as f64;
        self.means.trailing(origin, level) + slope * (ahead as f64 + (level - 1) as f64 / 2.0)
    }

    /// The lags of the days that most resemble the target's day of the last week: the working days
    /// for a working day, for example. Their profile has less noise than that of one week.
    fn similar_days(&self, origin: usize, ahead: usize, week: usize, days: &[usize]) -> Vec<usize> {
        let distance = |lag: usize| {
            let [near, far] = [1, 4].map(|sixths| (sixths * self.cycle / 6).max(1));
            let difference = |length: usize| {
                let mean = |lag: usize| {
                    self.means.trailing((origin + ahead - lag + near / 2).min(origin), length)
                };
                (mean(lag) - mean(week)).abs()
            };
            difference(near) + difference(far)
        };

        let mut ranked: Vec<(f64, usize)> = days.iter().map(|lag| (distance(*lag), *lag)).collect();
        ranked.sort_by(|a, b| a.0.total_cmp(&b.0));

        let count = (days.len() / 3).clamp(1, SIMILAR_DAYS_MAX);
        let mut lags: Vec<usize> = ranked.iter().take(count).map(|(_, lag)| *lag).collect();
        lags.sort_unstable();
        lags
    }

    /// Predicts `columns` from the cycles that are `lags` steps earlier, if there are any.
    fn fill(
        &self,
        row: &mut Row,
        columns: Range<usize>,
        profiles: &[Profile],
        [origin, ahead]: [usize; 2],
        lags: &[usize],
    ) {
        if lags.is_empty() {
            return;
        }

        for (column, profile) in columns.zip(profiles) {
            let count = match profile {
                Latest(_) => 1,
                Typical(_) => lags.len(),
                Shifted(..) | Scaled(..) => lags.partition_point(|lag| *lag <= origin).max(1),
            };

            let mut cycles = [0.0; HOURS_MAX];
            for (value, lag) in cycles.iter_mut().zip(&lags[..count]) {
                *value = self.project_cycle(*profile, origin, ahead, *lag);
            }
            row.values[column] = stats::trimmed_mean(&mut cycles[..count]);
            row.available[column] = true;
        }
    }

    fn project_cycle(&self, profile: Profile, origin: usize, ahead: usize, lag: usize) -> f64 {
        let (Latest(shape) | Typical(shape) | Shifted(shape, _) | Scaled(shape, _)) = profile;
        let target = origin + ahead - lag;
        let value = match shape {
            Shape::Exact => self.values[target],
            Shape::Smooth => self.smooth[(target + smooth_radius(self.cycle)).min(origin)],
            Shape::Robust => self.medians[1][(target + hour_steps(self.cycle) / 2).min(origin)],
        };

        let (Shifted(_, level) | Scaled(_, level)) = profile else { return value };
        let levels = match level {
            Level::Last => self.values,
            Level::Hour => &self.hour_means,
            Level::FourHours => &self.medians[2],
            Level::Day => &self.day_means,
        };

        let present = levels[origin];
        let past = origin.checked_sub(lag).map_or(present, |then| levels[then]);
        if matches!(profile, Scaled(..)) && self.non_negative && past > 0.0 {
            value * (present / past).min(RATIO_MAX)
        } else {
            value + (present - past)
        }
    }
}

pub fn hour_steps(cycle: usize) -> usize {
    (cycle / 24).max(3)
}

fn smooth_radius(cycle: usize) -> usize {
    (cycle + 48) / 144
}

/// The distances from the target to the same phase of up to `count` known cycles, nearest first.
fn past_cycles(origin: usize, ahead: usize, season: Option<usize>, count: usize) -> Vec<usize> {
    let Some(season) = season else { return Vec::new() };
    let cycles = ahead.div_ceil(season)..=(origin + ahead) / season;
    cycles.take(count).map(|cycles| cycles * season).collect()
}
