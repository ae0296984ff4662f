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
/// A baseline that leads by this many standard errors replaces the ensemble. With a smaller lead,
/// which may be chance, it gets a proportional share.
const TAKEOVER_LEAD: f64 = 3.0;

/// The model for one horizon.
pub struct Fit<'a> {
    evidence: &'a Evidence<'a>,
    network: &'a Network,
    record: &'a Record,
    /// The column of the best baseline, and its share of the forecast.
    baseline: usize,
    baseline_share: f64,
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
        let values: Vec<f64> = record.trials.iter().map(replay).collect();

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
        let baseline_share = baseline_share(&errors, &baseline_errors, periods);

        let residual = |(trial, ensemble): (&Trial, f64)| {
            let value = blend(ensemble, trial.row.values[column], baseline_share);
            Residual { error: actual(trial) - value, value }
        };
        let residuals: Vec<Residual> = record.trials.iter().zip(values).map(residual).collect();
        let comparison = Backtest {
            error: stats::mean(&errors),
            baseline: if column == NAIVE { Model::Naive } else { Model::SeasonalNaive },
            baseline_error: stats::mean(&baseline_errors),
            origins: latest.len(),
        };
        let interval = Interval::new(evidence, record, &residuals, level);
        Self { evidence, network, record, baseline: column, baseline_share, interval, comparison }
    }

    /// The lower bound, the value and the upper bound, `ahead` steps after the end of the series.
    pub fn predict(&self, ahead: usize, row: &Row) -> [f64; 3] {
        let origin = self.evidence.predictors.values.len() - 1;
        let ensemble = combine(self.evidence, self.network, self.record, [origin, ahead], row);
        let value = blend(ensemble, row.values[self.baseline], self.baseline_share);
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

fn blend(ensemble: f64, baseline: f64, baseline_share: f64) -> f64 {
    baseline + (ensemble - baseline) * (1.0 - baseline_share)
}

/// From 0 if the ensemble's `errors` are lower, to 1 if the baseline is clearly better or exact.
/// `periods` is the number of horizons that the trials span.
fn baseline_share(errors: &[f64], baseline_errors: &[f64], periods: usize) -> f64 {
    let differences: Vec<f64> = errors.iter().zip(baseline_errors).map(|(a, b)| a - b).collect();
    let periods = periods.min(PERIODS_MAX).min(differences.len());
    if stats::mean(baseline_errors) == 0.0 {
        return 1.0;
    }
    let lead = stats::mean(&differences);
    if lead <= 0.0 || periods < PERIODS_MIN {
        return 0.0;
    }

    let bound = |period: usize| period * differences.len() / periods;
    let mean = |period: usize| stats::mean(&differences[bound(period)..bound(period + 1)]);
    let means: Vec<f64> = (0..periods).map(mean).collect();
    let standard_error = stats::standard_deviation(&means) / ((periods - 1) as f64).sqrt();
    (lead / standard_error / TAKEOVER_LEAD).min(1.0)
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

    let uses_ensemble = fits.iter().any(|fit| fit.baseline_share < 1.0);
    (if uses_ensemble { Model::Ensemble } else { backtest.baseline }, Some(backtest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_the_baseline_grows_with_its_lead() {
        // The standard error of these four periods is 0.577.
        let errors = [9.0, 11.0, 9.0, 11.0];
        let share = |baseline_error: f64| baseline_share(&errors, &[baseline_error; 4], 4);
        let percentages = [10.5, 9.5, 9.0, 8.0].map(|error| (100.0 * share(error)) as u32);
        assert_eq!(percentages, [0, 28, 57, 100]);
    }

    #[test]
    fn only_an_exact_baseline_counts_before_three_periods() {
        let share = |baseline_error: f64| baseline_share(&[9.0; 4], &[baseline_error; 4], 2);
        assert!(share(0.0) >= 1.0 && share(1.0) <= 0.0);
    }
}
