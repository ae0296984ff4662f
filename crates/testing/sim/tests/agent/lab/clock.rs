//! A machine's clocks: they run too fast or too slow, and somebody may set the one on the wall.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use novacron_agent::Clock;
use novacron_leader::Clocks;
use novacron_model::Time;
use tokio::time::Instant;

pub struct OwnClock {
    /// Its seconds in a true one.
    pub rate: f64,
    true_time: Arc<dyn Clock>,
    ahead_ms: AtomicI64,
    born: Instant,
}

impl OwnClock {
    pub fn new(true_time: Arc<dyn Clock>, rate: f64) -> Self {
        Self { rate, true_time, ahead_ms: AtomicI64::new(0), born: Instant::now() }
    }

    /// So many milliseconds before the true time, or behind it.
    pub fn set(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Ordering::Relaxed);
    }
}

impl Clock for OwnClock {
    fn now(&self) -> Time {
        Time(self.true_time.now().0 + self.ahead_ms.load(Ordering::Relaxed))
    }
}

impl Clocks for OwnClock {
    fn monotonic(&self) -> Duration {
        self.born.elapsed().mul_f64(self.rate)
    }
}
