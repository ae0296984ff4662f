//! Node leases. A node needs a lease to run guests that are restarted elsewhere when it is lost.
//! This module has the pure arithmetic and the timing constants that node and leader share.
//!
//! ```text
//! node:    requests ────── fence deadline: guests are frozen ── the lease ends
//! leader:       grants ──────────────────────────────────────── lost, after a margin for drift
//! ```
//!
//! The node counts from its request, the leader from its response, which is later. The timing
//! tolerates 1 % clock drift.

use std::time::Duration;

use crate::units::Seconds;

/// The length of a lease that states none, as before cluster version 6.
pub const UNSTATED_LENGTH: Seconds = Seconds(5);
/// How often a node renews its lease.
pub const RENEWAL: Duration = Duration::from_millis(500);
/// A node that is silent for this long is suspect and receives no new VMs.
pub const SUSPECT_AFTER: Duration = Duration::from_secs(2);

/// Guests are frozen or killed this long before the lease expires, so that they stop in time.
pub const FENCE_MARGIN: Duration = Duration::from_millis(700);
/// Grace period for a daemon restart: guests keep running, and the cluster waits for the node.
pub const RESTART_GRACE: Seconds = Seconds(120);

/// The leader's consent to a renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// See [`Lease::number`].
    pub number: u64,
    pub length: Seconds,
    /// How much longer HA is suspended. The node may extend its lease by this much, once it has
    /// recorded that in the store.
    pub suspension: Option<Seconds>,
}

/// A node's lease. Times count from host boot and include suspend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// Incremented each time the node is lost. Work started under another number must stop.
    pub number: u64,
    pub until: Duration,
}

impl Lease {
    /// The lease that results from a request sent at time `sent`.
    pub fn requested_at(number: u64, sent: Duration, length: Seconds) -> Self {
        Self { number, until: sent + Duration::from_secs(length.0) }
    }

    /// The fence deadline: guests that run under this lease are stopped from this time on.
    pub fn fence_deadline(&self) -> Duration {
        self.until.saturating_sub(FENCE_MARGIN)
    }

    /// Whether guests may run.
    pub fn holds(&self, now: Duration) -> bool {
        now < self.fence_deadline()
    }
}

/// How long to wait until a period measured on another clock has certainly expired.
pub fn with_clock_drift(period: Duration) -> Duration {
    period + period * 3 / 100
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_counts_from_its_request() {
        let lease = Lease::requested_at(1, Duration::from_secs(10), Seconds(5));
        assert!(lease.holds(Duration::from_millis(14_299)));
        assert!(!lease.holds(Duration::from_millis(14_300)), "guests need time to stop");
        assert_eq!(lease.until, Duration::from_secs(15));
    }

    #[test]
    fn drift_margin_covers_slow_and_fast_clocks() {
        for period in [Duration::from_secs(5), Duration::from_mins(2)] {
            let (slow, fast) = (period * 101 / 100, with_clock_drift(period) * 99 / 100);
            assert!(slow < fast, "{slow:?} {fast:?}");
        }
    }
}
