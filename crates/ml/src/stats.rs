//! Descriptive statistics. Each function returns 0 for an empty input.

pub fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len().max(1) as f64
}

/// The quantile at `probability`, interpolated between neighbours. Reorders `values`.
pub fn quantile(values: &mut [f64], probability: f64) -> f64 {
    if values.is_empty() {
        return 0.0;
    }

    let position = probability.clamp(0.0, 1.0) * (values.len() - 1) as f64;
    let (_, below, rest) = values.select_nth_unstable_by(position as usize, f64::total_cmp);
    let above = rest.iter().copied().reduce(f64::min).unwrap_or(*below);
    *below + (above - *below) * position.fract()
}

/// Reorders `values`.
pub fn median(values: &mut [f64]) -> f64 {
    quantile(values, 0.5)
}

/// The value that has half of the weight on each side, of pairs of a value and its weight.
pub fn weighted_median(pairs: &mut [(f64, f64)]) -> f64 {
    pairs.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));
    let mut remaining = pairs.iter().map(|(_, weight)| weight).sum::<f64>() / 2.0;
    let middle = pairs.iter().find(|(_, weight)| {
        remaining -= weight;
        remaining <= 0.0
    });
    middle.map_or(0.0, |(value, _)| *value)
}

/// The mean without the lowest and highest third. Reorders `values`.
pub fn trimmed_mean(values: &mut [f64]) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let cut = values.len() / 3;
    mean(&values[cut..values.len() - cut])
}

pub fn standard_deviation(values: &[f64]) -> f64 {
    let center = mean(values);
    let squares: f64 = values.iter().map(|value| (value - center).powi(2)).sum();
    (squares / values.len().max(1) as f64).sqrt()
}

/// Pearson's correlation; 0 if either side is constant.
pub fn correlation(left: &[f64], right: &[f64]) -> f64 {
    let (left_mean, right_mean) = (mean(left), mean(right));
    let product: f64 =
        left.iter().zip(right).map(|(l, r)| (l - left_mean) * (r - right_mean)).sum();
    let scale = standard_deviation(left) * standard_deviation(right) * left.len() as f64;
    if scale > 0.0 { product / scale } else { 0.0 }
}

/// A plain mean of the first `window` values that then forgets exponentially.
#[derive(Clone, Copy, Debug, Default)]
pub struct MovingAverage {
    pub value: f64,
    pub count: u32,
}

impl MovingAverage {
    pub fn add(&mut self, value: f64, window: u32) {
        self.count = self.count.saturating_add(1);
        self.value += (value - self.value) / f64::from(self.count.min(window));
    }
}
