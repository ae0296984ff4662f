//! A machine's clocks: they drift, and the wall clock can be stepped.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use novacron_agent::Clock;
use novacron_leader::Clocks;
use novacron_model::Time;
use tokio::time::Instant;

pub struct SkewedClock {
    /// The clock's speed relative to real time.
    pub rate: f64,
    true_time: Arc<dyn Clock>,
    ahead_ms: AtomicI64,
    started_at: Instant,
}

impl SkewedClock {
    pub fn new(true_time: Arc<dyn Clock>, rate: f64) -> Self {
        Self { rate, true_time, ahead_ms: AtomicI64::new(0), started_at: Instant::now() }
    }

    /// Sets the offset from the true time, in milliseconds.
    pub fn set(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }
}

impl Clock for SkewedClock {
    fn now(&self) -> Time {
        Time(self.true_time.now().0 + self.ahead_ms.load(Ordering::Relaxed))
    }
}

impl Clocks for SkewedClock {
    fn monotonic(&self) -> Duration {
        self.started_at.elapsed().mul_f64(self.rate)
    }
}
