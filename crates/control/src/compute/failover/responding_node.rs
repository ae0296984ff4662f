//! Handles the VMs of a node that is not lost: moves those that the node cannot serve, and records
//! on the others what is wrong with it.

use std::collections::BTreeSet;

use novacron_model::cluster::condition::{ConditionId, ConditionType, NodeCondition};
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Ha, Placement, Run};
use novacron_model::{Name, Node, Object, Pool, Result, Seconds, Time, Vm, Volume, key};
use novacron_store::{Snapshot, Txn, object};

use super::{RETRY, evacuation, lost_pool, next_node, update_reasons, vms_on};
use crate::admission::ProjectRef;
use crate::cluster::hosting::Needs;
use crate::compute::scheduler::{self, NodeCache};
use crate::compute::vm::{PLACEMENT, is_live};
use crate::index;
use crate::plan::Plan;

/// A node is normally lost by then. One that is not, because HA is suspended, is named on its VMs.
const LONG_SILENCE: Seconds = Seconds(30);

/// One VM of the node, and what is known about both.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a> {
    pub state: &'a Snapshot,
    pub node: &'a Object<Node>,
    pub vm: &'a Object<Vm>,
    /// Including the VM's pools.
    pub needs: &'a Needs,
    pub now: Time,
}

/// What to do about one VM.
pub(super) enum Step {
    Commit(Txn),
    /// It stays for now. The reason replaces the one that its node has reported.
    Retry(Option<String>),
    /// Nothing is wrong with its node.
    Done,
}

/// Plans the next step for the node's VMs, in restart order.
pub(crate) fn plan(
    state: &Snapshot,
    node_key: &str,
    now: Time,
    cache: &mut NodeCache,
) -> Result<Plan> {
    let node = object::by_key::<Node>(state, node_key)?;
    let Some(node) = node.filter(|node| !node.status.is_lost()) else { return Ok(Plan::default()) };
    if node.status.health.as_ref().is_some_and(|health| health.state == NodeState::Suspect) {
        return plan_for_silent_node(state, &node, now);
    }

    let is_impaired = node.status.failed_conditions().next().is_some();
    if !is_impaired && !has_unsettled_vms(state, node.name()) {
        return Ok(Plan::default());
    }

    let mut wake = is_impaired.then(|| now.plus(RETRY));
    let mut reasons = Vec::new();
    for vm in vms_on(state, node.name()) {
        // A migration's switchover is prepared for the placement as it is.
        if is_impaired && vm.status.migration.is_some() {
            continue;
        }

        // A VM that cannot be planned must not hold up those after it.
        let step = step(state, &node, &vm, now, cache);
        match step.unwrap_or_else(|error| Step::Retry(Some(error.message))) {
            Step::Commit(txn) => return Ok(Plan::commit(txn)),
            Step::Retry(reason) => {
                wake = Some(now.plus(RETRY));
                reasons.push((vm, reason));
            }
            Step::Done => reasons.push((vm, None)),
        }
    }
    Ok(Plan { wake, ..Plan::commit(update_reasons(state, &node, reasons.into_iter())?) })
}

/// Nothing moves while a node is silent, because its conditions may be out of date.
fn plan_for_silent_node(state: &Snapshot, node: &Object<Node>, now: Time) -> Result<Plan> {
    let since = node.status.health.as_ref().map_or(now, |health| health.since);
    let named_at = since.plus(LONG_SILENCE);
    if node.status.is_restarting() {
        return Ok(Plan::default());
    }
    if (since..named_at).contains(&now) {
        return Ok(Plan::wake(named_at));
    }

    let reason = format!("node \"{}\" is not responding", node.name());
    let reasons = vms_on(state, node.name()).into_iter().map(|vm| (vm, Some(reason.clone())));
    update_reasons(state, node, reasons).map(Plan::commit)
}

/// Whether a VM of the node has a reason to clear, or came by a failover. That is rare, so only the
/// placements are decoded. One that cannot be counts.
fn has_unsettled_vms(state: &Snapshot, node: &str) -> bool {
    let prefix = key::prefix::<Vm>(None);
    let keys = state.index_keys(index::NODE, node, &prefix);
    let of_vms = keys.take_while(|key| key.as_str().starts_with(&prefix));
    of_vms.filter(|key| key.section() == Some(PLACEMENT)).any(|key| {
        let is_settled = |it: Placement| it.reason.is_none() && it.failover.is_none();
        !state.read(key.as_str()).is_ok_and(|placement| placement.is_none_or(is_settled))
    })
}

fn step(
    state: &Snapshot,
    node: &Object<Node>,
    vm: &Object<Vm>,
    now: Time,
    cache: &mut NodeCache,
) -> Result<Step> {
    let should_run = vm.spec.run != Run::Stopped && !vm.status.is_standby();
    let is_busy = vm.meta.deleting.is_some() || vm.status.migration.is_some();
    if is_busy || !(should_run || is_live(vm)) {
        return Ok(Step::Done);
    }

    if let Some(txn) = next_node::end_failover(state, vm)? {
        return Ok(Step::Commit(txn));
    }

    let needs = needs(state, vm)?;
    let subject = Subject { state, node, vm, needs: &needs, now };
    if next_node::has_no_guest(vm) {
        return next_node::step(subject, cache);
    }

    // A running guest no longer needs its driver. A lost pool sorts before the links, because a
    // guest could not migrate without its disks.
    let mut faults = needs.faults(node).filter(|fault| fault.kind != ConditionType::Driver);
    let Some(fault) = faults.next() else { return Ok(Step::Done) };
    let cause = subject.describe(fault);
    if !should_run || vm.spec.ha != Ha::Restart {
        return Ok(Step::Retry(Some(cause)));
    }

    Ok(match evacuate(subject, fault, cache) {
        Ok(txn) => Step::Commit(txn),
        Err(obstacle) => Step::Retry(Some(format!("{cause}; {}", obstacle.message))),
    })
}

/// Takes the next step in moving an HA guest off its node, or fails with what it waits for.
fn evacuate(subject: Subject<'_>, fault: &NodeCondition, cache: &mut NodeCache) -> Result<Txn> {
    if fault.kind == ConditionType::Pool {
        let name = fault.name.as_deref().unwrap_or_default();
        let pool = object::expect::<Pool>(subject.state, None, name)?;
        // A guest on a replicated pool continues with the copy on the other node.
        if pool.spec.shared {
            return lost_pool::restart(subject, fault, &pool, cache);
        }
    }
    evacuation::migrate(subject, fault)
}

impl Subject<'_> {
    pub fn describe(&self, fault: &NodeCondition) -> String {
        format!("node \"{}\" {}", self.node.name(), fault.failure())
    }
}

/// What the scheduler asks of a node for this VM, and the pools of its disks.
fn needs(state: &Snapshot, vm: &Object<Vm>) -> Result<Needs> {
    let project = ProjectRef::of(state, vm)?;
    let mut needs = scheduler::placement_constraints(state, &project, vm)?.needs;
    for pool in pools_of(state, vm)? {
        needs.add(ConditionId::named(ConditionType::Pool, pool.as_str()));
    }
    Ok(needs)
}

/// The pools of the disks that the VM should have, and of those that its guest still has.
pub(super) fn pools_of(state: &Snapshot, vm: &Object<Vm>) -> Result<BTreeSet<Name>> {
    let project = ProjectRef::of(state, vm)?;
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let disks = vm.spec.disks.iter().chain(hardware.into_iter().flat_map(|it| &it.disks));

    let mut pools = BTreeSet::new();
    for name in disks.filter_map(|disk| disk.volume.as_ref()) {
        let volume = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
        pools.extend(volume.map(|volume| volume.spec.pool));
    }
    Ok(pools)
}
