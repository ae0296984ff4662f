//! What all threads know about a target: its health and its load. Times are by
//! [`super::Server::now`].

use parking_lot::Mutex;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

use crate::status::Health;

#[derive(Default)]
pub(super) struct TargetState {
    checks: Mutex<Checks>,
    /// Whether `checks` says healthy. Every request reads it, without the lock.
    passes_checks: AtomicBool,
    healthy_since: AtomicU64,
    /// Consecutive failed requests.
    failures: AtomicU32,
    ejected_until: AtomicU64,
    /// Incremented when the idle connections of all threads must be closed.
    connection_epoch: AtomicU64,
    /// Shared with its predecessors at other addresses, which may still have requests.
    pub usage: Arc<Usage>,
}

#[derive(Default, Clone)]
pub(super) struct Checks {
    pub health: Health,
    /// The result of the last health check; `None` before the first.
    pub last: Option<Result<(), String>>,
}

#[derive(Default)]
pub(super) struct Usage {
    pub active: AtomicU32,
    pub total: AtomicU64,
    pub failures: AtomicU64,
}

impl TargetState {
    /// The state of the same target at another address.
    pub fn successor(&self) -> Self {
        Self { usage: self.usage.clone(), ..Self::default() }
    }

    pub fn checks(&self) -> Checks {
        self.checks.lock().clone()
    }

    pub fn record_check(&self, result: Result<(), String>, health: Health, now: u64) {
        let mut checks = self.checks.lock();
        if checks.health != health {
            self.healthy_since.store(now, Relaxed);
            self.connection_epoch.fetch_add(1, Relaxed);
            self.passes_checks.store(health == Health::Healthy, Relaxed);
        }
        *checks = Checks { health, last: Some(result) };
    }

    pub fn forget_health(&self) {
        *self.checks.lock() = Checks::default();
        self.passes_checks.store(false, Relaxed);
        self.failures.store(0, Relaxed);
        self.ejected_until.store(0, Relaxed);
    }

    pub fn passes_checks(&self) -> bool {
        self.passes_checks.load(Relaxed)
    }

    /// Whether it passes its checks and is not ejected.
    pub fn is_healthy(&self, now: u64) -> bool {
        self.passes_checks() && self.ejected_until.load(Relaxed) <= now
    }

    /// When it became healthy, or returns from an ejection.
    pub fn available_since(&self) -> u64 {
        self.healthy_since.load(Relaxed).max(self.ejected_until.load(Relaxed))
    }

    pub fn active_requests(&self) -> u32 {
        self.usage.active.load(Relaxed)
    }

    pub fn record_success(&self) {
        // A write would take the cache line from the other threads.
        if self.failures.load(Relaxed) > 0 {
            self.failures.store(0, Relaxed);
        }
    }

    /// Returns the number of consecutive failures.
    pub fn record_failure(&self) -> u32 {
        self.usage.failures.fetch_add(1, Relaxed);
        self.failures.fetch_add(1, Relaxed).saturating_add(1)
    }

    pub fn eject(&self, until: u64) {
        self.ejected_until.store(until, Relaxed);
        self.connection_epoch.fetch_add(1, Relaxed);
    }

    pub fn connection_epoch(&self) -> u64 {
        self.connection_epoch.load(Relaxed)
    }
}
