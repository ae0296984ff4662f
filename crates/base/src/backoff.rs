//! Delays between attempts.

use std::time::Duration;

/// A delay that doubles with each attempt, up to a limit.
#[derive(Debug, Clone, Copy)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    attempts: u32,
}

impl Backoff {
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self { first, limit, attempts: 0 }
    }

    /// Counts an attempt, and returns the time to wait before the next one.
    pub fn next_delay(&mut self) -> Duration {
        self.attempts = self.attempts.saturating_add(1);
        self.delay_after(self.attempts)
    }

    /// The time to wait after this many attempts, for a caller that counts them itself. It is never
    /// shorter than the first delay.
    pub fn delay_after(&self, attempts: u32) -> Duration {
        let factor = 2_u32.saturating_pow(attempts.saturating_sub(1));
        self.first.saturating_mul(factor).min(self.limit)
    }

    /// Whether an attempt has been counted since the start or the last reset.
    pub fn has_started(&self) -> bool {
        self.attempts > 0
    }

    pub fn reset(&mut self) {
        self.attempts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_its_limit_and_starts_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        let delays: Vec<u64> = (0..100).map(|_| backoff.next_delay().as_secs()).collect();
        assert_eq!((&delays[..5], delays[99]), (&[1, 2, 4, 5, 5][..], 5));
        assert!(backoff.has_started());
        backoff.reset();
        assert!(!backoff.has_started());
        assert_eq!(backoff.next_delay().as_secs(), 1);
    }

    #[test]
    fn a_delay_follows_from_the_number_of_attempts() {
        let backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(10));
        let delays = [0, 1, 2, 6, 7, u32::MAX].map(|count| backoff.delay_after(count).as_secs());
        assert_eq!(delays, [10, 10, 20, 320, 600, 600]);
    }
}
