//! Prediction intervals from the errors of past forecasts.
//!
//! Each past error is divided by a scale that was known at its origin: the disagreement of the
//! predictors, the recent errors and the recent noise. Quantiles of these scaled errors, times the
//! present scale, give the interval, so it widens as soon as a series changes.

use super::features::Evidence;
use super::predictors::{COUNT, Row};
use super::records::Record;
use super::windows::Means;
use crate::stats;

/// The weights of the parts of the scale.
const ALL_ERRORS: f64 = 0.3;
const RECENT_ERRORS: f64 = 0.5;
const NOISE: f64 = 0.5;
const DISAGREEMENT: f64 = 0.7;
/// Widths are shrunk to those of Laplace errors of this mean size, which count as this many
/// independent trials.
const PRIOR_ERROR: f64 = 0.6;
const PRIOR_TRIALS: f64 = 5.0;
/// Limits a measured width, as a multiple of the prior one.
const WIDTH_MAX: f64 = 4.0;
/// Allows for changes that the history does not show.
const WIDENING: f64 = 1.1;

/// A past forecast and its error: the actual value less the forecast.
pub struct Residual {
    pub value: f64,
    pub error: f64,
}

pub struct Interval {
    /// The part of the present scale that does not depend on the predictions.
    base_scale: f64,
    /// The distances of the lower and the upper bound from the forecast, in units of the scale.
    widths: [f64; 2],
}

impl Interval {
    /// Calibrates the interval for the probability `level` from past errors. `residuals` has one
    /// entry for each trial of the record.
    pub fn new(evidence: &Evidence, record: &Record, residuals: &[Residual], level: f64) -> Self {
        let cycle = evidence.predictors.cycle;
        let sizes: Vec<f64> = residuals.iter().map(|residual| residual.error.abs()).collect();
        let sizes = Means::new(&sizes);
        let base_scale = |origin: usize| {
            let known = record.known_at(origin);
            let recent = known - record.known_at(origin.saturating_sub(cycle));
            let error = |count: usize| {
                known.checked_sub(1).map_or(0.0, |last| sizes.trailing(last, count.max(1)).max(0.0))
            };
            let noise = evidence.noise(origin, cycle.div_ceil(12).max(4));
            ALL_ERRORS * error(known) + RECENT_ERRORS * error(recent) + NOISE * noise
        };

        let mut scaled = Vec::new();
        for (trial, residual) in record.trials.iter().zip(residuals) {
            let scale = base_scale(trial.origin) + disagreement(&trial.row, residual.value);
            // While a series is constant, its errors say nothing about the time when it is not.
            if scale > residual.value.abs() * 1e-9 {
                scaled.push(residual.error / scale);
            }
        }

        // Forecasts that overlap are not independent, and quantiles of few errors are too narrow.
        let span = record.trials[record.trials.len() - 1].target - record.trials[0].target;
        let share = scaled.len() as f64 / record.trials.len() as f64;
        let independent = (share * span as f64 / record.horizon as f64).min(scaled.len() as f64);
        let tail = (1.0 - level) / 2.0;
        let prior = PRIOR_ERROR * -(1.0 - level).ln();
        let trust = independent / (independent + PRIOR_TRIALS);

        let widths =
            [-stats::quantile(&mut scaled, tail), stats::quantile(&mut scaled, 1.0 - tail)].map(
                |width| {
                    (trust * width.clamp(0.0, WIDTH_MAX * prior) + (1.0 - trust) * prior) * WIDENING
                },
            );

        Self { base_scale: base_scale(evidence.predictors.values.len() - 1), widths }
    }

    /// The lower and the upper bound of the forecast `value`, which was made from `row`.
    pub fn bounds(&self, row: &Row, value: f64) -> [f64; 2] {
        let scale = self.base_scale + disagreement(row, value);
        [value - self.widths[0] * scale, value + self.widths[1] * scale]
    }
}

/// How much the predictors disagree with `value`. Errors are larger where they disagree more.
fn disagreement(row: &Row, value: f64) -> f64 {
    row.values.iter().map(|prediction| (prediction - value).abs()).sum::<f64>() / COUNT as f64
        * DISAGREEMENT
}
