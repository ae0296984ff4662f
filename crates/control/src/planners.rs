//! Dispatches each object to its planner, and finds the related objects to reconcile after a
//! change.

use novacron_model::{Level, Node, Result, Seconds, Time};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use crate::compute::capacity;
use crate::compute::scheduler::NodeCache;
use crate::events::{self, CONTROL, EventDraft};
use crate::index;
use crate::kind::{hooks_of_key, storage};
use crate::plan::Plan;
use crate::tenancy::quota;

const AUDIT_EVERY: Seconds = Seconds(3600);
/// Retry delay for a plan that exceeds a quota.
const PUT_OFF: Seconds = Seconds(60);

/// The keys of all objects, for the first round after startup.
pub fn object_keys(at: &Snapshot) -> Vec<Key> {
    let mut families: Vec<Key> = Vec::new();
    for record in at.scan("", "") {
        let family = record.key.object_key();
        if families.last().is_none_or(|last| last.as_str() != family) {
            families.push(Key::new(family));
        }
    }
    families
}

/// Reconciles many objects against one snapshot. Each placement accounts for the earlier ones in
/// the round, so all plans of a round can be committed concurrently. Data cached between rounds
/// saves work and never changes a plan.
#[derive(Debug, Default)]
pub struct Planners {
    fleet: NodeCache,
}

impl Planners {
    /// Returns a plan for each object. If one is rejected, reconcile all of them again: the other
    /// plans, even idle ones, may have depended on it.
    pub fn round(&mut self, at: &Snapshot, families: &[Key], now: Time) -> Vec<Plan> {
        self.fleet.start_round();
        families.iter().map(|family| plan(at, family, now, &mut self.fleet)).collect()
    }
}

/// Reconciles one object once. Repeatedly committing the plan and reconciling again converges to a
/// plan without a transaction.
pub fn plan_all(at: &Snapshot, family: &Key, now: Time) -> Plan {
    plan(at, family, now, &mut NodeCache::default())
}

fn plan(at: &Snapshot, family: &Key, now: Time, fleet: &mut NodeCache) -> Plan {
    let name = family.as_str();
    if at.get(name).is_none() {
        return orphans(at, family);
    }
    let planner = hooks_of_key(name).and_then(|hooks| hooks.planner);
    let plan = planner.map_or_else(|| Ok(Plan::default()), |plan| plan(at, name, now, fleet));
    counted(at, name, Plan::or_idle(name, plan), now)
}

/// Charges a plan's changes to quotas. A plan that exceeds a quota is postponed.
fn counted(at: &Snapshot, family: &str, mut plan: Plan, now: Time) -> Plan {
    let Some(txn) = &mut plan.txn else { return plan };
    match quota::charge(at, txn, now) {
        Ok(()) => plan,
        Err(error) => {
            tracing::warn!(%error, family, "plan postponed");
            Plan::wake(now.plus(PUT_OFF))
        }
    }
}

/// The other objects to reconcile when this object has changed or been deleted.
pub fn related(at: &Snapshot, family: &Key) -> Vec<Key> {
    let name = family.as_str();
    let mut related = at.indexed(index::WAITS_ON, name, "");
    related.extend(storage::dependents_of_copies(at, &related));
    if let Some(find_related) = hooks_of_key(name).and_then(|hooks| hooks.related) {
        related.extend(find_related(at, name));
    }
    related
}

/// Compares every node's counters with its VMs' allocations and reports differences as events. Also
/// corrects the quota counters. Run it at startup and at the plan's `wake` time.
pub fn audit(at: &Snapshot, now: Time) -> Plan {
    let mut txn = Txn::new();
    let noted: Result<()> = object::list::<Node>(at, None).iter().try_for_each(|node| {
        capacity::recount(at, node.name()).into_iter().try_for_each(|(name, counted, held)| {
            let text = format!("counter {name} is {counted}, but VM allocations total {held}");
            let (level, kind, object) = (Level::Error, "node.miscounted", Some(node.reference()));
            events::note(&mut txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
        })
    });
    let counted = noted.and_then(|()| quota::recount(at, &mut txn, now));
    let plan = Plan::or_idle("", counted.map(|()| Plan::commit(txn)));
    Plan { wake: Some(now.plus(AUDIT_EVERY)), ..plan }
}

/// Deletes sections that were written after their object was deleted.
fn orphans(at: &Snapshot, family: &Key) -> Plan {
    let left = at.object_records(family.as_str());
    let mut txn = Txn { frees: true, ..Txn::new() };
    txn.deletes.extend(left.into_iter().map(|record| record.key.clone()));
    txn.preconditions.push(Precondition::Absent(family.clone()));
    Plan::commit(txn)
}
