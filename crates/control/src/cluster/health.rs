//! Node failure detection on the leader. Every node renews its lease twice a second.
//!
//! ```text
//!  ready ── silent ──▶ suspect ── silent for longer than its lease ──▶ lost
//!    ▲                    │                                              │
//!    └───── renewal ──────┴────── renewal: ready is committed first ─────┘
//! ```
//!
//! A node recorded as lost has no lease, and gets none until the store records it as ready. Code
//! that moves its VMs therefore only needs to require that this record is unchanged.
//!
//! A node that extends its lease first records that as an absence (`node#absence`). It is not
//! declared lost until that period has also expired.
//!
//! Each leader starts with an empty [`LeaseTable`] and writes a [`tenure`] record. Every health
//! change requires that record, so changes from a deposed leader are rejected. No node is declared
//! lost until the longest earlier lease has run out under the new leader, because the previous one
//! may have granted leases until the end.

mod state_condition;
mod tenure;
mod unreachable_leader;

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_model::cluster::lease::{Grant, SUSPECT_AFTER, with_clock_drift};
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::{Level, Member, Node, Object, Result, Seconds, Time, key};
use novacron_store::{Key, Precondition, Record, Revision, Snapshot, Txn, object};

use self::state_condition::Reception;
use self::tenure::LeaseLengths;
pub use self::tenure::start_tenure;
use super::ha_suspension::{self, Countdown};
use super::settings;
use crate::admission::require_unchanged_record;
use crate::events::{self, CONTROL, EventDraft};
use crate::index::{self, OPEN, row};

/// After a loss of quorum, a node has this many HA timeouts to return. The outage has probably cut
/// it off too, and its guests are frozen rather than gone.
pub(crate) const TIMEOUTS_TO_RETURN: u64 = 2;

/// Status section of a node.
pub(crate) const HEALTH: &str = "health";
/// Status section in which a node's agent announces its absence.
pub(crate) const ABSENCE: &str = "absence";

/// One leader's in-memory lease state for all nodes. Times use its monotonic clock.
#[derive(Debug)]
pub struct LeaseTable {
    tenure: Revision,
    lengths: LeaseLengths,
    started: Duration,
    /// When the last loss of quorum ended.
    quorum_returned: Option<Duration>,
    /// When the nodes last seemed unable to reach this leader.
    unreachable_at: Option<Duration>,
    has_tried_to_resign: bool,
    nodes: BTreeMap<String, NodeLease>,
    pub suspensions: Countdown,
}

#[derive(Debug, Default)]
struct NodeLease {
    /// When the node last requested a renewal.
    last_renewal: Option<Duration>,
    /// The revision of the node's absence record, and when it was first seen.
    absent: Option<(Revision, Duration)>,
    /// The node was declared lost; that may not be committed yet.
    declared_lost: bool,
    /// Absent for a node of a release that does not say it.
    reception: Option<Reception>,
}

/// A change of one node's health state, ready to commit.
#[derive(Debug)]
pub struct HealthChange {
    pub node: String,
    pub state: NodeState,
    pub txn: Txn,
}

impl LeaseTable {
    /// Creates the lease state for the tenure that began at this revision, which `state` includes.
    pub fn new(state: &Snapshot, tenure: Revision, now: Duration) -> Result<Self> {
        Ok(Self {
            tenure,
            lengths: LeaseLengths::read(state)?,
            started: now,
            quorum_returned: None,
            unreachable_at: None,
            has_tried_to_resign: false,
            nodes: BTreeMap::new(),
            suspensions: Countdown::default(),
        })
    }

    /// Whether this is the newest tenure.
    pub fn is_current(&self, state: &Snapshot) -> bool {
        state.get(tenure::KEY).is_some_and(|record| record.revision == self.tenure)
    }

    /// Whether the leases of all earlier tenures have run out.
    pub fn has_waited(&self, now: Duration) -> bool {
        now >= expiry(self.started, self.lengths.longest)
    }

    /// Whether the leader must start another tenure.
    pub fn is_outdated(&self, state: &Snapshot, now: Duration) -> bool {
        let LeaseLengths { granted, longest } = self.lengths;
        !self.is_current(state)
            || granted != settings::read(state).ha_timeout_seconds
            || (longest > granted && self.has_waited(now))
    }

    /// Records when a loss of quorum ended.
    pub fn quorum_returned_at(&mut self, time: Option<Duration>) {
        self.quorum_returned = time;
    }

    /// Handles a lease renewal. Call it only after a quorum has confirmed leadership since the
    /// request arrived. Returns `None` if the store must first record the node as ready.
    pub fn renew_lease(&mut self, state: &Snapshot, node: &str, now: Duration) -> Option<Grant> {
        let lease = self.nodes.entry(node.to_owned()).or_default();
        lease.last_renewal = Some(now);

        // The VMs of a lost node may be starting elsewhere, so it must not resume their guests.
        let node_key = key::object::<Node>(None, node);
        state.get(&node_key)?;
        let health: Option<Health> = object::section(state, &node_key, HEALTH).ok()?;
        let lost = health.as_ref().is_some_and(|health| health.state == NodeState::Lost);
        if lost || lease.declared_lost {
            return None;
        }

        Some(Grant {
            number: health.map_or(0, |health| health.losses),
            length: self.lengths.granted,
            suspension: self.suspensions.remaining(state, now),
        })
    }

    /// Returns the health changes that are due. `leader` is the leader's node, which is always
    /// ready. `now` is the monotonic time that leases use; `time` is the wall clock, for
    /// timestamps.
    ///
    /// This also changes the table: a node that is found to be lost is refused lease renewals at
    /// once, before the caller commits the change. The refusal lasts until a change to `Ready` is
    /// committed and passed to [`Self::mark_committed`].
    pub fn evaluate_health(
        &mut self,
        state: &Snapshot,
        leader: &str,
        now: Duration,
        time: Time,
    ) -> Vec<HealthChange> {
        let prefix = key::prefix::<Node>(None);
        let records: Vec<&Record> = state.scan(&prefix, &prefix).collect();

        // A node's records are adjacent in key order. They are decoded in full only if the cheap
        // check does not find the node healthy.
        let mut changes = Vec::new();
        for node_records in
            records.chunk_by(|one, next| one.key.object_key() == next.key.object_key())
        {
            let name = &node_records[0].key.object_key()[prefix.len()..];
            if self.is_healthy(state, name, node_records, now) {
                continue;
            }

            // A node that cannot be decoded keeps its health, and does not hold up the others. A
            // node whose agent has never reported is not monitored.
            let Ok(Some(node)) = object::assemble::<Node>(node_records) else { continue };
            if node.status.report.is_some() {
                changes.extend(self.health_change(state, &node, leader, now, time));
            }
        }
        changes
    }

    /// Fast path: whether a member is ready and has renewed recently. Nearly all nodes are, and
    /// their reports need not be decoded.
    fn is_healthy(
        &self,
        state: &Snapshot,
        node: &str,
        node_records: &[&Record],
        now: Duration,
    ) -> bool {
        let Some(lease) = self.nodes.get(node) else { return false };
        let Some(last_renewal) = lease.last_renewal else { return false };
        if lease.declared_lost || now.saturating_sub(last_renewal) >= SUSPECT_AFTER {
            return false;
        }

        // An absence takes the slow path, which notes when it was first seen.
        let is_ready = |record: &&Record| match record.key.section() {
            Some(HEALTH) => serde_json::from_str::<Health>(record.value.get())
                .is_ok_and(|health| health.state == NodeState::Ready),
            section => section != Some(ABSENCE),
        };
        node_records.iter().all(is_ready) && state.get(&key::object::<Member>(None, node)).is_some()
    }

    /// Decides a node's state, and returns the change to commit, if any. A node whose member record
    /// cannot be read keeps its state. `now` is monotonic; `time` is the wall clock, for
    /// timestamps.
    ///
    /// A loss is also noted in the table, which blocks the node's lease renewals.
    fn health_change(
        &mut self,
        state: &Snapshot,
        node: &Object<Node>,
        leader: &str,
        now: Duration,
        time: Time,
    ) -> Option<HealthChange> {
        let before = node.status.health.clone();
        let previous = before.as_ref().map_or(NodeState::Ready, |health| health.state);
        let node_state = if node.name() == leader {
            NodeState::Ready
        } else if object::get::<Member>(state, None, node.name()).ok()?.is_some() {
            let deadline = self.deadline(state, node, now);
            self.next_state(node.name(), previous, now, deadline)
        } else if node.status.report.as_ref().is_some_and(|report| report.simulated) {
            // A simulated node is not a member, so its lack of a member record means nothing.
            return None;
        } else {
            // The node comes from a restored backup of another cluster; its state is unknown.
            NodeState::Unknown
        };

        // A transaction that declares the node lost may still be in flight. It requires an
        // unchanged health record, so writing `ready` again keeps it from committing later.
        let lease = self.nodes.entry(node.name().to_owned()).or_default();
        let must_revoke_loss = lease.declared_lost && node_state == NodeState::Ready;
        if node_state == previous && !must_revoke_loss {
            return None;
        }

        // Losses are numbered, so that a fence applies to only one of them.
        let mut losses = before.map_or(0, |health| health.losses);
        if node_state == NodeState::Lost {
            // Renewals are refused from now on, so that no lease is valid when the loss commits.
            lease.declared_lost = true;
            losses += 1;
        }

        let health = Health { state: node_state, since: time, losses };
        match self.health_txn(state, node, &health, time) {
            Ok(txn) => Some(HealthChange { node: node.name().to_owned(), state: node_state, txn }),
            Err(error) => {
                tracing::warn!(%error, node = node.name(), "cannot update node health");
                None
            }
        }
    }

    /// The monotonic time at which the node is declared lost if it does not renew its lease;
    /// `Duration::MAX` while a suspension of HA protects it.
    ///
    /// Also records in the table when this leader first saw the node's latest lease extension.
    fn deadline(&mut self, state: &Snapshot, node: &Object<Node>, now: Duration) -> Duration {
        // Both this leader's last lease and any lease of an earlier leader must have run out. An
        // earlier leader may have granted one of the `longest` length just before this one started.
        let LeaseLengths { granted, longest } = self.lengths;
        let lease = self.nodes.entry(node.name().to_owned()).or_default();
        let last_renewal = lease.last_renewal.unwrap_or(self.started);
        let mut deadline = expiry(last_renewal, granted).max(expiry(self.started, longest));

        // A machine that is known to be off gets none of the extensions below.
        if node.status.is_fenced_in_advance() {
            return deadline;
        }

        // A node that has not renewed since the cluster regained its quorum was probably cut off by
        // the same outage, so it gets extra time to reconnect.
        if let Some(returned) = self.quorum_returned
            && lease.last_renewal.is_none_or(|renewal| renewal < returned)
        {
            deadline = deadline.max(expiry(returned, Seconds(granted.0 * TIMEOUTS_TO_RETURN)));
        }

        // While the nodes cannot reach this leader, their silence says nothing about them.
        if let Some(unreachable_at) = self.unreachable_at {
            deadline = deadline.max(expiry(unreachable_at, granted));
        }

        // An absence is a lease extension that the node has announced. It counts from when this
        // leader first saw that revision of the record, since wall clocks may be wrong.
        let record = state.get(&key::section(&key::object::<Node>(None, node.name()), ABSENCE));
        if let Some(absence) = node.status.absence
            && let Some(record) = record
        {
            let first_seen = match lease.absent {
                Some((revision, first_seen)) if revision == record.revision => first_seen,
                _ => now,
            };
            lease.absent = Some((record.revision, first_seen));
            deadline = deadline.max(expiry(first_seen, absence.seconds));
        }

        if ha_suspension::is_suspended(state) { Duration::MAX } else { deadline }
    }

    fn next_state(
        &self,
        node: &str,
        previous: NodeState,
        now: Duration,
        deadline: Duration,
    ) -> NodeState {
        let last_renewal = self.nodes.get(node).and_then(|lease| lease.last_renewal);
        let silence = now.saturating_sub(last_renewal.unwrap_or(self.started));

        if last_renewal.is_some() && silence < SUSPECT_AFTER {
            NodeState::Ready
        } else if now >= deadline {
            NodeState::Lost
        } else if previous == NodeState::Ready && silence >= SUSPECT_AFTER {
            NodeState::Suspect
        } else {
            previous
        }
    }

    /// Builds the transaction that stores a node's health with an event. Each new leader rewrites
    /// the tenure record. The transaction requires this leader's revision of that record, so it
    /// cannot commit after another leader has taken over.
    fn health_txn(
        &self,
        state: &Snapshot,
        node: &Object<Node>,
        health: &Health,
        now: Time,
    ) -> Result<Txn> {
        let node_key = key::object::<Node>(None, node.name());

        // `allow_when_store_full` lets this commit on a full disk, because a node that is marked as
        // lost gets no lease until its return is stored.
        let mut txn = Txn::new()
            .allow_when_store_full()
            .require(Precondition::At(Key::new(tenure::KEY), self.tenure))
            .require(Precondition::Present(Key::new(&node_key)));

        // `ABSENCE` is where a node announces an extension of its lease. A node that does so before
        // this commits must not be declared lost.
        for section in [HEALTH, ABSENCE] {
            require_unchanged_record(&mut txn, state, &key::section(&node_key, section));
        }

        // Fencing and the controllers find the lost nodes through this index row.
        let rows =
            if health.state == NodeState::Lost { vec![row(index::LOST, OPEN)] } else { Vec::new() };
        object::put_section(&mut txn, state, &node_key, HEALTH, health, rows)?;

        let name = node.name();
        let (level, kind, text) = match health.state {
            // `health_change` never changes a node to `Fenced` or `Maintenance`.
            NodeState::Ready | NodeState::Fenced | NodeState::Maintenance => {
                (Level::Info, "node.ready", format!("node \"{name}\" is responding again"))
            }
            NodeState::Suspect => {
                (Level::Warning, "node.suspect", format!("node \"{name}\" is not responding"))
            }
            NodeState::Lost => {
                let text = format!("node \"{name}\" is lost: its lease has expired");
                (Level::Error, "node.lost", text)
            }
            NodeState::Unknown => {
                let text = format!("node \"{name}\" is not a member of this cluster");
                (Level::Warning, "node.unknown", text)
            }
        };
        let object = Some(node.reference());
        events::note(&mut txn, now, EventDraft { actor: CONTROL, level, kind, object, text })?;
        Ok(txn)
    }

    /// Notes that a health change was committed, so earlier in-flight changes can no longer commit.
    pub fn mark_committed(&mut self, change: &HealthChange) {
        if change.state == NodeState::Ready
            && let Some(lease) = self.nodes.get_mut(&change.node)
        {
            lease.declared_lost = false;
        }
    }
}

/// When a period that another node measures from `start` has certainly ended.
fn expiry(start: Duration, length: Seconds) -> Duration {
    start + with_clock_drift(Duration::from_secs(length.0))
}
