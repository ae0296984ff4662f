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

mod forecast;
mod method;
mod next;

use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, LEFT, SWITCH};
use novacron_model::compute::vm::{
    Left, LeftFile, Migration, MigrationMethod, MigrationSide, MigrationStep, Placement, SideState,
};
use novacron_model::task::{Migrated, Outcome, TaskState};
use novacron_model::{Error, Level, Name, Node, Object, Result, Task, Time, Vm, key};
use novacron_store::{CommitError, Key, Snapshot, Txn, object};

use self::next::{MigrationState, Next, next};
use crate::admission::{ProjectRef, Request, require_unchanged, require_unchanged_record};
use crate::cluster::fence;
use crate::compute::capacity::VmAllocation;
use crate::compute::scheduler::Assignment;
use crate::compute::vm::PLACEMENT;
use crate::compute::{capacity, scheduler};
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index::{self, Row, row};
use crate::plan::Plan;
use crate::{commit_error, task};

pub(crate) use self::method::channels;

/// Status section with the migration's current step. `SECTIONS` lists all related sections.
pub(crate) const MIGRATION: &str = "migration";
const SECTIONS: [&str; 4] = [MIGRATION, DEPARTURE, ARRIVAL, SWITCH];

pub(crate) fn plan(
    at: &Snapshot,
    family: &str,
    vm: &Object<Vm>,
    migration: &Migration,
    now: Time,
) -> Result<Plan> {
    let home = ProjectRef::of(at, vm)?;
    let seen = MigrationState::of(at, &home, vm, migration, now)?;
    let copies = matches!(migration.step, MigrationStep::Copy | MigrationStep::PostCopy);
    let txn = match next(&seen) {
        Next::Wait if copies && !migration.still => prepare_switch(at, family, &seen)?,
        Next::Wait => Txn::new(),
        Next::SetOut => begin_copy(at, family, &home, &seen)?,
        Next::Step(step) => enter(at, family, &home, &Migration { step, ..migration.clone() })?,
        Next::Undo(error) => undo(at, family, &home, migration, error)?,
        next @ (Next::Split | Next::Switch) => {
            let switch = switch(at, family, &home, &seen)?;
            // A failure here is permanent: a group conflict, or no capacity on the target.
            match at.after(&switch) {
                Ok(_) if next == Next::Split => split(at, family, &home, migration)?,
                Ok(_) => switch,
                Err(CommitError::Precondition { .. }) => {
                    undo(at, family, &home, migration, overtaken(&migration.to))?
                }
                Err(why) => undo(at, family, &home, migration, commit_error(&why))?,
            }
        }
        Next::Over => end(at, family, &home, &seen)?,
    };
    let due = migration.began.plus(migration.deadline);
    let wake = (due > now).then_some(due);
    Ok(Plan { wake, ..Plan::commit(txn) })
}

/// The error for a group conflict at switchover. A migration reserves CPU and memory but no place
/// in a group, so that failover never has to wait for it.
fn overtaken(to: &Name) -> Error {
    Error::conflict(format!(
        "another VM of its anti-affinity group was placed on node \"{to}\" or in its zone first"
    ))
    .hint("`novacron explain` shows where it can go now")
}

fn undo(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    migration: &Migration,
    why: Error,
) -> Result<Txn> {
    let (step, failure) = (MigrationStep::Undo, Some(why));
    enter(at, family, home, &Migration { step, failure, ..migration.clone() })
}

/// Enters the copy step and records the forecast in the task.
fn begin_copy(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    seen: &MigrationState<'_>,
) -> Result<Txn> {
    let pace = seen.source.and_then(|side| side.pace);
    let sets_out = method::choose_method(seen.migration, pace, seen.now);
    let mut txn = enter(at, family, home, &sets_out)?;
    if sets_out.forecast.is_some() {
        task::note_migration(&mut txn, at, home, sets_out.task, &migrated(&sets_out))?;
    }
    Ok(txn)
}

/// Enters the post-copy step, in which the source guest halts permanently once a switch is prepared
/// for this step.
fn split(at: &Snapshot, family: &str, home: &ProjectRef, migration: &Migration) -> Result<Txn> {
    let split = Migration { step: MigrationStep::PostCopy, split: true, ..migration.clone() };
    let mut txn = enter(at, family, home, &split)?;
    // A concurrent cancellation either commits first or is rejected.
    let task = key::object::<Task>(Some(home.uid), &migration.task.to_string());
    require_unchanged_record(&mut txn, at, &task);
    Ok(txn.delete(key::section(family, SWITCH)))
}

/// Whether the switch is still to come. Until then the source owns the guest, whatever the target
/// has received.
pub(crate) fn before_switch(migration: &Migration) -> bool {
    migration.step != MigrationStep::Resume
}

/// Whether the node has been removed from the cluster.
fn is_gone(at: &Snapshot, node: &Name) -> bool {
    at.get(&key::object::<Node>(None, node.as_str())).is_none()
}

/// Stores a new migration or its next step.
pub(crate) fn enter(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    migration: &Migration,
) -> Result<Txn> {
    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, at, &key::section(family, MIGRATION));
    object::put_section(&mut txn, at, family, MIGRATION, migration, rows(home, migration))?;
    Ok(txn)
}

/// Index rows that show the VM and its disks' images to the target, protect the destination pools
/// from deletion, and wake this planner when the task or either node changes.
fn rows(home: &ProjectRef, migration: &Migration) -> Vec<Row> {
    let task = key::object::<Task>(Some(home.uid), &migration.task.to_string());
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
fn prepare_switch(at: &Snapshot, family: &str, seen: &MigrationState<'_>) -> Result<Txn> {
    let mut txn = Txn::new();
    if at.get(&key::section(family, SWITCH)).is_some() {
        return Ok(txn);
    }
    let switch = switch(at, family, &ProjectRef::of(at, seen.vm)?, seen)?;
    require_unchanged_record(&mut txn, at, &key::section(family, MIGRATION));
    object::put_section(&mut txn, at, family, SWITCH, &switch, Vec::new())?;
    Ok(txn)
}

/// Builds the transaction that assigns the VM to the target. It becomes invalid as soon as the
/// migration takes another step.
fn switch(
    at: &Snapshot,
    family: &str,
    home: &ProjectRef,
    seen: &MigrationState<'_>,
) -> Result<Txn> {
    let MigrationState { vm, migration, now, .. } = *seen;
    let node = object::expect::<Node>(at, None, migration.to.as_str())?;
    let ties = scheduler::moving(at, home, vm, migration.pool.as_ref())?;
    let berth = Assignment { node, share: VmAllocation::reserved(migration) };
    let mut txn = scheduler::place(at, family, home, vm, &berth, &ties, now)?;
    if txn.is_empty() {
        return Err(Error::unavailable(format!("node \"{}\" has not reported yet", migration.to)));
    }
    txn.counters.splice(0..0, reserved(migration));
    let resumes = Migration { step: MigrationStep::Resume, ..migration.clone() };
    txn.merge(enter(at, family, home, &resumes)?);
    leave(&mut txn, at, family, &migration.from, migration.files())?;
    txn.appends.clear();
    note_arrival(&mut txn, vm, &migrated(migration), now)?;
    Ok(txn)
}

/// Counter updates that release the VM's reservation on the target.
fn reserved(migration: &Migration) -> Vec<novacron_store::CounterAdd> {
    let mut placement = Placement { node: Some(migration.to.clone()), ..Placement::default() };
    VmAllocation::reserved(migration).write(&mut placement);
    capacity::release(&placement)
}

/// Tells the node that the VM is leaving to clean up. Pools that still contain files of its disks
/// are protected from deletion.
pub(crate) fn leave(
    txn: &mut Txn,
    at: &Snapshot,
    family: &str,
    from: &Name,
    files: Vec<LeftFile>,
) -> Result<()> {
    let mut rows = vec![row(index::NODE, from)];
    rows.extend(files.iter().map(|file| row(index::POOL, &file.pool)));
    let left = Left { node: from.clone(), files };
    object::put_section(txn, at, family, &format!("{LEFT}/{from}"), &left, rows)
}

pub(crate) fn note_arrival(
    txn: &mut Txn,
    vm: &Object<Vm>,
    migrated: &Migrated,
    now: Time,
) -> Result<()> {
    let (about, Migrated { from, to, .. }) = (vm.reference(), migrated);
    let text = format!("{} migrated from node \"{from}\" to node \"{to}\"", display_ref(&about));
    let (level, kind, object) = (Level::Info, "vm.migrated", Some(about));
    events::note(txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
}

fn migrated(migration: &Migration) -> Migrated {
    let Migration { from, to, forecast, .. } = migration.clone();
    let travels = !migration.still && migration.failure.is_none();
    Migrated { from, to, forecast, measured: None, method: travels.then_some(migration.method) }
}

/// Ends the migration: deletes its sections and records the outcome in its task.
fn end(at: &Snapshot, family: &str, home: &ProjectRef, seen: &MigrationState<'_>) -> Result<Txn> {
    let migration = seen.migration;
    let mut txn = Txn { frees: true, ..Txn::new() };
    require_unchanged_record(&mut txn, at, &key::section(family, MIGRATION));
    clear(&mut txn, at, family);
    if before_switch(migration) {
        txn.counters.extend(reserved(migration));
        let cleaned = |side: &MigrationSide| side.state == SideState::Back && side.error.is_none();
        let cleaned = seen.target.is_some_and(cleaned);
        if !cleaned && !is_gone(at, &migration.to) {
            leave(&mut txn, at, family, &migration.to, migration.copies())?;
        }
    }
    let mut error = seen.failure();
    if let Some(why) = error.as_mut().filter(|_| seen.lost_guest()) {
        why.message.push_str("; the guest's memory is lost, and it restarts from its disks");
        restart_migration(&mut txn, at, family, seen)?;
    }
    let state = match &error {
        None => TaskState::Succeeded,
        Some(_) if seen.cancelled => TaskState::Cancelled,
        Some(_) => TaskState::Failed,
    };
    let error = error.filter(|_| state == TaskState::Failed);
    let told = |side: Option<&MigrationSide>| side.and_then(|side| side.passage);
    let measured = told(seen.target).or(told(seen.source));
    let measured = measured.filter(|_| state == TaskState::Succeeded);
    let mut migrated = Migrated { measured, ..migrated(migration) };
    // The migration may have finished before it switched to post-copy.
    migrated.method =
        migrated.method.map(|it| MigrationMethod { post_copy: migration.split, ..it });
    let outcome = Outcome { state, finished: seen.now, error };
    txn.merge(task::conclude(at, home, migration.task, &outcome, &migrated)?);
    Ok(txn)
}

/// Increments the epoch, which invalidates any remaining guest process. The VM's node then starts a
/// new guest, regardless of the restart policy.
fn restart_migration(
    txn: &mut Txn,
    at: &Snapshot,
    family: &str,
    seen: &MigrationState<'_>,
) -> Result<()> {
    let mut placement = seen.vm.status.placement.clone().unwrap_or_default();
    placement.epoch += 1;
    require_unchanged_record(txn, at, &key::section(family, PLACEMENT));
    object::put_section(txn, at, family, PLACEMENT, &placement, scheduler::rows_of(at, family))?;
    let about = seen.vm.reference();
    let text = format!("{} lost its memory in a post-copy and is restarting", display_ref(&about));
    let (level, kind, object) = (Level::Warning, "vm.torn", Some(about));
    events::note(txn, seen.now, EventDraft { actor: CONTROL, level, kind, object, text })
}

/// Deletes all migration sections, including any written after an earlier migration ended.
pub(crate) fn clear(txn: &mut Txn, at: &Snapshot, family: &str) {
    let sections = SECTIONS.map(|name| key::section(family, name));
    txn.deletes.extend(sections.into_iter().filter(|key| at.get(key).is_some()).map(Key::from));
}

/// Aborts a migration found in a recovered or restored state. Its real outcome is unknown, and
/// either node may have the only copy of a disk, so neither deletes any files.
pub(crate) fn void(txn: &mut Txn, at: &Snapshot, family: &str, vm: &Object<Vm>, now: Time) {
    let left = vm.status.left.iter().map(|left| format!("{LEFT}/{}", left.node));
    txn.deletes.extend(left.map(|section| Key::from(key::section(family, &section))));
    let Some(migration) = &vm.status.migration else { return };
    require_unchanged_record(txn, at, &key::section(family, MIGRATION));
    clear(txn, at, family);
    if before_switch(migration) {
        txn.counters.extend(reserved(migration));
    }
    let error = Some(Error::conflict("the cluster was recovered from an earlier state"));
    let outcome = Outcome { state: TaskState::Failed, finished: now, error };
    let concluded = ProjectRef::of(at, vm)
        .and_then(|home| task::conclude(at, &home, migration.task, &outcome, &migrated(migration)));
    // An unreadable task must not block the recovery.
    txn.merge(concluded.unwrap_or_default());
}

/// Drops the pending cleanup of removed and fenced nodes. A fenced node kills stale guests anyway
/// when it returns, but keeps its entry if it has files to delete.
pub(crate) fn forget_lost(at: &Snapshot, family: &str, vm: &Object<Vm>) -> Option<Txn> {
    let mut txn = Txn::new();
    for Left { node, files } in &vm.status.left {
        let is_off = files.is_empty() && fence::is_off(at, node);
        if is_off || is_gone(at, node) {
            txn.deletes.push(Key::from(key::section(family, &format!("{LEFT}/{node}"))));
        }
        if is_off {
            fence::while_lost(&mut txn, at, node.as_str());
        }
    }
    (!txn.is_empty()).then_some(txn)
}

/// Allows cancellation while the migration can still be rolled back. The planner then rolls it
/// back.
pub(crate) fn recall(request: &Request<'_>, txn: &mut Txn, vm: Option<Object<Vm>>) -> Result<()> {
    let has_way_back = |migration: &Migration| before_switch(migration) && !migration.split;
    let under_way = vm.filter(|vm| vm.status.migration.as_ref().is_some_and(has_way_back));
    let Some(vm) = under_way else {
        return Err(Error::conflict("the migration cannot be cancelled any more"));
    };
    let family = key::object::<Vm>(Some(request.home()?.uid), vm.name());
    require_unchanged_record(txn, request.at, &key::section(&family, MIGRATION));
    Ok(())
}

/// Rejects changes to a migrating VM or its disks: both nodes must use the same machine definition.
pub(crate) fn check_none(vm: &Object<Vm>) -> Result<()> {
    let Some(migration) = &vm.status.migration else { return Ok(()) };
    let (name, to, task) = (vm.name(), &migration.to, migration.task);
    Err(Error::conflict(format!("VM \"{name}\" is migrating to node \"{to}\""))
        .hint(format!("wait for the migration to finish, or run `novacron task cancel {task}`")))
}

/// Requires that the VM that the volume is attached to is not migrating, now or at commit.
pub(crate) fn check_none_of(
    at: &Snapshot,
    txn: &mut Txn,
    home: &ProjectRef,
    volume: &Object<novacron_model::Volume>,
) -> Result<()> {
    let Some(attachment) = &volume.status.attachment else { return Ok(()) };
    if let Some(vm) = object::get::<Vm>(at, Some(home.uid), attachment.vm.as_str())? {
        check_none(&vm)?;
        require_unchanged(txn, Some(home.uid), &vm);
    }
    Ok(())
}
