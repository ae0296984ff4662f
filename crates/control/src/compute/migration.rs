//! The live migration state machine.
//!
//! The agents on both nodes report their progress. The [`next()`] step follows from their reports
//! and is committed before either agent acts on it.
//!
//! ```text
//!  source ready, target waits ─▶ copy ─▶ source done, target done ─▶ SWITCH ─▶ target runs ─▶ over
//!             a forecast that misses the goal, any error, the deadline, cancellation ─▶ undo
//!                                                    undo ─▶ target gone ─▶ release ─▶ over
//! ```
//!
//! `SWITCH` is one transaction that changes the node, the epoch, both nodes' counters and the VM's
//! volumes. It is prepared while memory is still being copied. The target commits it at switchover;
//! this is the only commit during the downtime. If it has become stale or a daemon crashed in
//! between, both sides report done and the planner builds it again.
//!
//! In a post-copy migration the switch happens before all memory is transferred, and the migration
//! lasts until the target has the rest. If either side fails in that phase, the guest restarts from
//! its disks in a new epoch.

mod cleanup;
mod forecast;
mod method;
mod next;

use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, LEFT, SWITCH};
use novacron_model::compute::vm::platform::ZSTD;
use novacron_model::compute::vm::{Migration, MigrationSide, MigrationStep, Placement, SideState};
use novacron_model::task::{MigrationReport, Outcome, TaskState};
use novacron_model::{Error, Level, Name, Node, Object, Result, Task, Time, Vm, key};
use novacron_store::{CommitError, Key, Snapshot, Txn, object};

use self::next::{MigrationState, Next, next};
use crate::admission::{ProjectRef, Request, require_unchanged_record};
use crate::compute::capacity::VmAllocation;
use crate::compute::scheduler::Assignment;
use crate::compute::vm::PLACEMENT;
use crate::compute::{capacity, scheduler};
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index::{self, Row, row};
use crate::plan::Plan;
use crate::{commit_error, learned_model, task};

pub(crate) use self::cleanup::{cleanup_deadline, drop_lost_cleanup, request_cleanup};
pub(crate) use self::method::{channels, hypervisor_has};

/// Status section with the migration's current step. `SECTIONS` lists all related sections.
pub(crate) const MIGRATION: &str = "migration";
const SECTIONS: [&str; 4] = [MIGRATION, DEPARTURE, ARRIVAL, SWITCH];

/// Plans the next step of a VM's migration, and wakes the planner again at its deadline. The switch
/// is the transaction that assigns the VM to the target.
pub(crate) fn plan(
    state: &Snapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    migration: &Migration,
    now: Time,
) -> Result<Plan> {
    let project = ProjectRef::of(state, vm)?;
    let observed = MigrationState::read(state, &project, vm, migration, now)?;

    let is_copying = matches!(migration.step, MigrationStep::Copy | MigrationStep::PostCopy);
    let is_live = !migration.still;
    let txn = match next(&observed) {
        // The switch is stored in advance, so that the target can commit it as soon as the guest
        // pauses, without waiting for this planner.
        Next::Wait if is_copying && is_live => prepare_switch(state, vm_key, &observed)?,
        Next::Wait => Txn::new(),
        Next::StartCopy => start_copy(state, vm_key, &project, &observed)?,
        Next::Step(step) => {
            put_migration(state, vm_key, &project, &Migration { step, ..migration.clone() })?
        }
        Next::SetDeadline(deadline) => {
            put_migration(state, vm_key, &project, &Migration { deadline, ..migration.clone() })?
        }
        Next::Undo(error) => undo(state, vm_key, &project, migration, error)?,
        next @ (Next::StartPostCopy | Next::Switch) => {
            // A post-copy halts the source guest for good, so the switch is built and tested before
            // a post-copy too, although it is committed only later.
            let switch = switch_txn(state, vm_key, &project, &observed)?;
            // `after` dry-runs the switch on the snapshot that it was built from, so no record has
            // changed. A failed precondition is therefore the rule of an anti-affinity group. A
            // lack of capacity on the target is among the other errors.
            match state.after(&switch) {
                Ok(_) if next == Next::StartPostCopy => {
                    enter_post_copy(state, vm_key, &project, migration)?
                }
                Ok(_) => switch,
                Err(CommitError::Precondition { .. }) => {
                    undo(state, vm_key, &project, migration, group_conflict(vm_key, &migration.to))?
                }
                Err(reason) => undo(state, vm_key, &project, migration, commit_error(&reason))?,
            }
        }
        Next::Finish => finish_migration(state, vm_key, &project, &observed)?,
    };

    let due = migration.began.plus(migration.deadline);
    let wake = (due > now).then_some(due);
    Ok(Plan { wake, ..Plan::commit(txn) })
}

/// The error for a group conflict at switchover. A migration reserves CPU and memory but no place
/// in a group, so that failover never has to wait for it.
fn group_conflict(vm_key: &str, to: &Name) -> Error {
    let vm = vm_key.rsplit('/').next().unwrap_or_default();
    Error::conflict(format!(
        "another VM of its anti-affinity group was placed on node \"{to}\" or in its zone first"
    ))
    .hint(format!("`novacron explain {vm}` shows where it can go now"))
}

fn undo(
    state: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    migration: &Migration,
    reason: Error,
) -> Result<Txn> {
    let undoing =
        Migration { step: MigrationStep::Undo, failure: Some(reason), ..migration.clone() };
    put_migration(state, vm_key, project, &undoing)
}

/// Enters the copy step and records the forecast in the task.
fn start_copy(
    state: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    observed: &MigrationState<'_>,
) -> Result<Txn> {
    let rates = observed.source.and_then(|side| side.pace);
    let nodes = [&observed.migration.from, &observed.migration.to];
    let can_compress = nodes.iter().all(|node| hypervisor_has(state, node.as_str(), ZSTD));
    let planned = method::choose_method(observed.migration, rates, can_compress, observed.now);

    let mut txn = put_migration(state, vm_key, project, &planned)?;
    if planned.forecast.is_some() {
        let mut report = migration_summary(&planned);
        if !planned.still {
            report.forecast =
                report.forecast.map(|formula| learned_model::correct_migration(state, formula));
        }
        task::note_migration(&mut txn, state, project, planned.task, &report)?;
    }
    Ok(txn)
}

/// Enters the post-copy step, in which the source guest halts permanently once a switch is prepared
/// for this step.
fn enter_post_copy(
    state: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    migration: &Migration,
) -> Result<Txn> {
    let split = Migration { step: MigrationStep::PostCopy, split: true, ..migration.clone() };
    let mut txn = put_migration(state, vm_key, project, &split)?;

    // A concurrent cancellation either commits first or is rejected.
    let task = key::object::<Task>(Some(project.uid), &migration.task.to_string());
    require_unchanged_record(&mut txn, state, &task);

    // The new step invalidates the prepared switch. Without one, the planner prepares another.
    Ok(txn.delete(key::section(vm_key, SWITCH)))
}

/// Whether the switch is still to come. Until then the source owns the guest, whatever the target
/// has received.
pub(crate) fn before_switch(migration: &Migration) -> bool {
    migration.step != MigrationStep::Resume
}

/// Whether the nodes are getting ready, which includes copies of replicated volumes on the target.
pub(crate) fn is_preparing(migration: &Migration) -> bool {
    migration.step == MigrationStep::Prepare
}

/// Whether the node has been removed from the cluster.
fn is_removed(state: &Snapshot, node: &Name) -> bool {
    state.get(&key::object::<Node>(None, node.as_str())).is_none()
}

/// Stores a new migration or its next step.
pub(crate) fn put_migration(
    state: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    migration: &Migration,
) -> Result<Txn> {
    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, state, &key::section(vm_key, MIGRATION));
    object::put_section(&mut txn, state, vm_key, MIGRATION, migration, rows(project, migration))?;
    Ok(txn)
}

/// Index rows that show the VM and its disks' images to the target, protect the destination pools
/// from deletion, and wake this planner when the task or either node changes.
fn rows(project: &ProjectRef, migration: &Migration) -> Vec<Row> {
    let task = key::object::<Task>(Some(project.uid), &migration.task.to_string());
    let nodes =
        [&migration.from, &migration.to].map(|node| key::object::<Node>(None, node.as_str()));
    let mut rows = vec![row(index::NODE, &migration.to), row(index::WAITS_ON, &task)];
    rows.extend(nodes.iter().map(|node| row(index::WAITS_ON, node)));

    let disks = &migration.disks;
    rows.extend(disks.iter().filter_map(|disk| Some(row(index::IMAGE, disk.image.as_ref()?))));
    rows.extend(disks.iter().map(|disk| row(index::POOL, migration.pool_of(disk))));

    rows.sort();
    rows.dedup();
    rows
}

/// Stores the switch transaction for the target to commit.
fn prepare_switch(state: &Snapshot, vm_key: &str, observed: &MigrationState<'_>) -> Result<Txn> {
    let mut txn = Txn::new();
    if state.get(&key::section(vm_key, SWITCH)).is_some() {
        return Ok(txn);
    }

    let switch = switch_txn(state, vm_key, &ProjectRef::of(state, observed.vm)?, observed)?;
    require_unchanged_record(&mut txn, state, &key::section(vm_key, MIGRATION));
    object::put_section(&mut txn, state, vm_key, SWITCH, &switch, Vec::new())?;
    Ok(txn)
}

/// Builds the transaction that assigns the VM to the target. It requires an unchanged migration
/// record, so it cannot commit once the migration has taken another step, such as a rollback.
///
/// It also asks the source to destroy its guest and delete the files that the VM leaves there. It
/// may be built in advance, but must be committed only when the transfer is complete.
fn switch_txn(
    state: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    observed: &MigrationState<'_>,
) -> Result<Txn> {
    let MigrationState { vm, migration, now, .. } = *observed;
    let node = object::expect::<Node>(state, None, migration.to.as_str())?;
    let constraints =
        scheduler::migration_constraints(state, project, vm, migration.pool.as_ref())?;
    let assignment = Assignment { node, allocation: VmAllocation::reserved(migration) };
    let mut txn = scheduler::place(state, vm_key, project, vm, &assignment, &constraints, now)?;
    // `place` returns an empty transaction if the node's capacity is unknown.
    if txn.is_empty() {
        return Err(Error::unavailable(format!("node \"{}\" has not reported yet", migration.to)));
    }

    // Release the reservation first, or the VM would count twice against the target's capacity.
    txn.counters.splice(0..0, release_reservation(migration));

    let resuming = Migration { step: MigrationStep::Resume, ..migration.clone() };
    txn.merge(put_migration(state, vm_key, project, &resuming)?);
    request_cleanup(&mut txn, state, vm_key, &migration.from, migration.files())?;

    // The migration's event replaces the scheduler's.
    txn.appends.clear();
    note_arrival(&mut txn, vm, &migration_summary(migration), now)?;
    Ok(txn)
}

/// Counter updates that release the VM's reservation on the target.
fn release_reservation(migration: &Migration) -> Vec<novacron_store::CounterAdd> {
    let mut placement = Placement { node: Some(migration.to.clone()), ..Placement::default() };
    VmAllocation::reserved(migration).write_to(&mut placement);
    capacity::release(&placement)
}

/// Records the event that a VM has migrated.
pub(crate) fn note_arrival(
    txn: &mut Txn,
    vm: &Object<Vm>,
    migrated: &MigrationReport,
    now: Time,
) -> Result<()> {
    let MigrationReport { from, to, .. } = migrated;
    let reference = vm.reference();
    let text =
        format!("{} migrated from node \"{from}\" to node \"{to}\"", display_ref(&reference));
    let event = EventDraft {
        actor: CONTROL,
        level: Level::Info,
        kind: "vm.migrated",
        object: Some(reference),
        text,
    };
    events::note(txn, now, event)
}

fn migration_summary(migration: &Migration) -> MigrationReport {
    let Migration { from, to, forecast, .. } = migration.clone();
    let moves_memory = !migration.still && migration.failure.is_none();
    MigrationReport {
        from,
        to,
        forecast,
        measured: None,
        method: moves_memory.then_some(migration.method),
    }
}

/// Finishes a migration that has succeeded, failed or been rolled back: deletes its records from
/// the VM's status, and stores the outcome in its task.
///
/// After a rollback, the transaction also releases the target's capacity and has it delete any
/// files that it still holds. A guest that a failed post-copy has destroyed is restarted.
fn finish_migration(
    snapshot: &Snapshot,
    vm_key: &str,
    project: &ProjectRef,
    observed: &MigrationState<'_>,
) -> Result<Txn> {
    let migration = observed.migration;
    // `frees` lets a migration end even if the store's disk is full.
    let mut txn = Txn { frees: true, ..Txn::new() };
    require_unchanged_record(&mut txn, snapshot, &key::section(vm_key, MIGRATION));
    clear(&mut txn, snapshot, vm_key);

    // A migration that ends before the switch, which assigns the VM to the target, was rolled back.
    // It still has its reservation, and may have left files on the target. A target that reports
    // its rollback (`Back`) without an error has removed them itself.
    if before_switch(migration) {
        txn.counters.extend(release_reservation(migration));
        let is_target_clean = observed
            .target
            .is_some_and(|side| side.state == SideState::Back && side.error.is_none());
        if !is_target_clean && !is_removed(snapshot, &migration.to) {
            request_cleanup(&mut txn, snapshot, vm_key, &migration.to, migration.target_files())?;
        }
    }

    // A failed post-copy can leave neither node with all of the guest's memory.
    let mut failure = observed.failure();
    if let Some(reason) = &mut failure
        && observed.lost_guest()
    {
        reason.message.push_str("; the guest's memory is lost, and it restarts from its disks");
        restart_guest(&mut txn, snapshot, vm_key, observed)?;
    }

    finish_task(&mut txn, snapshot, project, observed, failure)?;
    Ok(txn)
}

/// Ends the migration's task with its outcome, forecast and statistics. The statistics of a
/// successful live migration are also added to `txn` for the model that corrects forecasts.
fn finish_task(
    txn: &mut Txn,
    snapshot: &Snapshot,
    project: &ProjectRef,
    observed: &MigrationState<'_>,
    failure: Option<Error>,
) -> Result<()> {
    let migration = observed.migration;
    let (state, error) = match failure {
        None => (TaskState::Succeeded, None),
        Some(_) if observed.cancelled => (TaskState::Cancelled, None),
        Some(error) => (TaskState::Failed, Some(error)),
    };

    let mut report = migration_summary(migration);
    if state == TaskState::Succeeded {
        // The target's statistics are preferred, because their downtime runs until the guest has
        // resumed there.
        let statistics = |side: Option<&MigrationSide>| side.and_then(|side| side.passage);
        report.measured = statistics(observed.target).or(statistics(observed.source));
    }
    if let Some(method) = &mut report.method {
        // A planned post-copy may not have been needed.
        let reached_post_copy = migration.split;
        method.post_copy = reached_post_copy;
    }

    // There are two forecasts. The migration stores the one calculated from the measured rates. The
    // task stores the one that the user saw, as corrected by a model trained on earlier migrations.
    // The report keeps the user's.
    let task_key = key::object::<Task>(Some(project.uid), &migration.task.to_string());
    let announced = object::section::<MigrationReport>(snapshot, &task_key, "migration")?;
    report.forecast = announced.and_then(|announced| announced.forecast).or(report.forecast);

    // The model learns from the difference between the uncorrected forecast and the measurement.
    let is_live = !migration.still;
    if is_live
        && let Some(uncorrected) = migration.forecast
        && let Some(measured) = report.measured
    {
        learned_model::note_migration(txn, snapshot, uncorrected, measured, observed.now)?;
    }

    let outcome = Outcome { state, finished: observed.now, error };
    txn.merge(task::finish_migration(snapshot, project, migration.task, &outcome, &report)?);
    Ok(())
}

/// Restarts a guest that a failed post-copy has destroyed. Incrementing the placement's epoch
/// invalidates any remaining guest process. The VM's node then starts a new guest, regardless of
/// the restart policy.
fn restart_guest(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    observed: &MigrationState<'_>,
) -> Result<()> {
    let mut placement = observed.vm.status.placement.clone().unwrap_or_default();
    placement.epoch += 1;

    require_unchanged_record(txn, state, &key::section(vm_key, PLACEMENT));
    let rows = scheduler::placement_rows(state, vm_key);
    object::put_section(txn, state, vm_key, PLACEMENT, &placement, rows)?;

    let reference = observed.vm.reference();
    let text =
        format!("{} lost its memory in a post-copy and is restarting", display_ref(&reference));
    let event = EventDraft {
        actor: CONTROL,
        level: Level::Warning,
        kind: "vm.torn",
        object: Some(reference),
        text,
    };
    events::note(txn, observed.now, event)
}

/// Deletes all migration sections, including any written after an earlier migration ended.
pub(crate) fn clear(txn: &mut Txn, state: &Snapshot, vm_key: &str) {
    let sections = SECTIONS.map(|name| key::section(vm_key, name));
    txn.deletes.extend(sections.into_iter().filter(|key| state.get(key).is_some()).map(Key::from));
}

/// Aborts a migration found in a recovered or restored state. Its real outcome is unknown, and
/// either node may have the only copy of a disk, so neither deletes any files.
pub(crate) fn abort_after_recovery(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    vm: &Object<Vm>,
    now: Time,
) {
    // `left` asks nodes to delete the files of earlier migrations. These requests are withdrawn
    // even if no migration is running, because the VM may have moved back to such a node since.
    for cleanup in &vm.status.left {
        let section = key::section(vm_key, &format!("{LEFT}/{}", cleanup.node));
        txn.deletes.push(Key::from(section));
    }

    let Some(migration) = &vm.status.migration else { return };
    require_unchanged_record(txn, state, &key::section(vm_key, MIGRATION));
    clear(txn, state, vm_key);
    // The switch to the target releases the reservation itself.
    if before_switch(migration) {
        txn.counters.extend(release_reservation(migration));
    }

    let error = Some(Error::conflict("the cluster was recovered from an earlier state"));
    let outcome = Outcome { state: TaskState::Failed, finished: now, error };
    let report = migration_summary(migration);
    let finished = ProjectRef::of(state, vm).and_then(|project| {
        task::finish_migration(state, &project, migration.task, &outcome, &report)
    });
    // An unreadable task must not block the recovery.
    txn.merge(finished.unwrap_or_default());
}

/// Allows cancellation while the migration can still be rolled back. The planner then rolls it
/// back.
pub(crate) fn check_cancellable(
    request: &Request<'_>,
    txn: &mut Txn,
    vm: Option<Object<Vm>>,
) -> Result<()> {
    let can_roll_back = |migration: &Migration| before_switch(migration) && !migration.split;
    let cancellable = vm.filter(|vm| vm.status.migration.as_ref().is_some_and(can_roll_back));
    let Some(vm) = cancellable else {
        return Err(Error::conflict("the migration cannot be cancelled any more"));
    };

    // The migration must not pass the point of no return before the cancellation commits.
    let vm_key = key::object::<Vm>(Some(request.project_ref()?.uid), vm.name());
    require_unchanged_record(txn, request.state, &key::section(&vm_key, MIGRATION));
    Ok(())
}
