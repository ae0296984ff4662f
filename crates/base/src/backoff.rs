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
        let delay = self.first.saturating_mul(2_u32.saturating_pow(self.attempts));
        self.attempts = self.attempts.saturating_add(1);
        delay.min(self.limit)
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
}
