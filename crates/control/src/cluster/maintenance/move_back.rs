//! Moves VMs back to a node after maintenance. A VM that cannot return, or that a user has moved
//! since, stays where it is.

use novacron_model::cluster::node::{Maintenance, NodeState};
use novacron_model::compute::vm::{Away, Run, VmState};
use novacron_model::{Error, Level, Node, Object, Result, Time, Vm};
use novacron_store::{Snapshot, Txn, object};

use super::evacuate::is_on;
use super::requests::{self, ACTOR};
use crate::events::{self, EventDraft, display_ref};
use crate::index;
use crate::plan::Plan;

pub(super) fn plan(
    at: &Snapshot,
    family: &str,
    node: &Object<Node>,
    wanted: &Maintenance,
    now: Time,
) -> Result<Plan> {
    if node.status.state != NodeState::Ready {
        return Ok(Plan::default());
    }
    let mut vms = absent(at, node.name());
    if vms.is_empty() {
        let mut txn = Txn::new();
        super::end(&mut txn, at, family);
        return Ok(Plan::commit(txn));
    }
    let under_way = vms.iter().filter(|vm| vm.status.migration.is_some()).count();
    let full = u64::try_from(under_way).unwrap_or(u64::MAX) >= u64::from(wanted.at_once);
    vms.retain(|vm| vm.status.migration.is_none() && vm.meta.deleting.is_none());
    let mut wake: Option<Time> = None;
    for vm in &vms {
        let Some(away) = &vm.status.away else { continue };
        let txn = match next(at, vm, away, now) {
            Next::Wait => continue,
            Next::Pause(until) => {
                wake = Some(wake.map_or(until, |wake| wake.min(until)));
                continue;
            }
            Next::Settle(why) => settle(at, vm, away, why, now)?,
            Next::Return if full => continue,
            Next::Return => match requests::send(at, vm, Some(&away.home), away.clone(), now) {
                Ok(txn) => txn,
                Err(why) => settle(at, vm, away, Some(why), now)?,
            },
        };
        return Ok(Plan::commit(txn));
    }
    Ok(Plan { txn: None, wake })
}

/// The VMs that a drain moved off this node or shut down, in the order in which they return.
pub(super) fn absent(at: &Snapshot, node: &str) -> Vec<Object<Vm>> {
    let mut vms = object::indexed::<Vm>(at, index::AWAY, node);
    vms.sort_by_key(|vm| vm.spec.restart_order);
    vms
}

enum Next {
    /// Wait for the VM to change.
    Wait,
    Pause(Time),
    Return,
    /// The VM stays on its current node; the error, if any, says why it could not return.
    Settle(Option<Error>),
}

fn next(at: &Snapshot, vm: &Object<Vm>, away: &Away, now: Time) -> Next {
    let state = vm.status.runtime.as_ref().map(|runtime| runtime.state);
    let settled = [VmState::Running, VmState::Paused, VmState::Stopped, VmState::Failed];
    if is_on(vm, away.home.as_str()) || requests::epoch(vm) > away.epoch {
        return Next::Settle(None);
    }
    match requests::failed_move(at, vm) {
        Some(setback) if setback.cancelled => return Next::Settle(Some(setback.why)),
        Some(setback) => {
            if let Some(again) = setback.pause(now) {
                return Next::Pause(again);
            }
        }
        None => {}
    }
    // The original node may still be cleaning up after this VM.
    let cleaned = vm.status.left.iter().all(|left| left.node != away.home);
    let rests = state.is_some_and(|state| settled.contains(&state));
    if cleaned && rests { Next::Return } else { Next::Wait }
}

/// Ends maintenance for a VM on its current node, and starts it if the drain shut it down.
fn settle(
    at: &Snapshot,
    vm: &Object<Vm>,
    away: &Away,
    why: Option<Error>,
    now: Time,
) -> Result<Txn> {
    let start = away.stopped && vm.spec.run == Run::Stopped;
    let started = if start { requests::start(at, vm, now) } else { Ok(Txn::new()) };
    let (mut txn, why) = match started {
        Ok(txn) => (txn, why),
        Err(error) => (Txn::new(), Some(error)),
    };
    requests::forget(&mut txn, at, vm)?;
    if let Some(why) = why {
        let about = vm.reference();
        let text =
            format!("{} was not moved back to \"{}\": {why}", display_ref(&about), away.home);
        let (level, kind, object) = (Level::Warning, "vm.stays", Some(about));
        events::note(&mut txn, now, EventDraft { actor: ACTOR, level, kind, object, text })?;
    }
    Ok(txn)
}
