//! Bandwidth limits and progress of long operations.

mod pressure;

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use self::pressure::MemoryPressure;

/// Controls one backup, restore, verification or sync.
#[derive(Debug, Clone, Default)]
pub struct Transfer {
    /// The average rate to or from the repository, in bytes per second. A restore counts the
    /// bytes after decompression.
    pub bandwidth_limit: Option<NonZeroU64>,
    /// Keep a clone, and poll it while the operation runs.
    pub progress: Arc<Progress>,
}

/// The bytes that an operation has processed, and has to process.
#[derive(Debug, Default)]
pub struct Progress {
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    pub fn done(&self) -> u64 {
        self.done.load(Ordering::Relaxed)
    }

    /// Zero until the operation has planned its work. It can grow.
    pub fn total(&self) -> u64 {
        self.total.load(Ordering::Relaxed)
    }

    pub(crate) fn add_done(&self, bytes: u64) {
        self.done.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn add_total(&self, bytes: u64) {
        self.total.fetch_add(bytes, Ordering::Relaxed);
    }
}

/// The unused time that may be made up for in a burst.
const BURST: Duration = Duration::from_millis(100);
/// The rate of background work on a host that is short of memory. Its reads and writes fill the page
/// cache, for which the kernel reclaims the guests' memory.
const PRESSURE_LIMIT: NonZeroU64 = NonZeroU64::new(8 << 20).unwrap();

/// Limits an average rate in bytes per second.
#[derive(Debug)]
pub struct Throttle {
    limit: Option<NonZeroU64>,
    due: Instant,
    pressure: Option<MemoryPressure>,
}

impl Throttle {
    pub fn new(limit: Option<NonZeroU64>) -> Self {
        Self { limit, due: Instant::now(), pressure: None }
    }

    /// For work that no guest waits for. It slows down while the host is short of memory.
    pub(crate) fn background(limit: Option<NonZeroU64>) -> Self {
        Self { pressure: Some(MemoryPressure::default()), ..Self::new(limit) }
    }

    /// Waits until `bytes` more are within the limit.
    pub async fn admit(&mut self, bytes: u64) {
        let is_memory_short = self.pressure.as_mut().is_some_and(MemoryPressure::is_high);
        let limit = match self.limit {
            Some(limit) if is_memory_short => limit.min(PRESSURE_LIMIT),
            Some(limit) => limit,
            None if is_memory_short => PRESSURE_LIMIT,
            None => return,
        };

        let now = Instant::now();
        let cost = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / limit);
        let earliest_start = now.checked_sub(BURST).unwrap_or(now);
        self.due = self.due.max(earliest_start) + cost;
        if self.due > now {
            tokio::time::sleep_until(self.due).await;
        }
    }
}
