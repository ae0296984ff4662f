//! Tells whether this host is short of memory, from Linux's pressure stall information.

use std::time::{Duration, Instant};

/// The share of time, in percent, for which some process waits for memory.
const THRESHOLD: f64 = 10.0;
const READ_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct MemoryPressure {
    read_at: Option<Instant>,
    is_high: bool,
}

impl MemoryPressure {
    /// False if the kernel does not measure it.
    pub fn is_high(&mut self) -> bool {
        if self.read_at.is_none_or(|time| time.elapsed() >= READ_INTERVAL) {
            self.read_at = Some(Instant::now());
            self.is_high = std::fs::read_to_string("/proc/pressure/memory")
                .is_ok_and(|text| exceeds_threshold(&text));
        }
        self.is_high
    }
}

fn exceeds_threshold(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("some avg10=") else { return false };
    let average = rest.split(' ').next().unwrap_or_default();
    average.parse::<f64>().is_ok_and(|percent| percent > THRESHOLD)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_ten_seconds_count() {
        assert!(exceeds_threshold("some avg10=12.50 avg60=3.00 avg300=0.70 total=2100000\n"));
        assert!(!exceeds_threshold("some avg10=0.40 avg60=30.00 avg300=9.00 total=9100000\n"));
    }
}
