//! Dispatches each object to its planner, and finds the related objects to reconcile after a
//! change.

use novacron_model::{Level, Node, Result, Seconds, Time};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use crate::cluster::settings;
use crate::compute::capacity;
use crate::compute::scheduler::NodeCache;
use crate::events::{self, CONTROL, EventDraft};
use crate::kind::{hooks_of_key, storage};
use crate::network::egress;
use crate::plan::Plan;
use crate::tenancy::quota;
use crate::{admission, index, reference};

const AUDIT_INTERVAL: Seconds = Seconds(3600);
/// Retry delay for a plan that exceeds a quota or would break a reference.
const REFUSED_RETRY_DELAY: Seconds = Seconds(60);

/// The keys of all objects, for the first round after startup.
pub fn object_keys(state: &Snapshot) -> Vec<Key> {
    let mut keys: Vec<Key> = Vec::new();
    for record in state.scan("", "") {
        let object_key = record.key.object_key();
        if keys.last().is_none_or(|last| last.as_str() != object_key) {
            keys.push(Key::new(object_key));
        }
    }
    keys
}

/// Reconciles many objects against one snapshot. Each placement accounts for the earlier ones in
/// the round, so all plans of a round can be committed concurrently. Data cached between rounds
/// saves work and never changes a plan.
#[derive(Debug, Default)]
pub struct Planners {
    node_cache: NodeCache,
}

impl Planners {
    /// Returns a plan for each object. If one is rejected, reconcile all of them again: the other
    /// plans, even idle ones, may have depended on it.
    pub fn round(&mut self, state: &Snapshot, keys: &[Key], now: Time) -> Vec<Plan> {
        self.node_cache.start_round();
        keys.iter().map(|object_key| plan(state, object_key, now, &mut self.node_cache)).collect()
    }
}

/// Reconciles one object once. Repeatedly committing the plan and reconciling again converges to a
/// plan without a transaction.
pub fn plan_object(state: &Snapshot, object_key: &Key, now: Time) -> Plan {
    plan(state, object_key, now, &mut NodeCache::default())
}

fn plan(state: &Snapshot, object_key: &Key, now: Time, node_cache: &mut NodeCache) -> Plan {
    let name = object_key.as_str();
    if name == egress::KEY {
        return Plan::or_idle(name, egress::plan(state));
    }
    if state.get(name).is_none() {
        return delete_orphaned_sections(state, object_key);
    }

    let Some(planner) = hooks_of_key(name).and_then(|hooks| hooks.planner) else {
        return Plan::default();
    };
    let plan = planner(state, name, now, node_cache);
    finalize(state, name, Plan::or_idle(name, plan), now)
}

/// Applies [`admission::finalize`] to a plan, and postpones it if that fails.
fn finalize(state: &Snapshot, object_key: &str, mut plan: Plan, now: Time) -> Plan {
    let Some(txn) = &mut plan.txn else { return plan };
    match admission::finalize(state, txn, now) {
        Ok(()) => plan,
        Err(error) => {
            tracing::warn!(%error, object_key, "plan postponed");
            Plan::wake(now.plus(REFUSED_RETRY_DELAY))
        }
    }
}

/// The other objects to reconcile when this object has changed or been deleted.
pub fn related(state: &Snapshot, object_key: &Key) -> Vec<Key> {
    let name = object_key.as_str();
    let mut related = state.indexed(index::WAITS_ON, name, "");
    related.extend(storage::dependents_of_copies(state, &related));
    if name == settings::KEY {
        related.extend(settings::affected_keys(state));
    }
    if egress::depends_on(name) {
        related.push(Key::new(egress::KEY));
    }
    if let Some(find_related) = hooks_of_key(name).and_then(|hooks| hooks.related) {
        related.extend(find_related(state, name));
    }
    related
}

/// Compares every node's counters with its VMs' allocations and reports differences as events. Also
/// corrects the quota counters, and binds the references that an older version has stored. Run it
/// at startup and at the plan's `wake` time.
pub fn audit(state: &Snapshot, now: Time) -> Plan {
    // References are bound in batches, so the audit runs again soon until none is left.
    let binding = Plan::or_idle("", reference::bind_stored(state, now).map(Plan::commit));
    if binding.txn.is_some() {
        return Plan { wake: Some(now.plus(Seconds(1))), ..binding };
    }

    let plan = Plan::or_idle("", audit_counters(state, now).map(Plan::commit));
    Plan { wake: Some(now.plus(AUDIT_INTERVAL)), ..plan }
}

/// Reports wrong capacity counters as events, and corrects wrong quota counters.
fn audit_counters(state: &Snapshot, now: Time) -> Result<Txn> {
    let mut txn = Txn::new();
    for node in object::list::<Node>(state, None) {
        for (name, counted, allocated) in capacity::recount(state, node.name()) {
            let text = format!("counter {name} is {counted}, but VM allocations total {allocated}");
            let event = EventDraft {
                actor: CONTROL,
                level: Level::Error,
                kind: "node.miscounted",
                object: Some(node.reference()),
                text,
            };
            events::note(&mut txn, now, event)?;
        }
    }

    quota::recount(state, &mut txn, now)?;
    Ok(txn)
}

/// Deletes sections that were written after their object was deleted.
fn delete_orphaned_sections(state: &Snapshot, object_key: &Key) -> Plan {
    let records = state.object_records(object_key.as_str());
    let mut txn = Txn { frees: true, ..Txn::new() };
    txn.deletes.extend(records.into_iter().map(|record| record.key.clone()));

    // If an object of this name is created in the meantime, the sections are its own.
    txn.preconditions.push(Precondition::Absent(object_key.clone()));
    Plan::commit(txn)
}
