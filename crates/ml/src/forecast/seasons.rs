//! Season detection: a series has a season if it resembles itself one season earlier clearly more
//! than at other lags.

use crate::series::Grid;
use crate::stats;

/// The share by which the difference at a season's lag must be lower than at other lags.
const STRENGTH_MIN: f64 = 0.1;
/// A difference is estimated from about this many pairs.
const PAIRS: usize = 1000;

/// The `candidates` (lengths in steps, shortest first) that are seasons of the series.
pub(crate) fn detect(grid: &Grid, candidates: &[usize]) -> Vec<usize> {
    let mut found: Vec<usize> = Vec::new();
    for season in candidates.iter().copied() {
        // Other lags are multiples of a shorter season, which alone must not count as this one.
        let unit = found.last().copied().unwrap_or(1);
        if strength(grid, season, unit).is_some_and(|strength| strength > STRENGTH_MIN) {
            found.push(season);
        }
    }
    found
}

/// A lower confidence bound of the season's strength, from below 0 (none) to 1 (exact repetition).
fn strength(grid: &Grid, season: usize, unit: usize) -> Option<f64> {
    if grid.values.len() < season + season / 2 {
        return None;
    }

    let (at_season, pairs) = difference(grid, season, season)?;
    let lags = [2, 3, 4, 5].map(|sevenths| (season * sevenths / 7 / unit).max(1) * unit);
    let others: Vec<f64> =
        lags.iter().filter_map(|lag| Some(difference(grid, *lag, season)?.0)).collect();
    let elsewhere = stats::mean(&others);
    let magnitude = grid.values.last()?.abs();
    (elsewhere > magnitude * 1e-9)
        .then(|| 1.0 - at_season / elsewhere - 2.0 / (pairs as f64).sqrt())
}

/// The mean absolute difference at `lag` without the trend, for the steps from `first` on, and the
/// number of pairs.
fn difference(grid: &Grid, lag: usize, first: usize) -> Option<(f64, usize)> {
    // An odd stride visits more phases of an even season.
    let stride = ((grid.values.len() - first) / PAIRS) | 1;
    let mut changes: Vec<f64> = (first.max(lag)..grid.values.len())
        .step_by(stride)
        .filter(|index| grid.observed[*index] && grid.observed[index - lag])
        .map(|index| grid.values[index] - grid.values[index - lag])
        .collect();

    let trend = stats::median(&mut changes);
    let sum: f64 = changes.iter().map(|change| (change - trend).abs()).sum();
    (changes.len() >= 4).then(|| (sum / changes.len() as f64, changes.len()))
}
