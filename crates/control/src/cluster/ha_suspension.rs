//! Suspensions of HA, for planned work that cuts nodes off or takes the quorum away.
//!
//! ```text
//!  record ─▶ grants name the time left ─▶ each node commits its absence ─▶ and extends its lease
//!  no record ─▶ each node shortens its lease ─▶ and deletes its absence
//! ```
//!
//! Safety rests on the absences alone: the leader waits for a node until its absence is deleted or
//! has run out. The records only ask for them, and keep silent nodes from being marked as lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use novacron_model::cluster::ha::{HaStatus, HaSuspension, SUSPENSION_MAX, SuspendHaRequest};
use novacron_model::cluster::lease::RESTART_GRACE;
use novacron_model::{Error, Level, Node, Object, Result, Seconds, Time, Vm, key};
use novacron_store::version::FROZEN_GUESTS;
use novacron_store::{Key, Precondition, Put, Revision, Snapshot, Txn, object};

use super::member::version;
use super::settings;
use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::compute::vm;
use crate::events::{self, CONTROL, EventDraft};

const PREFIX: &str = "ha-suspension/";
/// The suspension that a user has asked for.
const REQUESTED: &str = "ha-suspension/requested";
/// Rewritten whenever HA is suspended for longer than before. Older absences do not cover that.
const PROLONGED: &str = "ha-prolonged/last";
/// A node does not extend its lease again for a smaller change.
const PROLONGATION_MIN: Seconds = Seconds(5);
/// How often the leader records the time that is left, from which its successor continues.
const CHECKPOINT_INTERVAL: Duration = Duration::from_mins(1);
/// Long enough for a slow server to reboot. Nothing can fail over while the quorum is missing, and
/// the node ends the suspension when it returns.
const RESTART_SUSPENSION: Seconds = Seconds(30 * 60);

/// Lists the suspensions of HA, which turn failover off during planned work. A suspension asks each
/// node to extend its lease, so that its HA guests keep running while it cannot reach the leader.
/// The result also lists the nodes that have done so, and those that have yet to.
pub fn status(state: &Snapshot) -> Result<HaStatus> {
    let mut suspensions = Vec::new();
    for record in state.scan(PREFIX, PREFIX) {
        suspensions.extend(state.read::<HaSuspension>(record.key.as_str())?);
    }

    // `absence` holds the length of a node's lease extension. An extension of any length counts,
    // unless the node has been declared lost.
    let extended = object::iter::<Node>(state, None)
        .filter(|node| node.status.absence.is_some_and(|absence| absence.seconds > Seconds(0)))
        .filter(|node| !node.status.is_lost());
    let extended_nodes: Vec<String> = extended.map(|node| node.name().to_owned()).collect();

    // During a suspension, a node is unprotected if it has guests that need a lease, and no
    // extension that covers the rest of the longest suspension. So a node with too short an
    // extension is in both lists.
    let mut unprotected =
        if suspensions.is_empty() { BTreeSet::new() } else { nodes_with_leased_guests(state) };
    let remaining = suspensions.iter().map(|suspension| suspension.remaining_seconds).max();
    for node in object::iter::<Node>(state, None) {
        if is_protected(state, &node, remaining.unwrap_or_default()) {
            unprotected.remove(node.name());
        }
    }

    Ok(HaStatus {
        timeout_seconds: settings::read(state).ha_timeout_seconds,
        suspensions,
        unprotected_nodes: unprotected.into_iter().collect(),
        extended_nodes,
    })
}

/// Whether the node's extension lasts for the suspension, and not just for an earlier, shorter one.
fn is_protected(state: &Snapshot, node: &Object<Node>, remaining: Seconds) -> bool {
    let revision = |key: &str| state.get(key).map(|record| record.revision);
    let absence = key::section(&key::object::<Node>(None, node.name()), "absence");
    if revision(&absence) < revision(PROLONGED) {
        return false;
    }

    // The recorded time that is left may be out of date by this much.
    let tolerance = CHECKPOINT_INTERVAL.as_secs() + 5;
    let extension = node.status.absence.map_or(0, |absence| absence.seconds.0);
    extension > 0 && extension + tolerance >= remaining.0
}

pub fn is_suspended(state: &Snapshot) -> bool {
    state.scan(PREFIX, PREFIX).next().is_some()
}

/// The nodes that are not lost, and have a guest that runs only under a lease.
pub fn nodes_with_leased_guests(state: &Snapshot) -> BTreeSet<String> {
    let leased = object::iter::<Vm>(state, None)
        .filter(|vm| vm::is_live(vm) && vm.status.runtime.iter().any(|runtime| runtime.leased));
    let mut nodes: BTreeSet<String> =
        leased.filter_map(|vm| Some(vm::node(&vm)?.to_string())).collect();

    nodes.retain(|name| {
        // A node that cannot be decoded may still run its guests.
        let Ok(node) = object::get::<Node>(state, None, name) else { return true };
        node.is_some_and(|node| !node.status.is_lost())
    });
    nodes
}

/// Starts the users' suspension, or gives it a new end.
pub fn suspend(request: &Request<'_>, body: SuspendHaRequest) -> Result<Admitted> {
    version::require(request.state, FROZEN_GUESTS, "suspending HA")?;
    let duration = body.duration_seconds;
    if duration == Seconds(0) || duration > SUSPENSION_MAX {
        let message = "a suspension must last between one second and one day";
        return Err(Error::invalid("duration_seconds", message));
    }

    let mut txn = put(REQUESTED, request.actor, duration, request.now)?;
    require_unchanged_record(&mut txn, request.state, REQUESTED);

    let end = request.now.plus(duration);
    let ends_earlier = |old: &HaSuspension| old.expires_at.plus(PROLONGATION_MIN) < end;
    if status(request.state)?.suspensions.iter().all(ends_earlier) {
        txn.puts.push(Put::json(Key::new(PROLONGED), &end)?);
    }

    let text = format!("HA is suspended for {} s: no VM fails over", duration.0);
    add_event(&mut txn, request.actor, "cluster.ha_suspended", text, request.now)?;
    Ok(Admitted::done(txn))
}

/// Ends all suspensions.
pub fn resume(request: &Request<'_>) -> Result<Admitted> {
    let mut txn = Txn::new().allow_when_store_full();
    for record in request.state.scan(PREFIX, PREFIX) {
        require_unchanged_record(&mut txn, request.state, record.key.as_str());
        txn.deletes.push(record.key.clone());
    }

    if !txn.is_empty() {
        let text = "HA is resumed".to_owned();
        add_event(&mut txn, request.actor, "cluster.ha_resumed", text, request.now)?;
    }
    Ok(Admitted::done(txn))
}

/// Suspends HA for the restart of a voter without which there is no quorum.
pub fn suspend_for_restart(node: &str, now: Time) -> Result<Txn> {
    let actor = format!("node {node}");
    let mut txn = put(&restart_key(node), &actor, RESTART_SUSPENSION, now)?;
    let text = format!("HA is suspended while node \"{node}\" restarts: the quorum needs it");
    add_event(&mut txn, &actor, "cluster.ha_suspended", text, now)?;
    Ok(txn)
}

/// Ends that suspension. The transaction is empty if there is none.
pub fn resume_after_restart(state: &Snapshot, node: &str, now: Time) -> Result<Txn> {
    let key = restart_key(node);
    if state.get(&key).is_none() {
        return Ok(Txn::new());
    }

    let mut txn = Txn::new().allow_when_store_full().delete(key);
    let text = format!("node \"{node}\" has restarted, which ends its suspension of HA");
    add_event(&mut txn, &format!("node {node}"), "cluster.ha_resumed", text, now)?;
    Ok(txn)
}

fn restart_key(node: &str) -> String {
    format!("{PREFIX}restart/{node}")
}

fn put(key: &str, requested_by: &str, remaining: Seconds, now: Time) -> Result<Txn> {
    let suspension = HaSuspension {
        requested_by: requested_by.to_owned(),
        remaining_seconds: remaining,
        expires_at: now.plus(remaining),
    };

    // Guests depend on it, so it is allowed on a full disk.
    let mut txn = Txn::new().allow_when_store_full();
    txn.puts.push(Put::json(Key::new(key), &suspension)?);
    Ok(txn)
}

fn add_event(txn: &mut Txn, actor: &str, kind: &str, text: String, now: Time) -> Result<()> {
    events::note(txn, now, EventDraft { actor, level: Level::Info, kind, object: None, text })
}

/// Counts the suspensions down on the leader's monotonic clock, since its wall clock may be wrong.
#[derive(Debug, Default)]
pub struct Countdown(BTreeMap<Key, Observed>);

#[derive(Debug)]
struct Observed {
    revision: Revision,
    seen_at: Duration,
    suspension: HaSuspension,
}

impl Observed {
    fn remaining(&self, now: Duration) -> Seconds {
        let elapsed = now.saturating_sub(self.seen_at).as_secs();
        Seconds(self.suspension.remaining_seconds.0.saturating_sub(elapsed))
    }
}

impl Countdown {
    /// The time that is left of the longest suspension.
    pub fn remaining(&mut self, state: &Snapshot, now: Duration) -> Option<Seconds> {
        self.observe(state, now);
        let longest = self.0.values().map(|observed| observed.remaining(now)).max();
        longest.filter(|remaining| *remaining > Seconds(0))
    }

    /// Deletes the suspensions of HA that have run out, and periodically stores the time left of
    /// the others, from which a new leader continues. `now` is the monotonic time that counts them
    /// down; `time` is the wall clock, for timestamps.
    pub fn checkpoint(&mut self, state: &Snapshot, now: Duration, time: Time) -> Result<Txn> {
        // A new or rewritten record starts its countdown here, so `seen_at` is also about the time
        // of its last checkpoint.
        self.observe(state, now);

        // `allow_when_store_full` lets a suspension end even if the store's disk is full.
        let mut txn = Txn::new().allow_when_store_full();
        for (key, observed) in &self.0 {
            let mut remaining = observed.remaining(now);
            let has_run_out = remaining == Seconds(0);
            if !has_run_out && now < observed.seen_at + CHECKPOINT_INTERVAL {
                continue;
            }

            // A suspension that was prolonged or ended meanwhile must not be overwritten.
            txn.preconditions.push(Precondition::At(key.clone(), observed.revision));
            if has_run_out {
                txn.deletes.push(key.clone());
                let text = "a suspension of HA has run out".to_owned();
                add_event(&mut txn, CONTROL, "cluster.ha_resumed", text, time)?;
                continue;
            }

            // A suspension that no user requested covers the loss of quorum while a voter restarts.
            // If this transaction commits, the cluster has a quorum, so the suspension is cut to
            // the grace period of a normal daemon restart.
            let is_for_restart = key.as_str() != REQUESTED;
            if is_for_restart {
                remaining = remaining.min(RESTART_GRACE);
            }
            let requested_by = &observed.suspension.requested_by;
            txn.puts.extend(put(key.as_str(), requested_by, remaining, time)?.puts);
        }
        Ok(txn)
    }

    /// Starts counting for the suspensions that are new or rewritten, and forgets the deleted ones.
    fn observe(&mut self, state: &Snapshot, now: Duration) {
        self.0.retain(|key, observed| {
            state.get(key.as_str()).is_some_and(|record| record.revision == observed.revision)
        });

        for record in state.scan(PREFIX, PREFIX) {
            if !self.0.contains_key(&record.key)
                && let Ok(suspension) = serde_json::from_str(record.value.get())
            {
                let observed = Observed { revision: record.revision, seen_at: now, suspension };
                self.0.insert(record.key.clone(), observed);
            }
        }
    }
}
