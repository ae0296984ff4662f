//! The node's lease: its permission to run guests that are restarted elsewhere if the node is lost.
//!
//! ```text
//!  leader ◀── renew ── agent ── set ──▶ fencing watchdogs: stop guests when the lease expires
//!                        │
//!                        └── lease state ──▶ actors: start no such guest without a lease
//! ```
//!
//! An actor reads the lease *before* it reads the store, and its guest's vCPUs run only while that
//! same lease is valid. In between, it commits a transaction that requires the VM's placement to be
//! unchanged. So a guest that was started elsewhere in the meantime never starts running here,
//! however long the actor was delayed.

mod extension;

use std::mem::discriminant;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Handle;
use novacron_host::watchdog::{ExpiryAction, FencingWatchdog};
use novacron_model::cluster::lease::{Grant, Lease, RENEWAL, UNSTATED_LENGTH};
use novacron_model::{Error, Reason, Result, Seconds};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::stop_guests;
use crate::node::Node;

/// Timeout for a renewal request.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a refused renewal is retried, with the leader or its successor.
const RETRY_DELAY: Duration = Duration::from_millis(150);
/// A longer time without a grant counts as a loss of contact with the cluster.
const CONTACT_GAP: Duration = Duration::from_secs(30);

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
    /// Valid from the time of the request. Permissions under any other number are void.
    Granted(Grant),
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
    /// Notified when the lease is lost or regained.
    pub changed: Notify,
    contact: watch::Sender<Option<Contact>>,
}

/// A period in which a leader has kept granting leases.
#[derive(Clone, Copy)]
struct Contact {
    first_grant: Instant,
    last_grant: Instant,
}

impl LeaseStates {
    pub fn new(leasing: Option<LeaseConfig>) -> Self {
        let initial = if leasing.is_some() { LeaseState::Missing } else { LeaseState::Alone };
        Self {
            leasing,
            now: watch::Sender::new(initial),
            changed: Notify::new(),
            contact: watch::Sender::new(None),
        }
    }

    /// For how long the node has been in contact with a leader; zero if it is not.
    pub fn time_in_contact(&self) -> Duration {
        self.current_contact().map_or(Duration::ZERO, |contact| contact.first_grant.elapsed())
    }

    fn current_contact(&self) -> Option<Contact> {
        self.contact.borrow().filter(|contact| contact.last_grant.elapsed() < CONTACT_GAP)
    }

    fn record_grant(&self) {
        let last_grant = Instant::now();
        let first_grant = self.current_contact().map_or(last_grant, |contact| contact.first_grant);
        self.contact.send_replace(Some(Contact { first_grant, last_grant }));
    }

    pub fn now(&self) -> LeaseState {
        match (*self.now.borrow(), &self.leasing) {
            (LeaseState::Leased(lease), Some(leasing)) if !lease.holds(leasing.watchdog.now()) => {
                LeaseState::Missing
            }
            (lease_state, _) => lease_state,
        }
    }

    /// Marks a change at each renewal, and whenever the lease is lost or cut short.
    pub fn subscribe(&self) -> watch::Receiver<LeaseState> {
        self.now.subscribe()
    }

    /// Checks that the lease under which a start was decided is still valid.
    pub fn check(&self, number: u64) -> Result<()> {
        match self.now() {
            LeaseState::Leased(lease) if lease.number == number => Ok(()),
            _ => Err(lease_lost()),
        }
    }

    /// Registers the guest with the fencing watchdog, which stops it when the lease expires.
    pub async fn guard(&self, guest: &Handle, action: ExpiryAction) -> Result<()> {
        match &self.leasing {
            Some(leasing) => leasing.watchdog.guard(guest.into(), action).await,
            None => Ok(()),
        }
    }

    pub async fn release(&self, guest: &Handle) -> Result<()> {
        match &self.leasing {
            Some(leasing) => leasing.watchdog.release(guest.into()).await,
            None => Ok(()),
        }
    }

    /// Kills a guest, and does not wait for its process to exit.
    pub async fn kill(&self, guest: &Handle, reason: &'static str) -> Result<()> {
        let leasing = self.leasing.as_ref();
        let leasing = leasing.ok_or_else(|| Error::unsupported("the node has no watchdog"))?;
        leasing.watchdog.kill(guest.into(), reason).await
    }

    pub fn guards(&self, guest: &Handle) -> bool {
        self.leasing.as_ref().is_some_and(|leasing| leasing.watchdog.guards(guest.into()))
    }

    /// Why the guest was killed after a lease had expired, if it was. The text may be empty.
    pub fn kill_reason(&self, guest: &Handle) -> Option<String> {
        self.leasing.as_ref()?.watchdog.kill_reason(guest.into())
    }
}

/// The only writer of the lease that the watchdogs and the actors see.
struct LeaseWriter<'a> {
    node: &'a Arc<Node>,
    leasing: &'a LeaseConfig,
    parts: Mutex<LeaseParts>,
    /// How much longer HA is suspended, according to the last grant.
    suspension: watch::Sender<Option<Seconds>>,
}

#[derive(Default)]
struct LeaseParts {
    granted: Option<Lease>,
    is_alone: bool,
    /// A longer lease, which the node's stored absence covers.
    extension: Option<Lease>,
    /// Until when the extension is needed. That is before its end if a suspension was cut short.
    needed_until: Duration,
}

/// Renews the lease until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    let Some(leasing) = node.config.leasing.clone() else { return };
    let writer = LeaseWriter {
        node: &node,
        leasing: &leasing,
        parts: Mutex::default(),
        suspension: watch::Sender::new(None),
    };

    // Commits can take longer than a lease, so renewals never wait for one.
    let work = async { tokio::join!(writer.renew_forever(), writer.follow_suspensions()) };
    node.shutdown.run_until_cancelled(work).await;
    if node.is_killed() {
        return;
    }

    match writer.announce_restart().await {
        Err(error) if leasing.watchdog.is_needed() => {
            tracing::warn!(%error, "guests stop with the lease unless the daemon returns in time");
        }
        Err(error) => tracing::info!(%error, "the cluster does not know that this stop is planned"),
        Ok(()) => {}
    }
}

impl LeaseWriter<'_> {
    async fn renew_forever(&self) {
        loop {
            let requested_at = self.leasing.watchdog.now();
            let renewal = timeout(TIMEOUT, self.leasing.lessor.renew());
            let response = renewal.await.unwrap_or(RenewResponse::Refused);
            if let Err(error) = self.apply(response, requested_at).await {
                tracing::warn!(%error, "cannot pass the lease to the fencing watchdogs");
            }

            let delay = if response == RenewResponse::Refused { RETRY_DELAY } else { RENEWAL };
            sleep(delay).await;
        }
    }

    /// Applies the response to a renewal that was requested at `requested_at`.
    async fn apply(&self, response: RenewResponse, requested_at: Duration) -> Result<()> {
        let grant = match response {
            RenewResponse::Granted(grant) => grant,
            // Guests that have not been released from the watchdogs yet must keep running.
            RenewResponse::Alone => Grant { number: 0, length: UNSTATED_LENGTH, suspension: None },
            RenewResponse::Refused => {
                self.set_state(self.node.leases.now());
                return Ok(());
            }
        };
        self.node.leases.record_grant();

        let mut parts = self.parts.lock().await;
        parts.granted = Some(Lease::requested_at(grant.number, requested_at, grant.length));
        parts.is_alone = response == RenewResponse::Alone;
        self.publish(&parts).await?;
        self.suspension.send_replace(grant.suspension);
        Ok(())
    }

    /// Passes the lease to the watchdogs, and only then to the actors.
    async fn publish(&self, parts: &LeaseParts) -> Result<()> {
        let Some(granted) = parts.granted else { return Ok(()) };
        let mut lease = granted;
        if let Some(extension) = parts.extension
            && extension.number == granted.number
        {
            lease.until = extension.until.max(granted.until);
        }

        if !parts.is_alone || self.leasing.watchdog.is_needed() {
            self.leasing.watchdog.set(lease).await?;
        }
        self.set_state(if parts.is_alone { LeaseState::Alone } else { LeaseState::Leased(lease) });
        Ok(())
    }

    fn set_state(&self, new: LeaseState) {
        // An expired lease counts as missing, even if that has not been published yet.
        let current = self.node.leases.now();
        let published = self.node.leases.now.send_replace(new);

        let differs = |old: LeaseState| discriminant(&old) != discriminant(&new);
        if differs(current) || differs(published) {
            tracing::info!(lease_state = ?new, "node lease state changed");
            self.node.leases.changed.notify_one();
            stop_guests::wake_all_vms(self.node, &self.node.store.snapshot());
        }
    }
}

/// The error of an effect whose lease has ended since it was decided.
pub(crate) fn lease_lost() -> Error {
    Error::unavailable("the node has lost contact with the cluster").with_reason(Reason::LeaseLost)
}
