//! Failover: handles the VMs of a lost node.
//!
//! ```text
//!  lost ───▶ VMs with `ha: restart` move in restart order ─▶ the others report the lost node
//!            (a VM that fits nowhere reports why, and moves when it fits)
//!  fenced ─▶ all other VMs that can move do so too, because the machine is off
//!  back ───▶ the reported reasons are cleared
//! ```
//!
//! A node recorded as lost has no lease ([`crate::cluster::health`]). Each transaction requires that the
//! health record and the VM's last runtime report are unchanged, so a race with a returning node is
//! decided atomically.

use novacron_model::compute::vm::{Ha, Placement, Run, Runtime, VmState};
use novacron_model::{Error, Level, Node, Object, Result, Seconds, Time, Vm, key};
use novacron_store::{Snapshot, Txn, object};

use crate::admission::{ProjectRef, require_unchanged_record};
use crate::cluster::fence::while_lost;
use crate::compute::scheduler::{self, NodeCache};
use crate::compute::vm::{self, PLACEMENT, is_live};
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index;
use crate::plan::Plan;

/// Retry interval for a lost node with VMs that may still fail over.
const RETRY: Seconds = Seconds(5);
/// Retry interval while the migration of such a VM is being rolled back.
const RETRY_SOON: Seconds = Seconds(1);
/// Maximum number of VMs whose reason is updated in one transaction.
const BATCH: usize = 64;

pub(crate) fn plan(at: &Snapshot, family: &str, now: Time, fleet: &mut NodeCache) -> Result<Plan> {
    let Some(node) = object::by_key::<Node>(at, family)? else { return Ok(Plan::default()) };
    // The node has never had a health record, so its VMs have no reason to clear.
    if node.status.health.is_none() {
        return Ok(Plan::default());
    }
    let mut vms = object::indexed::<Vm>(at, index::NODE, node.name());
    // Exclude VMs that have left this node or are migrating to it.
    vms.retain(|vm| vm::node(vm).is_some_and(|own| own.as_str() == node.name()));
    vms.sort_by_key(|vm| vm.spec.restart_order);
    if !node.status.is_lost() {
        let said = vms.into_iter().map(|vm| (vm, None));
        return report_reason(at, &node, said).map(Plan::commit);
    }
    let is_off = node.status.is_off();
    let lost = format!("node \"{}\" is {}", node.name(), if is_off { "fenced" } else { "lost" });
    let (mut said, mut wake) = (Vec::new(), None);
    for vm in vms {
        let mut reason = lost.clone();
        if is_off || vm.spec.ha == Ha::Restart {
            let retry = if vm.status.migration.is_some() { RETRY_SOON } else { RETRY };
            let due = now.plus(retry);
            wake = Some(wake.map_or(due, |wake: Time| wake.min(due)));
        }
        if may_leave(&vm, is_off) {
            match fail_over(at, &node, &vm, now, fleet) {
                Ok(txn) => return Ok(Plan::commit(txn)),
                Err(why) => reason = format!("{lost}; {}", why.message),
            }
        }
        said.push((vm, Some(reason)));
    }
    Ok(Plan { wake, ..Plan::commit(report_reason(at, &node, said.into_iter())?) })
}

/// Whether the VM should run and its old process is known to be dead, because the node's lease
/// expired or the machine is off.
fn may_leave(vm: &Object<Vm>, is_off: bool) -> bool {
    let ended = |runtime: &Runtime| is_off || runtime.leased || !is_live(vm);
    // A migration is rolled back first; see `migration`.
    (is_off || vm.spec.ha == Ha::Restart)
        && vm.meta.deleting.is_none()
        && vm.status.migration.is_none()
        && vm.spec.run != Run::Stopped
        && !rests(vm)
        && vm.status.runtime.as_ref().is_none_or(ended)
}

/// Whether the guest has exited and its restart policy will not restart it.
fn rests(vm: &Object<Vm>) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    matches!(runtime.state, VmState::Stopped | VmState::Failed)
        && !runtime.held
        && runtime.retry_at.is_none()
        && runtime.observed_generation >= vm.meta.generation
}

/// Places the VM on another node, or fails with the reason why none fits.
fn fail_over(
    at: &Snapshot,
    lost: &Object<Node>,
    vm: &Object<Vm>,
    now: Time,
    fleet: &mut NodeCache,
) -> Result<Txn> {
    if vm.spec.tpm {
        return Err(Error::conflict("its TPM state is stored on that node"));
    }
    let home = ProjectRef::of(at, vm)?;
    let family = key::object::<Vm>(Some(home.uid), vm.name());
    let assigned = scheduler::assign(at, &family, &home, vm, now, fleet)?;
    let mut txn = assigned.map_err(Error::conflict)?;
    while_lost(&mut txn, at, lost.name());
    require_unchanged_record(&mut txn, at, &key::section(&family, "runtime"));
    let (about, state) = (vm.reference(), if lost.status.is_off() { "fenced" } else { "lost" });
    let text =
        format!("{} is failing over: node \"{}\" is {state}", display_ref(&about), lost.name());
    let (actor, level, kind, object) = (CONTROL, Level::Warning, "vm.rescued", Some(about));
    events::note(&mut txn, now, EventDraft { actor, level, kind, object, text })?;
    Ok(txn)
}

/// Updates the placement reason of the VMs whose stored reason differs.
fn report_reason(
    at: &Snapshot,
    node: &Object<Node>,
    said: impl Iterator<Item = (Object<Vm>, Option<String>)>,
) -> Result<Txn> {
    let mut txn = Txn::new();
    let differs = |(vm, reason): &(Object<Vm>, Option<String>)| {
        vm.status.placement.as_ref().is_some_and(|placement| placement.reason != *reason)
    };
    for (vm, reason) in said.filter(differs).take(BATCH) {
        let home = ProjectRef::of(at, &vm)?;
        let family = key::object::<Vm>(Some(home.uid), vm.name());
        let placement = Placement { reason, ..vm.status.placement.unwrap_or_default() };
        let section = key::section(&family, PLACEMENT);
        require_unchanged_record(&mut txn, at, &section);
        let rows = at.get(&section).map(|record| record.index.to_vec()).unwrap_or_default();
        object::put_section(&mut txn, at, &family, PLACEMENT, &placement, rows)?;
    }
    if !txn.is_empty() {
        while_lost(&mut txn, at, node.name());
    }
    Ok(txn)
}
