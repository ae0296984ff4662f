//! Plans: the transaction that a planner wants committed, and when to run the planner again.

use novacron_model::{Result, Time};
use novacron_store::Txn;

/// The result of reconciling one object once.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Committed by the control loop; safely discarded if a precondition fails.
    pub txn: Option<Txn>,
    /// Reconcile again at this time even if nothing changes.
    pub wake: Option<Time>,
}

impl Plan {
    pub(crate) fn commit(txn: Txn) -> Self {
        let txn = if txn.is_empty() { None } else { Some(txn) };
        Self { txn, wake: None }
    }

    pub(crate) fn wake(time: Time) -> Self {
        Self { txn: None, wake: Some(time) }
    }

    /// Nothing to do and nothing to wait for.
    pub fn is_idle(&self) -> bool {
        self.txn.is_none() && self.wake.is_none()
    }

    /// Logs a planner's error and returns an idle plan instead.
    pub(crate) fn or_idle(object_key: &str, plan: Result<Self>) -> Self {
        plan.unwrap_or_else(|error| {
            tracing::warn!(%error, object_key, "planning failed");
            Self::default()
        })
    }
}
