//! Means and medians of the values up to each step of a series.

/// A longer window takes its median from about this many evenly spaced values.
const MEDIAN_VALUES_MAX: usize = 300;

/// Gives the mean of any range of a series in constant time.
pub struct Means {
    first: f64,
    /// `sums[i]` is the sum of the first `i` values, each less the first one for precision.
    sums: Vec<f64>,
}

impl Means {
    pub fn new(values: &[f64]) -> Self {
        let first = values.first().copied().unwrap_or(0.0);
        let mut sums = vec![0.0; values.len() + 1];
        for (index, value) in values.iter().enumerate() {
            sums[index + 1] = sums[index] + (value - first);
        }
        Self { first, sums }
    }

    /// The mean of up to `length` values that end at `last`.
    pub fn trailing(&self, last: usize, length: usize) -> f64 {
        let start = (last + 1).saturating_sub(length);
        self.first + (self.sums[last + 1] - self.sums[start]) / (last + 1 - start) as f64
    }

    /// The result of [`Self::trailing`] for every step.
    pub fn all_trailing(&self, length: usize) -> Vec<f64> {
        (0..self.sums.len() - 1).map(|last| self.trailing(last, length)).collect()
    }
}

/// For every step, the median of up to `length` values that end there.
pub fn trailing_medians(values: &[f64], length: usize) -> Vec<f64> {
    // An odd stride visits more phases of an even season.
    let stride = (length / MEDIAN_VALUES_MAX) | 1;
    let span = length.next_multiple_of(stride);

    let mut sorted: Vec<f64> = Vec::new();
    let mut medians = Vec::with_capacity(values.len());
    for (index, value) in values.iter().enumerate() {
        if index % stride == 0 {
            if let Some(oldest) = index.checked_sub(span) {
                sorted.remove(sorted.partition_point(|other| *other < values[oldest]));
            }
            sorted.insert(sorted.partition_point(|other| other < value), *value);
        }
        medians.push(sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2]));
    }
    medians
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_are_cut_at_the_start_of_the_series() {
        let values = [4.0, 0.0, 8.0, 8.0, 2.0];
        assert_eq!(trailing_medians(&values, 3), [4.0, 2.0, 4.0, 8.0, 8.0]);
        assert_eq!(Means::new(&values).all_trailing(2), [4.0, 2.0, 4.0, 8.0, 5.0]);
    }
}
