//! Statistics of values, with Prometheus's rules for `NaN` and infinity. Slices are not empty.

use std::cmp::Ordering;

use crate::cast;

/// Neumaier's compensated sum, which keeps small terms next to large ones.
pub fn sum_of(values: impl Iterator<Item = f64>) -> f64 {
    let mut sum = 0.0_f64;
    let mut lost = 0.0;
    for value in values {
        let next = sum + value;
        lost += if sum.abs() >= value.abs() { (sum - next) + value } else { (value - next) + sum };
        sum = next;
    }
    if sum.is_infinite() { sum } else { sum + lost }
}

pub fn sum(values: &[f64]) -> f64 {
    sum_of(values.iter().copied())
}

pub fn count(values: &[f64]) -> f64 {
    cast::count(values.len())
}

pub fn mean(values: &[f64]) -> f64 {
    let total = sum(values);
    let count = count(values);
    if total.is_finite() {
        return total / count;
    }
    // The mean of large values may be finite although their sum is not.
    sum_of(values.iter().map(|value| value / count))
}

/// `NaN` only if all values are.
pub fn min(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NAN, f64::min)
}

pub fn max(values: &[f64]) -> f64 {
    values.iter().copied().fold(f64::NAN, f64::max)
}

/// The population variance. It is exactly 0 for equal values.
pub fn variance(values: &[f64]) -> f64 {
    let shifted = values.iter().map(|value| value - values[0]);
    let mean = sum_of(shifted.clone()) / count(values);
    sum_of(shifted.map(|value| (value - mean).powi(2))) / count(values)
}

pub fn deviation(values: &[f64]) -> f64 {
    variance(values).sqrt()
}

/// Ascending order, with `NaN` first.
pub fn compare(left: f64, right: f64) -> Ordering {
    left.partial_cmp(&right).unwrap_or_else(|| right.is_nan().cmp(&left.is_nan()))
}

/// The result for a quantile that is not between 0 and 1.
pub fn out_of_range(quantile: f64) -> Option<f64> {
    (!(0.0..=1.0).contains(&quantile)).then_some(quantile * f64::INFINITY)
}

/// Interpolates linearly between the nearest ranks.
pub fn quantile(quantile: f64, values: &mut [f64]) -> f64 {
    if let Some(result) = out_of_range(quantile) {
        return result;
    }

    values.sort_unstable_by(|left, right| compare(*left, *right));
    let rank = quantile * (count(values) - 1.0);
    let lower = cast::index(rank);
    let weight = rank.fract();
    values[lower] * (1.0 - weight) + values[(lower + 1).min(values.len() - 1)] * weight
}
