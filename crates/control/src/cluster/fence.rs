//! Fencing: an operator or the BMC confirms that the machine of a lost node is powered off.
//!
//! ```text
//!  lost ── fence ──▶ fenced: its VMs start elsewhere regardless of `ha`, or can be deleted
//!    │                  │
//!    ▼ it responds      ▼ it responds
//!  ready  ◀── its agent has killed the guests that it no longer owns
//! ```
//!
//! Every action taken without the node requires that it is still recorded as lost. A returning node
//! therefore sees all decisions made in its absence, and none is committed afterwards. A fence
//! applies to one loss only: if the node returns and is lost again, its power state is unknown.

use novacron_model::cluster::node::{Fence, NodeState};
use novacron_model::{Error, Level, Member, Name, Node, Object, Result, Time, key};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};

use crate::admission::{Admitted, Request, require_unchanged_record};
use crate::cluster::health::HEALTH;
use crate::cluster::{ha_suspension, member};
use crate::events::{self, EventDraft};

/// Status section that records the confirmation.
const FENCE: &str = "fence";

/// Records the operator's confirmation that the machine of a lost node is off. That may also be a
/// node that is known only from a restored state.
pub fn fence(request: &mut Request<'_>, node: &Object<Node>) -> Result<Admitted> {
    // A fence from before a state restore does not count: the machine may have returned since.
    let has_member = request.state.get(&key::object::<Member>(None, node.name())).is_some();
    if node.status.is_off() || (node.status.is_fenced_in_advance() && has_member) {
        return Ok(Admitted::done(Txn::new()));
    }

    // The cluster may wait for hours for such a node, so the confirmation is for its coming loss.
    let is_awaited = node.status.absence.is_some() || ha_suspension::is_suspended(request.state);
    let mut txn = Txn::new();
    let loss = match &node.status.health {
        Some(health) if health.state == NodeState::Lost => health.losses,
        Some(health) if health.state == NodeState::Suspect && is_awaited => health.losses + 1,
        Some(health) if health.state == NodeState::Unknown => {
            member::add_placeholder(request, &mut txn, node.name())?;
            health.losses + 1
        }
        _ => return Err(not_lost_error(node)),
    };

    let actor = request.actor;
    let confirmation = Confirmation { actor, source: actor, loss };
    record(&mut txn, request.state, node, &confirmation, request.now)?;
    Ok(Admitted::done(txn))
}

/// The statement that the machine of a lost node is off.
pub(super) struct Confirmation<'a> {
    /// The actor of the event.
    pub actor: &'a str,
    /// Who or what has seen that the machine is off.
    pub source: &'a str,
    /// The loss that it applies to.
    pub loss: u64,
}

/// Marks a node as fenced: its machine is confirmed to be off. The times that a node is declared
/// lost are numbered. The fence applies only to loss number `confirmation.loss`, so it ends when
/// the node returns.
pub(super) fn record(
    txn: &mut Txn,
    state: &Snapshot,
    node: &Object<Node>,
    confirmation: &Confirmation<'_>,
    now: Time,
) -> Result<()> {
    let Confirmation { actor, source, loss } = *confirmation;
    let name = node.name();
    let node_key = key::object::<Node>(None, name);

    // A fence lets the node's VMs start elsewhere, so it must not commit after the node's return.
    txn.preconditions.push(Precondition::Present(Key::new(&node_key)));
    require_still_lost(txn, state, name);
    require_unchanged_record(txn, state, &key::section(&node_key, FENCE));
    object::put_section(txn, state, &node_key, FENCE, &Fence { since: now, loss }, Vec::new())?;

    // After a recovery from a lost quorum, no VM starts while a missing node may still run guests.
    // A fenced node runs none, so the cluster stops waiting for it.
    member::stop_awaiting(txn, state, name);

    let draft = EventDraft {
        actor,
        level: Level::Warning,
        kind: "node.fenced",
        object: Some(node.reference()),
        text: format!("node \"{name}\" is fenced: {source} confirmed that its machine is off"),
    };
    events::note(txn, now, draft)
}

fn not_lost_error(node: &Object<Node>) -> Error {
    let name = node.name();
    let health = node.status.health.as_ref().map_or(NodeState::Ready, |health| health.state);
    match health {
        NodeState::Suspect => {
            let message = format!("node \"{name}\" is not responding, but is not lost yet");
            Error::conflict(message).hint("try again in a few seconds")
        }
        _ => Error::conflict(format!("node \"{name}\" is responding, so its machine is not off"))
            .hint(format!("to move VMs off a running node, use `novacron node drain {name}`")),
    }
}

/// Whether the node is fenced, so that nothing runs on it.
pub(crate) fn is_fenced(state: &Snapshot, node: &Name) -> bool {
    let node = object::get::<Node>(state, None, node.as_str()).skip_undecodable();
    node.is_some_and(|node| node.status.is_off())
}

/// Adds the precondition that the node's health record is unchanged.
pub(crate) fn require_still_lost(txn: &mut Txn, state: &Snapshot, node: &str) {
    require_unchanged_record(txn, state, &key::section(&key::object::<Node>(None, node), HEALTH));
}
