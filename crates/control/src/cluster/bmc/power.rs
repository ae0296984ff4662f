//! Power operations: their admission, the conditions for cutting the power, and their results.
//!
//! ```text
//!  operation ─▶ the leader powers off, and waits for `off` ─▶ a lost node is fenced ─▶ result
//!                    cycle ─▶ `power_on` is stored ─▶ the leader powers on ─────────────▶ result
//! ```
//!
//! Each step can be repeated, so a new leader continues an operation, also one that has powered off
//! its predecessor. A node is fenced only if it was lost before the BMC was asked, and has been
//! lost ever since: otherwise its machine may be running again.

use std::collections::BTreeSet;

use novacron_model::cluster::bmc::power::{
    PowerAction, PowerOffRequest, PowerOn, PowerOperation, PowerResult,
};
use novacron_model::task::Action;
use novacron_model::{
    Bmc, Error, Level, Member, Node, Object, Result, Seconds, Task, Time, Vm, key,
};
use novacron_store::{Snapshot, Txn, object};

use super::checks::is_responding;
use super::{check_member, fencing, section_key};
use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record};
use crate::cluster::data_key::key_holders;
use crate::cluster::fence;
use crate::compute::vm::is_live;
use crate::events::{self, CONTROL, EventDraft};
use crate::index;
use crate::task::{self, Verdict};

const OPERATION: &str = "operation";
const RESULT: &str = "result";
pub(super) const POWER_ON: &str = "power_on";

/// A request that has waited this long for a leader no longer cuts the power.
const EXPIRY: Seconds = Seconds(300);
/// How long a node may count as responding after it has lost its power, with an election.
const DETECTION_TIME: Seconds = Seconds(15);

pub fn power_on(request: &mut Request<'_>, bmc: &Object<Bmc>) -> Result<Admitted> {
    admit(request, bmc, PowerAction::On, PowerOffRequest { force: false })
}

pub fn power_off(
    request: &mut Request<'_>,
    bmc: &Object<Bmc>,
    body: PowerOffRequest,
) -> Result<Admitted> {
    admit(request, bmc, PowerAction::Off, body)
}

pub fn power_cycle(
    request: &mut Request<'_>,
    bmc: &Object<Bmc>,
    body: PowerOffRequest,
) -> Result<Admitted> {
    admit(request, bmc, PowerAction::Cycle, body)
}

/// Stores a user's power operation for the leader to carry out, with a task that waits for it.
/// Fails if the node's name may now belong to another machine, if an operation is pending, or if
/// guests would lose power, unless `force` is set or the node is lost.
fn admit(
    request: &mut Request<'_>,
    bmc: &Object<Bmc>,
    action: PowerAction,
    options: PowerOffRequest,
) -> Result<Admitted> {
    let state = request.state;
    let name = bmc.name();
    check_member(state, bmc)?;
    if bmc.status.pending().is_some() {
        let message = format!("node \"{name}\" is being powered on or off");
        return Err(Error::conflict(message).hint("try again when that has finished"));
    }

    // The guests of a lost node cannot be shut down or migrated, so they do not block the request.
    let node = object::expect::<Node>(state, None, name)?;
    let cuts_power = action != PowerAction::On;
    if cuts_power && !options.force && !node.status.is_lost() {
        check_no_guests(state, name)?;
    }

    let mut txn = Txn::new();
    let operation_number = put_operation(&mut txn, state, bmc, &node, action, request.now)?;

    let (task_action, verb) = match action {
        PowerAction::On => (Action::PowerOn, "powered on"),
        PowerAction::Off | PowerAction::Fence => (Action::PowerOff, "powered off"),
        PowerAction::Cycle => (Action::PowerCycle, "power-cycled"),
    };
    let text = format!("node \"{name}\" is being {verb}");
    request.record_event(&mut txn, "node.power_requested", &node.reference(), text)?;
    let task = task::start(request, &mut txn, task_action, bmc, operation_number)?;
    Ok(Admitted::task(txn, task))
}

fn check_no_guests(state: &Snapshot, node: &str) -> Result<()> {
    let vms = object::try_indexed::<Vm>(state, index::NODE, node)?;
    let message = match vms.iter().filter(|vm| is_live(vm)).count() {
        0 => return Ok(()),
        1 => format!("node \"{node}\" runs 1 VM, which would lose its unsaved data"),
        count => format!("node \"{node}\" runs {count} VMs, which would lose their unsaved data"),
    };
    Err(Error::conflict(message).hint(format!(
        "drain the node (CLI: `novacron node drain {node}`), or force the action (CLI: --force)"
    )))
}

/// Stores the next operation, and returns its number.
pub(super) fn put_operation(
    txn: &mut Txn,
    state: &Snapshot,
    bmc: &Object<Bmc>,
    node: &Object<Node>,
    action: PowerAction,
    now: Time,
) -> Result<u64> {
    let operation = PowerOperation {
        number: bmc.status.operation.map_or(0, |last| last.number) + 1,
        action,
        requested_at: now,
        loss: current_loss(node),
        daemon_started_at: daemon_started_at(node),
    };

    require_unchanged(txn, None, bmc);
    require_unchanged_record(txn, state, &section_key(bmc.name(), OPERATION));
    fence::require_still_lost(txn, state, node.name());

    let bmc_key = key::object::<Bmc>(None, bmc.name());
    object::put_section(txn, state, &bmc_key, OPERATION, &operation, Vec::new())?;
    Ok(operation.number)
}

/// The number of the node's loss, while it is lost.
pub(super) fn current_loss(node: &Object<Node>) -> Option<u64> {
    let health = node.status.health.as_ref()?;
    if node.status.is_lost() { Some(health.losses) } else { None }
}

pub(super) fn daemon_started_at(node: &Object<Node>) -> Option<Time> {
    node.status.report.as_ref().map(|report| report.started)
}

/// An operation that the leader is carrying out.
#[derive(Debug, Clone)]
pub struct PendingOperation {
    /// The BMC as it was when the leader began.
    pub bmc: Object<Bmc>,
    pub operation: PowerOperation,
}

impl PendingOperation {
    pub fn list(state: &Snapshot) -> Vec<Self> {
        let pending = |bmc: Object<Bmc>| Some(Self { operation: *bmc.status.pending()?, bmc });
        object::list::<Bmc>(state, None).into_iter().filter_map(pending).collect()
    }

    /// Whether the machine is still to be powered off.
    pub fn needs_power_off(&self) -> bool {
        let number = self.operation.number;
        let was_off = self.bmc.status.power_on.is_some_and(|marker| marker.operation == number);
        self.operation.action != PowerAction::On && !was_off
    }

    /// The BMC, unless it was replaced or the operation has ended.
    fn current(&self, state: &Snapshot) -> Result<Option<Object<Bmc>>> {
        let is_same = |bmc: &Object<Bmc>| {
            bmc.meta.uid == self.bmc.meta.uid && bmc.status.pending() == Some(&self.operation)
        };
        Ok(object::get::<Bmc>(state, None, self.bmc.name())?.filter(is_same))
    }

    /// Fails if the BMC is no longer the one for which the operation was requested.
    pub fn check_current(&self, state: &Snapshot) -> Result<Object<Bmc>> {
        let changed = || Error::conflict("the BMC was changed or removed meanwhile");
        let bmc = self.current(state)?.filter(|bmc| bmc.spec.url == self.bmc.spec.url);
        let bmc = bmc.ok_or_else(changed)?;
        check_member(state, &bmc)?;
        Ok(bmc)
    }

    /// Fails if the operation must no longer cut the power. The leader calls this just before it
    /// does so. `voters` are the member numbers of Raft's voters.
    pub fn check_power_off(
        &self,
        state: &Snapshot,
        voters: &BTreeSet<u64>,
        now: Time,
    ) -> Result<()> {
        let bmc = self.check_current(state)?;
        let node = object::expect::<Node>(state, None, bmc.name())?;
        let operation = &self.operation;

        // `loss` counts the times that the node has been declared lost, and is `None` while it is
        // not lost. If it has changed for a node that was lost, the node has responded since.
        let was_lost = operation.loss.is_some();
        let is_back = was_lost && operation.loss != current_loss(&node);
        let has_restarted = operation.daemon_started_at != daemon_started_at(&node);
        if is_back || has_restarted {
            return Err(Error::conflict("the node has come back meanwhile, and was left on"));
        }

        // A leader starts an operation promptly, so an old one is taken to have waited for a
        // leader. It must not cut the power long after it was requested.
        if now > operation.requested_at.plus(EXPIRY) {
            return Err(Error::conflict("the request expired while the cluster had no leader"));
        }

        // A user must not power off a voter that the quorum needs. Fencing skips that check,
        // because its node is lost already.
        if operation.action != PowerAction::Fence {
            return check_quorum(state, voters, bmc.name(), now);
        }

        if !bmc.spec.fencing {
            return Err(Error::conflict("power fencing was turned off"));
        }
        match fencing::suspension(state, &bmc, &node) {
            Some(reason) => Err(Error::conflict(reason)),
            None => Ok(()),
        }
    }

    /// Records that the BMC has reported `off`, and ends the operation unless the machine is to be
    /// powered on. A lost node is marked as fenced (confirmed to be off), unless it is already, so
    /// that its VMs can safely restart elsewhere.
    pub fn record_off(&self, state: &Snapshot, now: Time) -> Result<Txn> {
        let bmc = self.check_current(state)?;
        let node = object::expect::<Node>(state, None, bmc.name())?;

        let mut txn = if matches!(self.operation.action, PowerAction::On | PowerAction::Cycle) {
            // The caller powers the machine on next. The marker records that, so that neither
            // fencing nor a new leader that resumes this operation cuts the power during the boot.
            let mut txn = require_pending(state, &bmc);
            let operation = self.operation.number;
            let marker = PowerOn { operation, daemon_started_at: daemon_started_at(&node) };
            let bmc_key = key::object::<Bmc>(None, bmc.name());
            object::put_section(&mut txn, state, &bmc_key, POWER_ON, &marker, Vec::new())?;
            txn
        } else {
            self.finish(state, Ok(()), now)?
        };

        // A node that has responded since the request may be running again, so it is fenced only if
        // it has been lost ever since. An unverified BMC may belong to another machine, and a plain
        // power-on never fences.
        let may_fence =
            bmc.status.verified_at.is_some() && self.operation.action != PowerAction::On;
        if let Some(loss) = self.operation.loss
            && current_loss(&node) == Some(loss)
            && may_fence
            && !node.status.is_off()
        {
            let confirmation = fence::Confirmation { actor: CONTROL, source: "its BMC", loss };
            fence::record(&mut txn, state, &node, &confirmation, now)?;
        }
        Ok(txn)
    }

    /// Ends the operation. The transaction is empty if it has ended already.
    pub fn finish(&self, state: &Snapshot, outcome: Result<()>, now: Time) -> Result<Txn> {
        let Some(bmc) = self.current(state)? else { return Ok(Txn::new()) };
        let mut txn = require_pending(state, &bmc);
        let error = outcome.err();

        // A user's operation has a task that reports its failure. Fencing has only events, and is
        // retried without end, so a repeated failure is reported once.
        let node = object::expect::<Node>(state, None, bmc.name())?;
        let is_fencing = self.operation.action == PowerAction::Fence;
        if is_fencing
            && let Some(error) = &error
            && !is_repeated_failure(&bmc, &node, error)
        {
            let draft = EventDraft {
                actor: CONTROL,
                level: Level::Error,
                kind: "node.fencing_failed",
                object: Some(node.reference()),
                text: format!("node \"{}\" was not fenced: {}", bmc.name(), error.with_hint()),
            };
            events::note(&mut txn, now, draft)?;
        }

        let result = PowerResult { operation: self.operation.number, finished_at: now, error };
        let bmc_key = key::object::<Bmc>(None, bmc.name());
        object::put_section(&mut txn, state, &bmc_key, RESULT, &result, Vec::new())?;
        Ok(txn)
    }
}

fn require_pending(state: &Snapshot, bmc: &Object<Bmc>) -> Txn {
    let mut txn = Txn::new();
    require_unchanged(&mut txn, None, bmc);
    require_unchanged_record(&mut txn, state, &section_key(bmc.name(), RESULT));
    txn
}

/// Refuses to power off a voter that the quorum needs. Without a quorum, nothing could record the
/// result or power the machine on again.
fn check_quorum(state: &Snapshot, voters: &BTreeSet<u64>, node: &str, now: Time) -> Result<()> {
    let mut members = key_holders(state);
    members.retain(|member| voters.contains(&member.spec.number));

    let stays = |member: &&Object<Member>| {
        let name = member.name();
        name != node && is_responding(state, name) && !is_going_down(state, name, now)
    };
    let is_voter = members.iter().any(|member| member.name() == node);
    let is_needed = is_voter && members.iter().filter(stays).count() <= voters.len() / 2;
    if is_needed && is_responding(state, node) {
        let message = format!("the cluster would lose its quorum without node \"{node}\"");
        return Err(Error::conflict(message).hint("shut the host down from its own shell"));
    }
    Ok(())
}

/// Whether the node is being powered off, or was so recently that it still counts as responding.
fn is_going_down(state: &Snapshot, node: &str, now: Time) -> bool {
    // A BMC that cannot be decoded may be cutting the power, so the quorum must not rely on it.
    let Ok(bmc) = object::get::<Bmc>(state, None, node) else { return true };
    let Some(bmc) = bmc else { return false };

    let is_recent = |result: &PowerResult| {
        result.error.is_none() && now < result.finished_at.plus(DETECTION_TIME)
    };
    let cuts_power = bmc.status.operation.is_some_and(|last| last.action != PowerAction::On);
    cuts_power
        && (bmc.status.pending().is_some() || bmc.status.result.as_ref().is_some_and(is_recent))
}

/// Whether the previous operation has failed alike while the node was lost this time.
fn is_repeated_failure(bmc: &Object<Bmc>, node: &Object<Node>, error: &Error) -> bool {
    let Some(previous) = &bmc.status.result else { return false };
    let Some(health) = &node.status.health else { return false };
    previous.error.as_ref() == Some(error) && previous.finished_at >= health.since
}

pub(super) fn evaluate(bmc: &Object<Bmc>, task: &Object<Task>) -> Verdict {
    match &bmc.status.result {
        Some(result) if result.operation == task.spec.order => {
            result.error.clone().map_or(Verdict::Done, Verdict::Failed)
        }
        Some(result) if result.operation > task.spec.order => {
            Verdict::Cancelled(Some(Error::conflict("a later power operation has replaced it")))
        }
        _ => Verdict::Wait,
    }
}
