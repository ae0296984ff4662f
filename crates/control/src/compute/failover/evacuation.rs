//! The rules that all evacuations of impaired nodes share, and the live migration of HA guests off a
//! node that has lost a link.
//!
//! One node is evacuated at a time, only to nodes that are observed to be better, and not if most
//! nodes have the same fault.

use std::collections::BTreeMap;

use novacron_model::cluster::condition::NodeCondition;
use novacron_model::{Error, Node, Object, Result, Seconds, Time, Vm};
use novacron_store::{Key, Put, Snapshot, Txn, object};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::responding_node::Subject;
use crate::admission::require_unchanged_record;
use crate::cluster::maintenance::{DEFAULT_CONCURRENCY, requests};
use crate::cluster::{ha_suspension, hosting, settings};
use crate::compute::scheduler;
use crate::index;

/// The key of the [`Evacuation`].
const KEY: &str = "evacuation/current";
/// The actor of the migrations.
const ACTOR: &str = "evacuation";
/// How long a VM whose migration has failed waits for the next.
const RETRY_DELAY: Seconds = Seconds(60);
/// The best nodes that are asked to admit a migration.
const TARGETS_MAX: usize = 8;

/// The node that has last begun to move a VM. Each move rewrites the record, so that two nodes
/// cannot begin at once.
#[derive(Default, Serialize, Deserialize)]
struct Evacuation {
    node: String,
    /// When each VM's move began, by its UID.
    recent_moves: BTreeMap<Uuid, Time>,
}

/// Admits the evacuation of one VM, or fails with what it waits for.
pub(super) fn admit(subject: Subject<'_>, fault: &NodeCondition) -> Result<Txn> {
    let Subject { state, node, vm, now, .. } = subject;
    let wait = |reason: &str| Err(Error::conflict(reason));
    if !settings::read(state).evacuate_impaired_nodes {
        return wait(
            "the VM stays until an operator turns evacuations on \
             (CLI: `novacron cluster set --evacuate-impaired-nodes true`)",
        );
    }
    if ha_suspension::is_suspended(state) {
        return wait("the VM stays while HA is suspended");
    }
    if !fault.is_stable {
        return wait("the VM moves if the failure persists");
    }
    if hosting::is_widespread(state, fault) {
        return wait("the VM stays, because most nodes have that fault");
    }

    let mut evacuation: Evacuation = state.read(KEY)?.unwrap_or_default();
    evacuation.recent_moves.retain(|_, time| (*time..time.plus(RETRY_DELAY)).contains(&now));
    if evacuation.recent_moves.contains_key(&vm.meta.uid) {
        return wait("the VM waits, because its last move began less than a minute ago");
    }
    let is_other_busy = evacuation.node != node.name() && departures(state, &evacuation.node)? > 0;
    if is_other_busy || departures(state, node.name())? >= DEFAULT_CONCURRENCY {
        return wait("the VM waits for others to move first");
    }

    node.name().clone_into(&mut evacuation.node);
    evacuation.recent_moves.insert(vm.meta.uid, now);
    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, state, KEY);
    txn.puts.push(Put::json(Key::new(KEY), &evacuation)?);
    Ok(txn)
}

/// How many VMs are leaving a node. One that has recovered is no longer being evacuated.
fn departures(state: &Snapshot, name: &str) -> Result<u32> {
    let node = object::get::<Node>(state, None, name)?;
    if node.is_none_or(|node| node.status.failed_conditions().next().is_none()) {
        return Ok(0);
    }

    let is_leaving = |vm: &&Object<Vm>| {
        vm.status.migration.iter().any(|migration| migration.from.as_str() == name)
            || vm.status.evictions.iter().any(|eviction| eviction.node.as_str() == name)
    };
    let vms = object::indexed::<Vm>(state, index::NODE, name);
    Ok(u32::try_from(vms.iter().filter(is_leaving).count()).unwrap_or(u32::MAX))
}

/// Starts the guest's live migration to a better node, or fails with what it waits for.
pub(super) fn migrate(subject: Subject<'_>, fault: &NodeCondition) -> Result<Txn> {
    let Subject { state, node, vm, needs, now } = subject;
    let mut txn = admit(subject, fault)?;

    let mut better = Vec::new();
    for fit in scheduler::explain(state, vm)?.nodes {
        let target = object::expect::<Node>(state, None, fit.node.as_str())?;
        if better.len() < TARGETS_MAX && needs.is_better(state, &target, node) {
            better.push(fit.node);
        }
    }

    let mut refusal = None;
    for target in &better {
        match requests::migrate_as(ACTOR, state, vm, Some(target), now) {
            Ok(admitted) => {
                txn.merge(admitted.txn);
                return Ok(txn);
            }
            Err(error) => refusal = refusal.or(Some(error)),
        }
    }
    Err(refusal.unwrap_or_else(|| Error::conflict("no other node is known to be better")))
}
