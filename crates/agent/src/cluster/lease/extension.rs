//! Extends the node's lease over a restart of its daemon or a suspension of HA.
//!
//! The leader waits for a node for as long as its stored absence says. So the absence is committed
//! before the lease is extended, and deleted only after the lease is short again.

use std::time::Duration;

use novacron_model::cluster::lease::{Lease, RESTART_GRACE};
use novacron_model::cluster::node::PlannedRestart;
use novacron_model::{Error, Node, Result, Seconds, key};
use novacron_store::{Key, Txn, object};
use tokio::time::timeout;

use super::{LeaseState, LeaseWriter};
use crate::report;

/// Status section of the node.
const ABSENCE: &str = "absence";
/// How long an agent that is shutting down tries to extend the lease over its absence.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
/// An extension that ends less than this before the suspension is not repeated.
const TOLERANCE: Duration = Duration::from_secs(3);

impl LeaseWriter<'_> {
    /// After each grant, makes the lease as long as the suspension of HA, if there is one.
    pub(super) async fn follow_suspensions(&self) {
        let mut grants = self.suspension.subscribe();
        while grants.changed().await.is_ok() {
            let suspension = *grants.borrow_and_update();
            let result = match suspension {
                Some(seconds) if self.leasing.watchdog.is_needed() => {
                    self.extend(PlannedRestart { seconds, is_suspension: true }).await
                }
                _ => self.shorten().await,
            };
            if let Err(error) = result {
                tracing::debug!(%error, "cannot change the node's absence; retrying");
            }
        }
    }

    /// Records that this stop is planned, which suspends power fencing. If guests depend on the
    /// lease, it is extended, so that they keep running until the next daemon starts.
    pub(super) async fn announce_restart(&self) -> Result<()> {
        if !matches!(self.node.leases.now(), LeaseState::Leased(_)) {
            return Ok(());
        }

        let seconds = if self.leasing.watchdog.is_needed() { RESTART_GRACE } else { Seconds(0) };
        let absence = PlannedRestart { seconds, is_suspension: false };

        // The first commit loses against one that was still in flight when the shutdown began.
        let announce = async {
            match self.extend(absence).await {
                Ok(()) => Ok(()),
                Err(_) => self.extend(absence).await,
            }
        };
        let announced = timeout(ANNOUNCE_TIMEOUT, announce).await;
        announced.map_err(|_| Error::unavailable("the commit timed out"))?
    }

    /// Extends the lease over an absence: a restart of the daemon, or a suspension of HA. Does
    /// nothing without a lease.
    ///
    /// The stored absence tells the leader how long not to mark this node as lost. It is committed
    /// before the local lease is extended, so that no guest outlasts the leader's wait.
    ///
    /// `self.parts` holds the granted lease and its extension. It is unlocked during the commit,
    /// because renewals need it and a commit can outlast the lease. Calls still never overlap: a
    /// restart is announced only after `follow_suspensions` has ended.
    async fn extend(&self, absence: PlannedRestart) -> Result<()> {
        let LeaseState::Leased(lease) = self.node.leases.now() else { return Ok(()) };
        let now = self.leasing.watchdog.now();
        let needed_until = now + Duration::from_secs(absence.seconds.0);

        let mut lease_parts = self.parts.lock().await;
        // The absence is covered if this lease, not an earlier one, is extended far enough.
        let current = lease_parts.extension.filter(|current| current.number == lease.number);
        let is_covered = current.is_some() && needed_until <= lease_parts.needed_until + TOLERANCE;

        // A covered suspension needs no commit. A restart always does, because its record keeps the
        // cluster from powering off the silent node.
        if is_covered && absence.is_suspension {
            // If the suspension was shortened, remember its earlier end, so that prolonging it
            // again causes a commit. The HA status lists this node as unprotected while its stored
            // absence predates the last time that a suspension was prolonged.
            lease_parts.needed_until = lease_parts.needed_until.min(needed_until);
            return Ok(());
        }
        drop(lease_parts);

        // The new absence replaces the stored one, so it must also cover what is left of the
        // current extension, rounded up.
        let remaining_seconds =
            current.map_or(0, |current| current.until.saturating_sub(now).as_secs() + 1);
        let seconds = absence.seconds.max(Seconds(remaining_seconds));
        let extension = Lease::requested_at(lease.number, now, seconds);
        self.commit_absence(PlannedRestart { seconds, ..absence }).await?;

        // A lease that has expired meanwhile must be renewed, not revived.
        let mut lease_parts = self.parts.lock().await;
        self.node.leases.check(lease.number)?;
        lease_parts.extension = Some(extension);
        lease_parts.needed_until = needed_until;
        self.publish(&lease_parts).await?;
        drop(lease_parts);

        let reason = if absence.is_suspension { "HA is suspended" } else { "the daemon stops" };
        tracing::info!(seconds = seconds.0, reason, "announced the node's absence");
        Ok(())
    }

    async fn commit_absence(&self, absence: PlannedRestart) -> Result<()> {
        let state = self.node.store.snapshot();
        if object::expect::<Node>(&state, None, self.node.name())?.status.is_lost() {
            return Err(Error::unavailable("the node is marked as lost"));
        }

        let node_key = Key::from(key::object::<Node>(None, self.node.name()));
        let txn = report::section(&state, &node_key, ABSENCE, &absence)?;

        // If the leader is marking the node lost right now, only one of the two commits succeeds.
        // And a delayed commit must not replace a longer absence.
        let unchanged =
            |section: &str| report::unchanged(&state, &key::section(node_key.as_str(), section));
        self.commit(txn.require(unchanged("health")).require(unchanged(ABSENCE))).await
    }

    /// Returns to the lease that the leader has granted, and then deletes the stored absence.
    async fn shorten(&self) -> Result<()> {
        let state = self.node.store.snapshot();
        let absence = key::section(&key::object::<Node>(None, self.node.name()), ABSENCE);
        if state.get(&absence).is_none() {
            return Ok(());
        }

        let mut lease_parts = self.parts.lock().await;
        lease_parts.extension = None;
        self.publish(&lease_parts).await?;
        drop(lease_parts);

        // A delayed commit must not delete a later absence.
        let txn = Txn::new().require(report::unchanged(&state, &absence)).delete(absence);
        self.commit(txn).await?;
        tracing::info!("the node's absence has ended; its lease has the normal length");
        Ok(())
    }

    /// Guests depend on these commits, so they are allowed on a full disk.
    async fn commit(&self, txn: Txn) -> Result<()> {
        let committed = self.node.commit(txn.allow_when_store_full()).await;
        committed.map_err(|error| Error::unavailable(error.to_string()))
    }
}
