//! The VM requests that the maintenance, balance and bulk migration controllers make. They go
//! through the same admission as user requests.

use novacron_model::compute::vm::{DrainRecord, MigrationMode, StopOptions};
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::task::TaskState;
use novacron_model::{Error, Name, Node, Object, Project, Result, Seconds, Task, Time, Vm, key};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, ProjectRef, Request, require_unchanged_record};
use crate::commit_error;
use crate::compute::capacity::VmAllocation;
use crate::compute::scheduler::{self, Assignment};
use crate::compute::vm as verbs;
use crate::index::{self, row};

/// The actor shown in the tasks and events of these requests.
pub(super) const ACTOR: &str = "maintenance";
/// Status section of a VM with its [`DrainRecord`].
const AWAY: &str = "away";
/// Delay before a failed migration is retried.
const RETRY_DELAY: Seconds = Seconds(60);

fn admit_for_vm(
    actor: &str,
    state: &Snapshot,
    vm: &Object<Vm>,
    now: Time,
    admit: impl FnOnce(&mut Request<'_>) -> Result<Admitted>,
) -> Result<Admitted> {
    let project = ProjectRef::of(state, vm)?.name;
    let project = object::expect::<Project>(state, None, project.as_str())?;

    let mut count = 0;
    let mut fresh_uid = || {
        count += 1;
        derive_uid(vm, now, count)
    };
    admit(&mut Request::for_controller(actor, state, now, &project, &mut fresh_uid))
}

/// Derives a uid that is unique to this request, because planners may not use randomness.
fn derive_uid(vm: &Object<Vm>, now: Time, count: u8) -> Uuid {
    let mut tail = [0; 10];
    tail[0] = count;
    // Every request increments the generation.
    tail[1] = vm.meta.generation.to_be_bytes()[7];
    tail[2..].copy_from_slice(&vm.meta.uid.as_bytes()[8..]);

    let millis = u64::try_from(now.0).unwrap_or(0);
    uuid::Builder::from_unix_timestamp_millis(millis, &tail).into_uuid()
}

/// Requests a migration as a user would, with its own task.
pub(crate) fn migrate(
    state: &Snapshot,
    vm: &Object<Vm>,
    to: Option<&Name>,
    now: Time,
) -> Result<Admitted> {
    migrate_as(ACTOR, state, vm, to, now)
}

/// Like [`migrate`], with `actor` in the task and the events.
pub(crate) fn migrate_as(
    actor: &str,
    state: &Snapshot,
    vm: &Object<Vm>,
    to: Option<&Name>,
    now: Time,
) -> Result<Admitted> {
    // Use pre-copy: no user has accepted the risk of a post-copy for this guest.
    let mode = Some(MigrationMode::PreCopy);
    let body = MigrateRequest { to: to.cloned(), mode, ..MigrateRequest::default() };
    admit_for_vm(actor, state, vm, now, |request| verbs::migrate(request, vm, &body))
}

/// Migrates a VM to the given node, or to the best one, and records `away.home` as its original
/// node.
pub(super) fn migrate_and_record(
    state: &Snapshot,
    vm: &Object<Vm>,
    to: Option<&Name>,
    away: DrainRecord,
    now: Time,
) -> Result<Txn> {
    let Admitted { mut txn, task } = migrate(state, vm, to, now)?;
    put_away(&mut txn, state, vm, &DrainRecord { epoch: epoch(vm) + 1, task, ..away })?;
    Ok(txn)
}

/// Dry-runs a migration to node `to`, or else to the best node. Returns the target node and the
/// state after the migration.
pub(crate) fn dry_run_move(
    state: &Snapshot,
    vm: &Object<Vm>,
    to: Option<&Name>,
    now: Time,
) -> Result<(Name, Snapshot)> {
    let project = ProjectRef::of(state, vm)?;
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    let apply = |txn: &Txn| state.after(txn).map_err(|error| commit_error(&error));
    let no_target = || Error::internal(format!("VM \"{}\" has no migration target", vm.name()));

    // Admission chooses the target. It either starts a migration that reserves capacity there, or
    // places the VM there at once.
    let admitted = apply(&migrate(state, vm, to, now)?.txn)?;
    let moving_vm = object::by_key::<Vm>(&admitted, &vm_key)?.ok_or_else(no_target)?;
    let (to, allocation) = if let Some(migration) = &moving_vm.status.migration {
        (&migration.to, VmAllocation::reserved(migration))
    } else {
        let placement = moving_vm.status.placement.as_ref().ok_or_else(no_target)?;
        (placement.node.as_ref().ok_or_else(no_target)?, VmAllocation::of(placement))
    };

    // Placing the VM on the target, in the original state, stands for the finished migration.
    let assignment =
        Assignment { node: object::expect::<Node>(state, None, to.as_str())?, allocation };
    let mut constraints = scheduler::migration_constraints(state, &project, vm, None)?;
    // Replicated volumes are left out, because the target may get its copies of them only during
    // the real migration.
    constraints.replicated.clear();
    let txn = scheduler::place(state, &vm_key, &project, vm, &assignment, &constraints, now)?;
    Ok((to.clone(), apply(&txn)?))
}

/// Shuts a guest down until its node leaves maintenance.
pub(super) fn stop(
    state: &Snapshot,
    vm: &Object<Vm>,
    stop_order: &StopOptions,
    away: DrainRecord,
    now: Time,
) -> Result<Txn> {
    let body = StopRequest { timeout: None, force: stop_order.force };
    let mut txn =
        admit_for_vm(ACTOR, state, vm, now, |request| verbs::stop(request, vm, &body))?.txn;
    put_away(&mut txn, state, vm, &DrainRecord { epoch: epoch(vm), stopped: true, ..away })?;
    Ok(txn)
}

pub(super) fn start(state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<Txn> {
    Ok(admit_for_vm(ACTOR, state, vm, now, |request| verbs::start(request, vm))?.txn)
}

fn put_away(txn: &mut Txn, state: &Snapshot, vm: &Object<Vm>, away: &DrainRecord) -> Result<()> {
    let vm_key = key::object::<Vm>(Some(ProjectRef::of(state, vm)?.uid), vm.name());
    object::put_section(txn, state, &vm_key, AWAY, away, vec![row(index::AWAY, &away.home)])
}

/// Deletes the record of the VM's original node, so the VM stays where it is.
pub(super) fn clear_away(txn: &mut Txn, state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let vm_key = key::object::<Vm>(Some(ProjectRef::of(state, vm)?.uid), vm.name());
    let section = key::section(&vm_key, AWAY);
    require_unchanged_record(txn, state, &section);
    txn.deletes.push(Key::from(section));
    Ok(())
}

pub(super) fn epoch(vm: &Object<Vm>) -> u64 {
    vm.status.placement.as_ref().map_or(0, |placement| placement.epoch)
}

/// The failure of the last migration that maintenance requested for a VM.
pub(super) struct FailedMove {
    pub error: Error,
    finished: Time,
    /// A user cancelled the migration.
    pub cancelled: bool,
}

impl FailedMove {
    /// The time of the next retry, or `None` to retry now. A failure time in the future was
    /// recorded before the clock was set back and causes no delay.
    pub fn retry_time(&self, now: Time) -> Option<Time> {
        let retry_at = self.finished.plus(RETRY_DELAY);
        (self.finished <= now && now < retry_at).then_some(retry_at)
    }
}

pub(super) fn failed_move(state: &Snapshot, vm: &Object<Vm>) -> Option<FailedMove> {
    // The record has the epoch that the migration leads to, so a VM behind it has not moved.
    let away = vm.status.away.as_ref().filter(|away| away.epoch > epoch(vm))?;
    let scope = ProjectRef::of(state, vm).ok()?.uid;
    let task =
        object::get::<Task>(state, Some(scope), &away.task?.to_string()).skip_undecodable()?;
    let outcome = task.status.outcome?;

    Some(FailedMove {
        error: outcome.error.unwrap_or_else(|| Error::conflict("its migration was cancelled")),
        finished: outcome.finished,
        cancelled: outcome.state == TaskState::Cancelled,
    })
}
