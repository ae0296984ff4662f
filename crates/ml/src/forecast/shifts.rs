//! Removes a level shift from a series, so that the history before it remains useful.

use crate::stats;

/// A shift is at least this many times the usual change from one cycle to the next.
const SHIFT_MIN: f64 = 6.0;

/// Moves the values before the largest shift to the level after it, if that shift was abrupt, has
/// lasted for one and a half cycles, and led to a level that no earlier cycle had.
pub fn remove(values: &mut [f64], cycle: usize) {
    let Some((start, shift)) = find(values, cycle) else { return };
    let floor = if values.iter().all(|value| *value >= 0.0) { 0.0 } else { f64::NEG_INFINITY };
    for value in &mut values[..start] {
        *value = (*value + shift).max(floor);
    }
}

fn find(values: &[f64], cycle: usize) -> Option<(usize, f64)> {
    if values.len() / 5 < cycle {
        return None;
    }
    let mut sums = vec![0.0];
    for value in values {
        sums.push(sums[sums.len() - 1] + (value - values[0]));
    }
    let mean = |first: usize, length: usize| (sums[first + length] - sums[first]) / length as f64;
    let jump = |index: usize| mean(index, cycle) - mean(index - cycle, cycle);
    let candidates = cycle..=values.len() - cycle;
    let start = candidates.clone().max_by(|a, b| jump(*a).abs().total_cmp(&jump(*b).abs()))?;
    let mut usual: Vec<f64> = candidates.map(|index| jump(index).abs()).collect();
    let (shift, level) = (jump(start), mean(start, cycle));
    let is_new_level = |other: f64| (level - other) / shift < 0.5;
    let short = cycle.div_ceil(12);
    let is_abrupt = (mean(start, short) - mean(start - cycle, short)) / shift > 0.75;
    let is_shift = shift.abs() > SHIFT_MIN * stats::median(&mut usual)
        && is_abrupt
        && start + cycle + cycle / 2 <= values.len()
        && (0..=start - cycle).all(|first| !is_new_level(mean(first, cycle)))
        && (start..=values.len() - cycle).all(|first| is_new_level(mean(first, cycle)));
    is_shift.then_some((start, shift))
}
