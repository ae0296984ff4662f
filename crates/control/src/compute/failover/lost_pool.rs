//! Restarts the HA VMs of a node that has lost a shared pool.
//!
//! ```text
//!  pool lost for a while ─▶ the other nodes write to it ─▶ the VM is given to one that could
//!     ─▶ the old node kills the guest, or is lost ─▶ the new guest starts, behind the pool's fence
//! ```
//!
//! The eviction keeps the VM from running twice. The pool's fence, which is its locks or Ceph's
//! blocklist, keeps the writes that the old host has queued away from the new guest's disks.

use novacron_model::cluster::condition::{self, NodeCondition};
use novacron_model::compute::vm::failover::EVICTIONS;
use novacron_model::compute::vm::{Eviction, VmState};
use novacron_model::storage::pool::{PoolKind, PoolMount, WRITE_TEST};
use novacron_model::{Error, Name, Node, Object, Pool, Result, Vm, key};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use super::responding_node::{Subject, pools_of};
use super::{Failover, evacuation, fail_over};
use crate::admission::{ProjectRef, require_unchanged_record};
use crate::cluster::fence::require_still_lost;
use crate::compute::migration;
use crate::compute::scheduler::NodeCache;
use crate::index::{self, row};

/// Takes the next step towards a restart, or fails with what the VM waits for.
pub(super) fn restart(
    subject: Subject<'_>,
    fault: &NodeCondition,
    pool: &Object<Pool>,
    cache: &mut NodeCache,
) -> Result<Txn> {
    let Subject { state, node, vm, needs, now } = subject;
    check_fences(subject)?;
    let turn = evacuation::admit(subject, fault)?;

    // A pool can respond to the other nodes and still take no writes, as a full one does.
    let node_key = key::object::<Node>(None, node.name());
    let conditions_key = key::section(&node_key, condition::SECTION);
    let lost_at = state.get(&conditions_key).map_or(0, |record| record.revision);
    let Some(test) = pool.status.write_test.filter(|test| *test >= lost_at) else {
        return request_write_test(state, pool);
    };

    cache.refresh(state);
    let mut excluded_nodes = Vec::new();
    for candidate in cache.candidate_nodes() {
        let report = pool.status.on(candidate.name.as_str());
        let reason = if let Err(obstacle) = needs.check(state, &candidate.node) {
            obstacle.to_string()
        } else if !needs.is_better(state, &candidate.node, node) {
            format!("{} is not known to work there", fault.subject())
        } else if report.is_none_or(|report| report.passed_write_test != Some(test)) {
            format!("it has not written to pool \"{}\" since the failure", pool.name())
        } else {
            continue;
        };
        excluded_nodes.push((candidate.name.clone(), reason));
    }

    let cause = subject.describe(fault);
    let failover = Failover { cause, excluded_nodes, failed_nodes: Vec::new() };
    let mut txn = fail_over(state, vm, failover, now, cache)?;
    txn.merge(turn);
    // The pool may have returned, and with it the guest.
    require_unchanged_record(&mut txn, state, &conditions_key);

    let vm_key = key::object::<Vm>(Some(ProjectRef::of(state, vm)?.uid), vm.name());
    let from = Name::new(node.name())?;
    let section = format!("{EVICTIONS}/{from}");
    let rows = vec![row(index::NODE, &from)];
    object::put_section(
        &mut txn,
        state,
        &vm_key,
        &section,
        &Eviction { node: from.clone() },
        rows,
    )?;
    // The killed process may linger until the pool returns, and the VM must not meet it there.
    migration::request_cleanup(&mut txn, state, &vm_key, &from, Vec::new())?;
    Ok(txn)
}

/// Fails unless the guest can be stopped for sure, and none of its writes can arrive later.
fn check_fences(subject: Subject<'_>) -> Result<()> {
    let Subject { state, node, vm, .. } = subject;
    let wait = |reason: String| Err(Error::conflict(reason));

    for name in pools_of(state, vm)? {
        let pool = object::expect::<Pool>(state, None, name.as_str())?;
        let mount = pool.status.on(node.name()).and_then(|report| report.mount.as_ref());
        match pool.spec.kind {
            PoolKind::San => {
                return wait(format!(
                    "pool \"{name}\" is on a SAN, so the node must be powered off and fenced"
                ));
            }
            kind if !kind.is_block() && !mount.is_some_and(PoolMount::has_known_locks) => {
                return wait(format!(
                    "the locks of pool \"{name}\" are not known to be safe, so the node must be \
                     powered off"
                ));
            }
            _ => {}
        }
    }

    // A start that hangs on the pool could continue after the node has found no guest to kill.
    let can_be_killed = vm.status.runtime.as_ref().is_some_and(|runtime| {
        let is_up = matches!(runtime.state, VmState::Running | VmState::Paused);
        is_up && runtime.leased && runtime.has_guest()
    });
    if !can_be_killed {
        return wait(
            "the guest is starting or stopping, so the node must be powered off".to_owned(),
        );
    }
    Ok(())
}

fn request_write_test(state: &Snapshot, pool: &Object<Pool>) -> Result<Txn> {
    let pool_key = key::object::<Pool>(None, pool.name());
    let mut txn = Txn::new().require(Precondition::Present(Key::new(&pool_key)));
    object::put_section(&mut txn, state, &pool_key, WRITE_TEST, &state.revision(), Vec::new())?;
    Ok(txn)
}

/// Ends the wait for a node that can no longer confirm that it has killed an evicted guest. That
/// guest ran under the node's lease, so it is frozen once the node is lost.
pub(crate) fn end_evictions(state: &Snapshot, vm_key: &str, vm: &Object<Vm>) -> Result<Txn> {
    let mut txn = Txn::new();
    for Eviction { node } in &vm.status.evictions {
        let found = object::get::<Node>(state, None, node.as_str())?;
        if found.is_none_or(|found| found.status.is_lost()) {
            require_still_lost(&mut txn, state, node.as_str());
            txn.deletes.push(Key::from(key::section(vm_key, &format!("{EVICTIONS}/{node}"))));
        }
    }
    Ok(txn)
}
