//! Bandwidth limits and progress of long operations.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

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

/// Limits an average rate in bytes per second.
#[derive(Debug)]
pub struct Throttle {
    limit: Option<NonZeroU64>,
    due: Instant,
}

impl Throttle {
    pub fn new(limit: Option<NonZeroU64>) -> Self {
        Self { limit, due: Instant::now() }
    }

    /// Waits until `bytes` more are within the limit.
    pub async fn admit(&mut self, bytes: u64) {
        let Some(limit) = self.limit else { return };
        let now = Instant::now();
        let cost = Duration::from_nanos(bytes.saturating_mul(1_000_000_000) / limit);
        self.due = self.due.max(now.checked_sub(BURST).unwrap_or(now)) + cost;
        if self.due > now {
            tokio::time::sleep_until(self.due).await;
        }
    }
}
