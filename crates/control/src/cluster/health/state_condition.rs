//! The condition that a node receives the cluster's state.
//!
//! A node that does not may be unable to commit that itself. So it says so with each lease renewal,
//! and the leader records it.

use std::time::Duration;

use novacron_model::cluster::condition::{
    ConditionStatus, ConditionType, NodeCondition, STATE_SECTION,
};
use novacron_model::{Level, Node, Result, Time, key};
use novacron_store::{Key, Precondition, Snapshot, Txn, object, version};

use super::{LeaseTable, tenure};
use crate::admission::require_unchanged_record;
use crate::events::{self, CONTROL, EventDraft};

/// After an outage, a node has its lease a moment before it has the state.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);
const REASON: &str = "check its firewall, its MTU and its disk";

/// What a node has said about the cluster's state.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reception {
    receives_state: bool,
    first_said: Duration,
    last_said: Duration,
}

impl LeaseTable {
    /// Notes what a node has said with its renewal.
    pub fn record_reception(&mut self, node: &str, receives_state: bool, now: Duration) {
        let Some(lease) = self.nodes.get_mut(node) else { return };
        let same = lease.reception.filter(|said| {
            said.receives_state == receives_state && now < said.last_said + CONFIRMATION_TIME
        });
        let first_said = same.map_or(now, |said| said.first_said);
        lease.reception = Some(Reception { receives_state, first_said, last_said: now });
    }

    /// Stores the conditions that differ from what their nodes keep saying. A node that cannot be
    /// decoded does not hold up the others.
    pub fn update_state_conditions(&self, state: &Snapshot, time: Time) -> Txn {
        let mut txn = Txn::new().allow_when_store_full();
        if version::active(state.state()) < version::NODE_CONDITIONS {
            return txn;
        }

        for (node, lease) in &self.nodes {
            if let Some(said) = lease.reception
                && said.last_said >= said.first_said + CONFIRMATION_TIME
                && let Err(error) = put_condition(&mut txn, state, node, said.receives_state, time)
            {
                tracing::warn!(%error, node, "cannot update a node's condition");
            }
        }
        txn.require(Precondition::At(Key::new(tenure::KEY), self.tenure))
    }
}

fn put_condition(
    txn: &mut Txn,
    state: &Snapshot,
    name: &str,
    receives_state: bool,
    time: Time,
) -> Result<()> {
    let node_key = key::object::<Node>(None, name);
    let stored: Option<NodeCondition> = object::section(state, &node_key, STATE_SECTION)?;
    if receives_state != stored.is_some_and(|stored| stored.has_failed()) {
        return Ok(());
    }
    let Some(node) = object::by_key::<Node>(state, &node_key)? else { return Ok(()) };

    let condition = NodeCondition {
        kind: ConditionType::State,
        name: None,
        status: if receives_state { ConditionStatus::Ok } else { ConditionStatus::Failed },
        reason: (!receives_state).then(|| REASON.to_owned()),
        changed_at: time,
        is_stable: true,
    };
    txn.preconditions.push(Precondition::Present(Key::new(&node_key)));
    require_unchanged_record(txn, state, &key::section(&node_key, STATE_SECTION));
    object::put_section(txn, state, &node_key, STATE_SECTION, &condition, Vec::new())?;

    let (level, kind, predicate) = if receives_state {
        (Level::Info, "node.recovered", "receives the cluster's state again".to_owned())
    } else {
        (Level::Warning, "node.impaired", condition.failure())
    };
    let text = format!("node \"{name}\" {predicate}");
    let object = Some(node.reference());
    events::note(txn, time, EventDraft { actor: CONTROL, level, kind, object, text })
}
