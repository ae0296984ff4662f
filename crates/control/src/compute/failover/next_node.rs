//! Takes an HA VM that has no guest off a node that cannot start one.
//!
//! A node reports each start before it makes it, and a failure only once the process is gone. The
//! move requires that last report to be unchanged, so no attempt on the old node can still write.

use novacron_model::cluster::condition::{ConditionId, ConditionType, NodeCondition};
use novacron_model::compute::vm::{FailoverAttempts, Ha, Placement, Run, Runtime, VmState};
use novacron_model::storage::pool::{self, PoolUsage};
use novacron_model::{Error, Name, Object, Pool, Result, Vm, key};
use novacron_store::{Snapshot, Txn, object};

use super::responding_node::{Step, Subject};
use super::{Failover, fail_over, stays_stopped};
use crate::admission::ProjectRef;
use crate::cluster::{ha_suspension, settings};
use crate::compute::scheduler::NodeCache;
use crate::compute::vm::{is_live, replace_placement};
use crate::conflict::{self, Operation};

/// A VM that fails on this many nodes is at fault itself.
const FAILED_NODES_MAX: usize = 4;

/// Whether the VM's node is known to have no process of it.
pub(super) fn has_no_guest(vm: &Object<Vm>) -> bool {
    let has_exited = !is_live(vm) && !vm.status.runtime.as_ref().is_some_and(Runtime::has_guest);
    has_exited || is_untried_failover(vm)
}

/// Whether the VM has failed over to its node, which has not announced a start yet.
fn is_untried_failover(vm: &Object<Vm>) -> bool {
    let Some(placement) = &vm.status.placement else { return false };
    let last_start = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.epoch);
    placement.failover.is_some() && !placement.owns_epoch(last_start)
}

/// The failover that is in progress. A later change of the VM's spec ends it.
fn attempts(vm: &Object<Vm>) -> Option<&FailoverAttempts> {
    let attempts = vm.status.placement.as_ref()?.failover.as_ref()?;
    (attempts.generation == vm.meta.generation).then_some(attempts)
}

/// Ends a failover whose guest runs, so that a later fault is judged by the VM's own HA policy.
pub(super) fn end_failover(state: &Snapshot, vm: &Object<Vm>) -> Result<Option<Txn>> {
    let (Some(placement), Some(runtime)) = (&vm.status.placement, &vm.status.runtime) else {
        return Ok(None);
    };
    let is_running = runtime.state == VmState::Running && placement.owns_epoch(runtime.epoch);
    if placement.failover.is_none() || !is_running {
        return Ok(None);
    }

    let vm_key = key::object::<Vm>(Some(ProjectRef::of(state, vm)?.uid), vm.name());
    let mut txn = Txn::new();
    let ended = Placement { failover: None, ..placement.clone() };
    replace_placement(&mut txn, state, &vm_key, &ended)?;
    Ok(Some(txn))
}

/// Whether the node has tried to start the guest, and waiting would not help.
fn has_failed_to_start(vm: &Object<Vm>) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    let is_refused = runtime.exit.as_ref().is_some_and(|exit| exit.refused.is_some());
    runtime.state == VmState::Failed
        && is_refused
        && !runtime.awaits_lock
        && !is_untried_failover(vm)
}

pub(super) fn step(subject: Subject<'_>, cache: &mut NodeCache) -> Result<Step> {
    let Subject { vm, node, .. } = subject;
    let is_held = vm.status.runtime.as_ref().is_some_and(|runtime| runtime.held);
    let waits_to_start = has_failed_to_start(vm) || is_untried_failover(vm) || !stays_stopped(vm);
    if vm.spec.run == Run::Stopped || is_held || !waits_to_start {
        return Ok(Step::Done);
    }

    // A guest can start without a network.
    let reception = node.status.condition(&ConditionId::of(ConditionType::State));
    let needed = subject.needs.faults(node).filter(|fault| !fault.kind.is_network());
    if let Some(fault) = reception.filter(|it| it.has_failed()).into_iter().chain(needed).next() {
        return Ok(leave_impaired_node(subject, fault, cache));
    }

    if is_untried_failover(vm) {
        return leave_full_node(subject, cache);
    }

    match attempts(vm) {
        Some(attempts)
            if has_failed_to_start(vm) && attempts.failed_nodes.len() + 1 < FAILED_NODES_MAX =>
        {
            try_another_node(subject, attempts, cache)
        }
        _ => Ok(Step::Done),
    }
}

fn leave_impaired_node(subject: Subject<'_>, fault: &NodeCondition, cache: &mut NodeCache) -> Step {
    let Subject { state, vm, .. } = subject;
    let cause = subject.describe(fault);
    let is_allowed =
        fault.kind != ConditionType::Pool || settings::read(state).evacuate_impaired_nodes;
    let may_leave = attempts(vm).is_some() || (vm.spec.ha == Ha::Restart && is_allowed);
    if !may_leave || !fault.is_stable {
        return Step::Retry(Some(cause));
    }

    // The scheduler ignores a fault that all nodes have, and the VM would go round them.
    cache.refresh(state);
    let id = fault.id();
    let impaired = cache.candidate_nodes().iter().filter(|candidate| {
        candidate.node.status.condition(&id).is_some_and(NodeCondition::has_failed)
    });
    let reason = format!("it {}", fault.failure());
    let excluded_nodes = impaired.map(|it| (it.name.clone(), reason.clone())).collect();

    let failed_nodes = attempts(vm).map_or_default(|it| it.failed_nodes.clone());
    match move_on(subject, Failover { cause: cause.clone(), excluded_nodes, failed_nodes }, cache) {
        Ok(txn) => Step::Commit(txn),
        Err(error) => Step::Retry(Some(format!("{cause}; {}", error.message))),
    }
}

/// A node whose disk has filled up since it was chosen can report neither a start nor its failure.
fn leave_full_node(subject: Subject<'_>, cache: &mut NodeCache) -> Result<Step> {
    let node = subject.node.name();
    let data_directory = object::get::<Pool>(subject.state, None, pool::DEFAULT)?;
    let is_full =
        data_directory.is_some_and(|pool| pool.status.on(node).is_some_and(PoolUsage::is_full));
    if !is_full {
        // A pool's report does not run this planner, so it looks again until the start.
        return Ok(Step::Retry(None));
    }

    // The scheduler leaves out every full node for a failover.
    let cause = format!("the data directory of node \"{node}\" is full");
    let failed_nodes = attempts(subject.vm).map_or_default(|it| it.failed_nodes.clone());
    let failover = Failover { cause: cause.clone(), excluded_nodes: Vec::new(), failed_nodes };
    Ok(match move_on(subject, failover, cache) {
        Ok(txn) => Step::Commit(txn),
        Err(error) => Step::Retry(Some(format!("{cause}; {}", error.message))),
    })
}

/// The node's probes find nothing, so the fault may be the VM's own. Each node gets one attempt.
fn try_another_node(
    subject: Subject<'_>,
    attempts: &FailoverAttempts,
    cache: &mut NodeCache,
) -> Result<Step> {
    let node = subject.node.name();
    let mut failed_nodes = attempts.failed_nodes.clone();
    failed_nodes.push(Name::new(node)?);

    let reason = "the VM has failed to start there";
    let excluded_nodes =
        failed_nodes.iter().map(|name| (name.clone(), reason.to_owned())).collect();
    let cause = format!("it has failed to start on node \"{node}\"");

    // The node's own reason says more than that no other node fits.
    let moved = move_on(subject, Failover { cause, excluded_nodes, failed_nodes }, cache);
    Ok(moved.map_or(Step::Retry(None), Step::Commit))
}

fn move_on(subject: Subject<'_>, failover: Failover, cache: &mut NodeCache) -> Result<Txn> {
    let Subject { state, vm, now, .. } = subject;
    if ha_suspension::is_suspended(state) {
        return Err(Error::conflict("the VM stays while HA is suspended"));
    }

    // A node restores and takes snapshots before it announces a start, so it may be writing.
    let no_conflict = conflict::admit_vm(state, Operation::MigrateOffline, vm)?;
    let mut txn = fail_over(state, vm, failover, now, cache)?;
    txn.merge(no_conflict);
    Ok(txn)
}
