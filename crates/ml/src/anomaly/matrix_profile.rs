//! The left matrix profile: the distance from a series' latest values to the most similar earlier
//! ones. Values are not normalized, so a known shape at a new level is far away.

/// The lengths in samples of the subsequences that are compared.
pub const SHORT: usize = 4;
pub const LONG: usize = 16;
/// The most values in memory: a little more than two days at one sample a minute.
const CAPACITY: usize = 2928;
/// The oldest values are dropped this many at a time, because that moves all others.
const DROPPED: usize = 16;
/// Smaller values count as 0. The squares of their differences could be subnormal, which is slow.
const SMALLEST: f64 = 1e-11;

/// The root mean square differences from the nearest earlier subsequence of each length.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Distances {
    pub short: f64,
    pub long: f64,
}

#[derive(Clone, Debug, Default)]
pub struct MatrixProfile {
    /// Oldest first. Single precision is finer than the smallest change that is reported.
    values: Vec<f32>,
}

impl MatrixProfile {
    pub fn push(&mut self, value: f64) {
        let value = if value.abs() < SMALLEST { 0.0 } else { value as f32 };

        // A longer constant run adds no subsequence, so an idle series costs almost nothing.
        let latest = self.values.last_chunk::<{ 2 * LONG }>();
        if latest.is_some_and(|latest| latest.iter().all(|old| old.to_bits() == value.to_bits())) {
            return;
        }

        // The vector's own growth would allocate 4,096 values.
        let length = self.values.len();
        if length == CAPACITY {
            self.values.drain(..DROPPED);
        } else if length == self.values.capacity() {
            self.values.reserve_exact(length.max(2 * LONG).min(CAPACITY - length));
        }
        self.values.push(value);
    }

    /// Compares the latest values with all earlier ones that do not overlap them. `None` while there
    /// are too few.
    pub fn distances(&self) -> Option<Distances> {
        let (earlier, latest) = self.values.split_last_chunk::<LONG>()?;
        let candidates = earlier.len().checked_sub(LONG)? + 1;

        // One position of all candidates at a time, which the compiler vectorizes. Starting at the
        // newest position yields the short distance on the way to the long one.
        let mut squares = vec![0.0_f32; candidates];
        let mut short = 0.0;
        for (position, value) in latest.iter().enumerate().rev() {
            for (sum, old) in squares.iter_mut().zip(&earlier[position..]) {
                *sum += (value - old) * (value - old);
            }
            if position == LONG - SHORT {
                short = smallest_distance(&squares, SHORT);
            }
        }
        Some(Distances { short, long: smallest_distance(&squares, LONG) })
    }
}

/// `squares` has a sum of `length` squared differences for each candidate.
fn smallest_distance(squares: &[f32], length: usize) -> f64 {
    // Non-negative floats have the order of their bits, and the minimum of integers is vectorized.
    // The initial value keeps the result finite if every sum has overflowed.
    let bits = squares.iter().map(|sum| sum.to_bits()).fold(f32::MAX.to_bits(), u32::min);
    (f64::from(f32::from_bits(bits)) / length as f64).sqrt()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile_of(values: impl IntoIterator<Item = f64>) -> MatrixProfile {
        let mut profile = MatrixProfile::default();
        for value in values {
            profile.push(value);
        }
        profile
    }

    #[test]
    fn a_new_peak_is_as_far_away_as_its_root_mean_square() {
        let profile = profile_of([0.0; 100].into_iter().chain([8.0]));
        assert_eq!(profile.distances(), Some(Distances { short: 4.0, long: 2.0 }));
        assert_eq!(profile_of([0.0; 2 * LONG - 1]).distances(), None);
    }

    #[test]
    fn a_peak_is_known_until_it_leaves_the_memory() {
        let is_known_after = |samples: usize| {
            let calm = |count: usize| (0..count).map(|index| (index % 2) as f64);
            let profile = profile_of(calm(100).chain([8.0]).chain(calm(samples)).chain([8.0]));
            profile.distances().unwrap().long == 0.0
        };
        assert_eq!([2880, CAPACITY].map(is_known_after), [true, false]);
    }

    #[test]
    fn memory_is_bounded_and_a_constant_series_needs_little() {
        assert_eq!(profile_of((0..10_000).map(f64::from)).values.capacity(), CAPACITY);
        assert_eq!(profile_of(vec![0.5; 10_000]).values.capacity(), 2 * LONG);

        let tiny = (0..10_000).map(|index| f64::from(index) * 1e-20);
        assert_eq!(profile_of(tiny).values.capacity(), 2 * LONG);
    }
}
