//! The node's lease: its permission to run guests that are restarted elsewhere if the node is lost.
//!
//! ```text
//!  leader ◀── renew ── agent ── set ──▶ fencing watchdogs: kill guests when the lease expires
//!                        │
//!                        └── lease state ──▶ actors: start no such guest without a lease
//! ```
//!
//! An actor reads the lease *before* it reads the store, and its guest's vCPUs run only while that
//! same lease is valid. In between, it commits a transaction that requires the VM's placement to be
//! unchanged. So a guest that was started elsewhere in the meantime never starts running here,
//! however long the actor was delayed.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Handle;
use novacron_host::watchdog::FencingWatchdog;
use novacron_model::cluster::lease::{Lease, RENEWAL, RESTART_GRACE};
use novacron_model::cluster::node::PlannedRestart;
use novacron_model::{Error, Node as NodeKind, Result, Seconds, key};
use novacron_store::{CommitError, Key, Txn, object};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::cluster::stop_guests;
use crate::node::Node;
use crate::report;

/// Timeout for a renewal request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a refused renewal is retried, with the leader or its successor.
const RETRY_DELAY: Duration = Duration::from_millis(150);
/// How long an agent that is shutting down tries to extend the lease over its absence.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Status section of the node.
const ABSENT: &str = "absence";

/// The client that requests leases from the cluster's leader.
#[async_trait]
pub trait LeaseClient: Send + Sync + 'static {
    /// Requests a lease renewal.
    async fn renew(&self) -> RenewResponse;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewResponse {
    /// There is no other node that could start this one's guests.
    Alone,
    /// Valid for [`novacron_model::cluster::lease::LEASE`] from the time of the request. The value
    /// is the lease number; permissions under any other number are void.
    Granted(u64),
    /// There is no leader, it is unreachable, or it still considers this node lost.
    Refused,
}

/// The lease client and fencing watchdog of a node that may belong to a cluster.
#[derive(Clone)]
pub struct LeaseConfig {
    pub lessor: Arc<dyn LeaseClient>,
    pub watchdog: Arc<dyn FencingWatchdog>,
}

/// The node's lease state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseState {
    /// No other node could start this node's guests.
    Alone,
    Leased(Lease),
    Missing,
}

/// The node's lease state, as actors read it.
pub(crate) struct LeaseStates {
    leasing: Option<LeaseConfig>,
    now: watch::Sender<LeaseState>,
}

impl LeaseStates {
    pub fn new(leasing: Option<LeaseConfig>) -> Self {
        let initial = if leasing.is_some() { LeaseState::Missing } else { LeaseState::Alone };
        Self { leasing, now: watch::Sender::new(initial) }
    }

    pub fn now(&self) -> LeaseState {
        match (*self.now.borrow(), &self.leasing) {
            (LeaseState::Leased(lease), Some(leasing)) if !lease.holds(leasing.watchdog.now()) => {
                LeaseState::Missing
            }
            (lease_state, _) => lease_state,
        }
    }

    /// Checks that the lease under which a start was decided is still valid.
    pub fn check(&self, number: u64) -> Result<()> {
        match self.now() {
            LeaseState::Leased(lease) if lease.number == number => Ok(()),
            _ => Err(Error::unavailable("the node has lost contact with the cluster")),
        }
    }

    /// Registers the guest with the fencing watchdog, which kills it when the lease expires.
    pub async fn guard(&self, guest: &Handle) -> Result<()> {
        match &self.leasing {
            Some(leasing) => leasing.watchdog.guard(guest).await,
            None => Ok(()),
        }
    }

    pub async fn release(&self, guest: &Handle) -> Result<()> {
        match &self.leasing {
            Some(leasing) => leasing.watchdog.release(guest).await,
            None => Ok(()),
        }
    }

    pub fn guards(&self, guest: &Handle) -> bool {
        self.leasing.as_ref().is_some_and(|leasing| leasing.watchdog.guards(guest))
    }

    /// Whether the watchdog killed the guest because a lease expired.
    pub fn has_ended(&self, guest: &Handle) -> bool {
        self.leasing.as_ref().is_some_and(|leasing| leasing.watchdog.was_fenced(guest))
    }
}

/// Renews the lease until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(leasing) = node.config.leasing.clone() else { return };
    while !node.shutdown.is_cancelled() {
        let requested_at = leasing.watchdog.now();
        let response =
            timeout(TIMEOUT, leasing.lessor.renew()).await.unwrap_or(RenewResponse::Refused);
        let lease_state = apply_response(&node, &leasing, response, requested_at).await;
        // An expired lease counts as lacking, even if that has not been published yet.
        let before = node.leases.now();
        node.leases.now.send_replace(lease_state);
        if std::mem::discriminant(&before) != std::mem::discriminant(&lease_state) {
            tracing::info!(?lease_state, "node lease state changed");
            stop_guests::wake_all_vms(&node, &node.store.snapshot());
        }
        let delay = if response == RenewResponse::Refused { RETRY_DELAY } else { RENEWAL };
        tokio::select! {
            () = node.shutdown.cancelled() => {}
            () = sleep(delay) => {}
        }
    }
    if node.is_killed() {
        return;
    }
    match announce_restart(&node, &leasing).await {
        Err(error) if leasing.watchdog.is_needed() => {
            tracing::warn!(%error, "guests die with the lease unless the daemon returns in time");
        }
        Err(error) => tracing::info!(%error, "the cluster does not know that this stop is planned"),
        Ok(()) => {}
    }
}

/// Applies the response to a renewal requested at time `requested_at` and returns the new state.
async fn apply_response(
    node: &Node,
    leasing: &LeaseConfig,
    response: RenewResponse,
    requested_at: Duration,
) -> LeaseState {
    let (lease_state, lease) = match response {
        RenewResponse::Refused => return node.leases.now(),
        RenewResponse::Granted(number) => {
            let lease = Lease::requested_at(number, requested_at);
            (LeaseState::Leased(lease), lease)
        }
        // Guests that have not been released from the watchdog yet must not be killed.
        RenewResponse::Alone => (LeaseState::Alone, Lease::requested_at(0, requested_at)),
    };
    if (lease_state != LeaseState::Alone || leasing.watchdog.is_needed())
        && let Err(error) = leasing.watchdog.set(lease).await
    {
        tracing::warn!(%error, "cannot pass the lease to the fencing watchdogs");
        return node.leases.now();
    }
    clear_absence(node).await;
    lease_state
}

/// Clears the node's planned absence. The watchdogs now have a lease that no longer relies on it.
async fn clear_absence(node: &Node) {
    let (state, key) = (node.store.snapshot(), key::object::<NodeKind>(None, node.name()));
    let absence = Key::from(key::section(&key, ABSENT));
    if state.get(absence.as_str()).is_none() {
        return;
    }
    if let Err(error) = node.commit(Txn::new().delete(absence)).await {
        tracing::debug!(%error, "cannot clear the node's planned absence");
    }
}

/// Records that this stop is planned, which suspends power fencing. If guests depend on the lease,
/// it is extended, so that they keep running until the next daemon starts.
async fn announce_restart(node: &Node, leasing: &LeaseConfig) -> Result<()> {
    let LeaseState::Leased(lease) = node.leases.now() else { return Ok(()) };
    let seconds = if leasing.watchdog.is_needed() { RESTART_GRACE } else { Seconds(0) };
    let (requested_at, state) = (leasing.watchdog.now(), node.store.snapshot());
    let key = Key::from(key::object::<NodeKind>(None, node.name()));
    let own = object::expect::<NodeKind>(&state, None, node.name())?;
    if own.status.is_lost() {
        return Err(Error::unavailable("the node is marked as lost"));
    }
    let mut txn = report::section(&state, &key, ABSENT, &PlannedRestart { seconds })?;
    // If the leader is marking the node lost right now, only one of the two commits succeeds.
    txn.preconditions.push(report::unchanged(&state, &key::section(key.as_str(), "health")));
    let committed = timeout(RELEASE_TIMEOUT, node.commit(txn)).await;
    let timed_out = |_| CommitError::Unknown("the commit timed out".to_owned());
    let committed = committed.map_err(timed_out).flatten();
    committed.map_err(|error| Error::unavailable(error.to_string()))?;
    if seconds == Seconds(0) {
        return Ok(());
    }
    let until = requested_at + Duration::from_secs(seconds.0);
    // A lease that expired meanwhile must not be revived: its guests have been killed.
    node.leases.check(lease.number)?;
    leasing.watchdog.set(Lease { until, ..lease }).await
}
