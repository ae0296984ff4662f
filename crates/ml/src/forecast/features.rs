//! Describes a forecasting situation to the network that weighs the predictors.
//!
//! Every feature is free of the series' unit, and uses only what was known at the origin.

use std::f64::consts::TAU;
use std::ops::Range;

use super::predictors::{self as columns, COUNT, Predictors, Row, hour_steps};
use super::records::Record;
use super::windows::Means;
use crate::stats;

/// The number of features of each predictor, and of the situation as a whole.
pub const PER_PREDICTOR: usize = 12;
pub const CONTEXT: usize = 28;
/// The number of trials that count as the latest.
const LATEST_TRIALS: usize = 4;
/// A series follows the day if it changes at most this much in a day, relative to half a day.
const DAILY_CHANGE_MAX: f64 = 0.8;

#[derive(Clone)]
pub struct Features {
    /// Indexed by feature and then by predictor.
    pub predictors: [[f32; COUNT]; PER_PREDICTOR],
    pub context: [f32; CONTEXT],
    pub available: [bool; COUNT],
    /// Each prediction's distance from the consensus, in typical errors.
    pub positions: [f32; COUNT],
}

/// A series with its predictors and their records.
pub struct Evidence<'a> {
    pub predictors: Predictors<'a>,
    /// Shortest horizon first; never empty.
    pub records: Vec<Record>,
    /// The absolute changes from one step to the next.
    changes: Means,
    /// The absolute changes of the hourly mean since one main and one long season earlier.
    seasonal_changes: [Means; 2],
    /// The same since half of the main season earlier.
    opposite_changes: Means,
}

/// The predictors' mean regrets, and the size of a typical error.
struct Regrets {
    overall: [f32; COUNT],
    recent: [f32; COUNT],
    /// A median of the predictions in which the better predictors weigh more.
    consensus: f64,
    /// The mean distance of the predictions from the consensus.
    spread: f64,
    scale: f64,
}

impl<'a> Evidence<'a> {
    pub fn new(predictors: Predictors<'a>, observed: &[bool], horizon: usize) -> Self {
        let changes = |values: &[f64], lag: usize| {
            let change = |index: usize| (values[index] - values[index.saturating_sub(lag)]).abs();
            Means::new(&(0..values.len()).map(change).collect::<Vec<_>>())
        };
        let hourly = predictors.means.all_trailing(hour_steps(predictors.cycle));
        let seasons = [predictors.seasons.main, predictors.seasons.long];

        Self {
            records: Record::up_to(horizon, &predictors, observed),
            changes: changes(predictors.values, 1),
            seasonal_changes: seasons.map(|season| changes(&hourly, season.unwrap_or(0))),
            opposite_changes: changes(&hourly, predictors.cycle / 2),
            predictors,
        }
    }

    /// The mean absolute change between consecutive steps among the last `length`.
    pub fn noise(&self, origin: usize, length: usize) -> f64 {
        self.changes.trailing(origin, length).max(0.0)
    }

    /// The features of `row`, which predicts `ahead` steps after `origin`.
    pub fn features(&self, record: &Record, origin: usize, ahead: usize, row: &Row) -> Features {
        let cycle = self.predictors.cycle;
        let known = record.known_at(origin);
        let since = |steps: usize| record.known_at(origin.saturating_sub(steps))..known;
        let latest = |known: usize| known.saturating_sub(LATEST_TRIALS)..known;
        let same_phase = |season: Option<usize>| {
            let lag = season.map(|season| ahead.next_multiple_of(season));
            let center = lag.and_then(|lag| (origin + ahead).checked_sub(lag));
            center.map_or(0..0, |center| {
                let end = record.known_at(center + cycle / 8).min(known);
                record.known_at(center.saturating_sub(cycle / 8))..end
            })
        };

        let regrets = Regrets::new(record, &(0..known), &since(2 * cycle), row);
        let distance = |from: f64| row.values.map(|value| compress((value - from) / regrets.scale));
        let offsets = distance(regrets.consensus);
        let shortest = &self.records[0];

        // The trained weights in `network.txt` depend on this order.
        let predictors = [
            regrets.overall,
            regrets.recent,
            record.relative_regret(&since(7 * cycle)),
            record.relative_regret(&since(cycle)),
            record.relative_regret(&latest(known)),
            record.relative_regret(&same_phase(self.predictors.seasons.main)),
            record.relative_regret(&same_phase(self.predictors.seasons.long)),
            shortest.relative_regret(&latest(shortest.known_at(origin))),
            record.bias(&since(3 * cycle)),
            offsets,
            offsets.map(f32::abs),
            distance(row.values[columns::HOUR_MEDIAN]).map(f32::abs),
        ];

        let context = self.context([origin, ahead], known, row, &regrets);
        let mut available = row.available;
        if !self.trusts_week(origin, ahead) {
            available[columns::WEEKLY_NAIVE..].fill(false);
        }

        let position = |value: f64| ((value - regrets.consensus) / regrets.scale).clamp(-1e6, 1e6);
        let positions = row.values.map(|value| position(value) as f32);
        Features { predictors, context, available, positions }
    }

    /// What happened once, a week before the target, may be a weekend if the series follows the
    /// day. Otherwise it is more likely an incident, which does not recur.
    fn trusts_week(&self, origin: usize, ahead: usize) -> bool {
        let Predictors { seasons, cycle, .. } = self.predictors;
        let length = origin.saturating_sub(cycle).max(1);
        let daily = self.seasonal_changes[0].trailing(origin, length);
        seasons.long.is_some_and(|week| origin + ahead >= 2 * week)
            || daily < DAILY_CHANGE_MAX * self.opposite_changes.trailing(origin, length)
    }

    /// The features that all predictors share. The trained weights depend on their order.
    fn context(
        &self,
        [origin, ahead]: [usize; 2],
        trials: usize,
        row: &Row,
        regrets: &Regrets,
    ) -> [f32; CONTEXT] {
        let cycle = self.predictors.cycle;
        let size = |difference: f64| compress(difference.abs() / regrets.scale);
        let gap = |left: usize, right: usize| size(row.values[left] - row.values[right]);
        let flag = |column: usize| f32::from(u8::from(row.available[column]));
        let cycles = |steps: usize| steps as f64 / cycle as f64;
        let day_mean = self.predictors.means.trailing(origin, cycle);
        let [weekly_gain, weekly_event] = self.weekly_signs(origin, ahead, regrets.scale);

        [
            (cycles(ahead).clamp(0.002, 8.0).ln() / 2.0 + 1.0) as f32,
            (1.0 / ahead as f64).sqrt() as f32,
            (TAU * cycles(ahead)).cos() as f32,
            (cycles(origin).clamp(0.5, 28.0).ln() - 2.0) as f32,
            (8.0 / (8.0 + trials as f64)) as f32,
            (24.0 / cycle.max(12) as f64) as f32,
            flag(columns::HOURLY_NAIVE),
            flag(columns::DAILY_NAIVE),
            flag(columns::WEEKLY_NAIVE),
            regrets.overall[columns::NAIVE],
            regrets.overall[columns::DAY_MEDIAN],
            regrets.overall[columns::WEEK_MEDIAN],
            regrets.overall[columns::HOURLY_PROFILE],
            regrets.overall[columns::DAILY_PROFILE],
            regrets.overall[columns::WEEKLY_PROFILE] - regrets.overall[columns::DAILY_PROFILE],
            weekly_gain,
            weekly_event,
            gap(columns::NAIVE, columns::HOUR_MEDIAN),
            gap(columns::HOUR_MEDIAN, columns::FOUR_HOUR_MEDIAN),
            gap(columns::FOUR_HOUR_MEDIAN, columns::DAY_MEDIAN),
            gap(columns::DAY_MEDIAN, columns::WEEK_MEDIAN),
            gap(columns::DAILY_PROFILE, columns::WEEKLY_PROFILE),
            compress((day_mean - row.values[columns::DAY_MEDIAN]) / regrets.scale),
            size(regrets.spread),
            size(self.noise(origin, hour_steps(cycle))),
            size(self.noise(origin, cycle)),
            size(self.seasonal_changes[0].trailing(origin, cycle.div_ceil(6))),
            self.shift_steadiness(origin, regrets.scale),
        ]
    }

    /// How much better a week earlier has matched than a day earlier, and how much the target's
    /// time differed from the day before it in the last week. Both show a weekend that has been
    /// seen only once, before any trial could use it.
    fn weekly_signs(&self, origin: usize, ahead: usize, scale: f64) -> [f32; 2] {
        let Some(week) = self.predictors.seasons.long.filter(|week| *week < origin) else {
            return [0.0; 2];
        };

        let [daily, weekly] = &self.seasonal_changes;
        let change = |changes: &Means| changes.trailing(origin, origin - week).max(0.0);
        let gain = ((change(daily) + scale / 20.0) / (change(weekly) + scale / 20.0)).ln();

        let then = origin + ahead - ahead.next_multiple_of(week);
        let length = self.predictors.cycle.div_ceil(6);
        let event = daily.trailing((then + length / 2).min(origin), length);
        [gain.clamp(-3.0, 3.0) as f32, compress(event / scale)]
    }

    /// Near 1 if the last four hours have differed from a day earlier by a constant amount, as
    /// after a level shift, and near 0 after a burst or without a difference.
    fn shift_steadiness(&self, origin: usize, scale: f64) -> f32 {
        let Predictors { means, cycle, .. } = &self.predictors;
        let hour = hour_steps(*cycle);
        let differences = [0, 1, 2, 3].map(|hours| {
            let now = origin.saturating_sub(hours * hour);
            means.trailing(now, hour) - means.trailing(now.saturating_sub(*cycle), hour)
        });

        let low = differences.into_iter().fold(f64::INFINITY, f64::min);
        let high = differences.into_iter().fold(f64::NEG_INFINITY, f64::max);
        (low.max(-high).max(0.0) / (high.max(-low) + scale)) as f32
    }
}

impl Regrets {
    fn new(record: &Record, overall: &Range<usize>, recent: &Range<usize>, row: &Row) -> Self {
        let [all, latest] = [overall, recent].map(|trials| record.regret(trials));
        let blended: [f64; COUNT] = std::array::from_fn(|i| all[i].midpoint(latest[i]));
        let lowest = blended.into_iter().fold(f64::INFINITY, f64::min);
        let consensus = consensus(row, &blended, lowest);

        let spread = row.values.iter().map(|value| (value - consensus).abs()).sum::<f64>();
        let spread = spread / COUNT as f64;
        let error = lowest + record.best_error(overall).midpoint(record.best_error(recent));
        let scale = (error + spread / 10.0).max(consensus.abs() * 1e-9).max(1e-100);

        Self {
            overall: against_best(&all),
            recent: against_best(&latest),
            consensus,
            spread,
            scale,
        }
    }
}

/// Weighs each prediction by the inverse fourth power of its predictor's regret.
fn consensus(row: &Row, regrets: &[f64; COUNT], lowest: f64) -> f64 {
    let mut pairs: [(f64, f64); COUNT] = std::array::from_fn(|column| {
        let ratio = if regrets[column] > lowest { lowest / regrets[column] } else { 1.0 };
        (row.values[column], if row.available[column] { ratio.powi(4) + 1e-9 } else { 0.0 })
    });
    stats::weighted_median(&mut pairs)
}

/// 0 for the best predictor, and growing with the ratio of each regret to its.
fn against_best(regrets: &[f64; COUNT]) -> [f32; COUNT] {
    let lowest = regrets.iter().copied().fold(f64::INFINITY, f64::min);
    let unit = lowest + regrets.iter().sum::<f64>() / COUNT as f64 / 100.0 + 1e-100;
    regrets.map(|regret| compress(2.0 * (regret - lowest) / unit))
}

/// Keeps the sign, is about linear near 0, and stays between -3 and 3.
fn compress(value: f64) -> f32 {
    let value = (value as f32).clamp(-1e6, 1e6);
    3.0 * value / (2.0 + value.abs())
}
