//! Replays the ensemble from past origins, and compares it with the baselines.

use super::features::Evidence;
use super::intervals::{Interval, Residual};
use super::network::Network;
use super::predictors::{DAILY_NAIVE, HOURLY_NAIVE, NAIVE, Row, WEEKLY_NAIVE};
use super::records::{Record, Trial};
use super::{Backtest, Model};
use crate::stats;

/// The fewest trials that make a backtest.
pub const TRIALS_MIN: usize = 9;
/// The compared trials are divided into this many periods, at least and at most, to estimate how
/// much their mean error varies by chance.
const PERIODS_MIN: usize = 3;
const PERIODS_MAX: usize = 12;

/// The model for one horizon.
pub struct Fit<'a> {
    evidence: &'a Evidence<'a>,
    network: &'a Network,
    record: &'a Record,
    /// The column of the baseline that replaces the ensemble.
    replacement: Option<usize>,
    interval: Interval,
    comparison: Backtest,
}

impl<'a> Fit<'a> {
    /// Backtests the ensemble on the trials of `record`, and calibrates its interval.
    ///
    /// The network is not fitted to the series, and reads only what was known at each origin, so
    /// every trial is a held-out one.
    pub fn new(
        evidence: &'a Evidence<'a>,
        network: &'a Network,
        record: &'a Record,
        level: f64,
    ) -> Self {
        let actual = |trial: &Trial| evidence.predictors.values[trial.target];
        let replay = |trial: &Trial| {
            let ahead = trial.target - trial.origin;
            combine(evidence, network, record, [trial.origin, ahead], &trial.row)
        };
        let mut values: Vec<f64> = record.trials.iter().map(replay).collect();

        let first = record.trials.len() * 2 / 3;
        let latest = &record.trials[first..];
        let errors_of = |column: usize| -> Vec<f64> {
            latest.iter().map(|trial| (actual(trial) - trial.row.values[column]).abs()).collect()
        };
        let (column, baseline_errors) = [NAIVE, HOURLY_NAIVE, DAILY_NAIVE, WEEKLY_NAIVE]
            .map(|column| (column, errors_of(column)))
            .into_iter()
            .min_by(|a, b| stats::mean(&a.1).total_cmp(&stats::mean(&b.1)))
            .unwrap_or_default();
        let pairs = latest.iter().zip(&values[first..]);
        let errors: Vec<f64> = pairs.map(|(trial, value)| (actual(trial) - value).abs()).collect();
        let periods = (latest[latest.len() - 1].target - latest[0].target) / record.horizon;
        let replacement = is_worse(&errors, &baseline_errors, periods).then_some(column);
        if let Some(column) = replacement {
            values = record.trials.iter().map(|trial| trial.row.values[column]).collect();
        }

        let residual =
            |(trial, value): (&Trial, f64)| Residual { error: actual(trial) - value, value };
        let residuals: Vec<Residual> = record.trials.iter().zip(values).map(residual).collect();
        let comparison = Backtest {
            error: stats::mean(&errors),
            baseline: if column == NAIVE { Model::Naive } else { Model::SeasonalNaive },
            baseline_error: stats::mean(&baseline_errors),
            origins: latest.len(),
        };
        let interval = Interval::new(evidence, record, &residuals, level);
        Self { evidence, network, record, replacement, interval, comparison }
    }

    /// The lower bound, the value and the upper bound, `ahead` steps after the end of the series.
    pub fn predict(&self, ahead: usize, row: &Row) -> [f64; 3] {
        let origin = self.evidence.predictors.values.len() - 1;
        let value = match self.replacement {
            Some(column) => row.values[column],
            None => combine(self.evidence, self.network, self.record, [origin, ahead], row),
        };
        let [lower, upper] = self.interval.bounds(row, value);
        [lower, value, upper]
    }
}

/// The ensemble's value for `row`.
fn combine(
    evidence: &Evidence,
    network: &Network,
    record: &Record,
    [origin, ahead]: [usize; 2],
    row: &Row,
) -> f64 {
    let shares = network.activate(&evidence.features(record, origin, ahead, row)).shares;
    // The shares have single precision, so they must not multiply the level of the series.
    let last = row.values[NAIVE];
    let changes =
        row.values.iter().zip(shares).map(|(value, share)| (value - last) * f64::from(share));
    last + changes.sum::<f64>()
}

/// Whether the ensemble's errors exceed the baseline's by a standard error. `periods` is
/// the number of horizons that the trials span. An exact baseline always wins.
fn is_worse(errors: &[f64], baseline_errors: &[f64], periods: usize) -> bool {
    let differences: Vec<f64> = errors.iter().zip(baseline_errors).map(|(a, b)| a - b).collect();
    let periods = periods.min(PERIODS_MAX).min(differences.len());
    if stats::mean(baseline_errors) == 0.0 {
        return true;
    }
    if periods < PERIODS_MIN {
        return false;
    }

    let bound = |period: usize| period * differences.len() / periods;
    let mean = |period: usize| stats::mean(&differences[bound(period)..bound(period + 1)]);
    let means: Vec<f64> = (0..periods).map(mean).collect();
    let standard_error = stats::standard_deviation(&means) / ((periods - 1) as f64).sqrt();
    stats::mean(&differences) > standard_error
}

/// The model and the errors of a whole forecast, which counts as the ensemble if any horizon uses
/// it. Each fit stands for the steps between the previous horizon and its own.
pub fn summarize(fits: &[Fit]) -> (Model, Option<Backtest>) {
    let Some(longest) = fits.last() else { return (Model::Naive, None) };
    let mut backtest =
        Backtest { error: 0.0, baseline_error: 0.0, origins: 0, ..longest.comparison };

    let mut previous = 0;
    for fit in fits {
        let share = (fit.record.horizon - previous) as f64 / longest.record.horizon as f64;
        backtest.error += share * fit.comparison.error;
        backtest.baseline_error += share * fit.comparison.baseline_error;
        backtest.origins += fit.comparison.origins;
        previous = fit.record.horizon;
    }

    let uses_ensemble = fits.iter().any(|fit| fit.replacement.is_none());
    (if uses_ensemble { Model::Ensemble } else { backtest.baseline }, Some(backtest))
}
