//! Estimates when a growing series reaches a limit.
//!
//! The trend is the median slope between pairs of points (Theil and Sen), so a cleanup or a single
//! large allocation does not distort it. Its baseline is no growth.

use crate::series::Grid;
use crate::{DAY, Error, Sample, stats};

/// The history is reduced to at most this many points.
const POINTS: usize = 120;
const POINTS_MIN: usize = 12;
/// A limit that is further away than this many times the history is not predicted.
const REACH: f64 = 50.0;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Outlook {
    /// The last value.
    pub current: f64,
    /// 0 while the trend is no better than the baseline.
    pub growth_per_day: f64,
    /// Milliseconds from the last sample until the limit is reached; `None` if it is not.
    pub remaining: Option<i64>,
    /// The same at the 95th and the 5th percentile of the past slopes.
    pub earliest: Option<i64>,
    pub latest: Option<i64>,
    /// Mean absolute errors on the latest third of the history, of a trend fitted before it and of
    /// the baseline.
    pub error: f64,
    pub baseline_error: f64,
}

/// Extrapolates `samples` to `limit`.
pub fn outlook(samples: &[Sample], limit: f64) -> Result<Outlook, Error> {
    let usable = || samples.iter().filter(|sample| sample.is_usable());
    let last = usable().max_by_key(|sample| sample.time).ok_or(Error::Empty)?;
    let span = last.time - usable().map(|sample| sample.time).min().unwrap_or(last.time);
    let step = (span / POINTS as i64).max(1);
    let grid = Grid::new(samples, step, None)?;
    let points: Vec<(f64, f64)> = (0..grid.values.len())
        .filter(|index| grid.observed[*index])
        .map(|index| (index as f64 * step as f64, grid.values[index]))
        .collect();
    if points.len() < POINTS_MIN {
        return Err(Error::TooShort { found: points.len(), needed: POINTS_MIN });
    }

    // The trend is used only if it predicts the latest third at least as well as no growth does.
    let (training, held_out) = points.split_at(points.len() * 2 / 3);
    let (start, level) = training[training.len() - 1];
    let error_of = |slope: f64| {
        let errors = held_out.iter().map(|(time, value)| value - level - slope * (time - start));
        errors.map(f64::abs).sum::<f64>() / held_out.len() as f64
    };
    let error = error_of(stats::median(&mut slopes(training)));
    let baseline_error = error_of(0.0);

    let mut slopes = slopes(&points);
    let [slow, typical, fast] = [0.05, 0.5, 0.95].map(|p| stats::quantile(&mut slopes, p));
    let typical = if error <= baseline_error { typical } else { 0.0 };

    let until = |slope: f64| {
        if last.value >= limit {
            return Some(0);
        }
        let time = (limit - last.value) / slope;
        (slope > 0.0 && time <= REACH * span as f64).then_some(time as i64)
    };

    Ok(Outlook {
        current: last.value,
        growth_per_day: typical * DAY as f64,
        remaining: until(typical),
        earliest: until(fast),
        latest: until(slow.min(typical)),
        error,
        baseline_error,
    })
}

/// The slopes between points that are an eighth to a third of the history apart. Closer pairs are
/// mostly noise, and most pairs that are further apart would span any single jump.
fn slopes(points: &[(f64, f64)]) -> Vec<f64> {
    let lags = (points.len() / 8).max(1)..=points.len() / 3;
    let pairs = lags.flat_map(|lag| points.iter().zip(&points[lag..]));
    pairs.map(|(from, to)| (to.1 - from.1) / (to.0 - from.0)).collect()
}
