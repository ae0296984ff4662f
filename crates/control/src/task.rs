//! Tasks track asynchronous operations. A task is evaluated against its target, ends once, and is
//! pruned later.
//!
//! A task only observes. The section `task#open` exists until the task ends; its index rows wake
//! the task when the target changes.

use novacron_model::request::Draft;
use novacron_model::task::{
    self, Action, LogLine, MigrationReport, Outcome, TaskSpec, TaskState, TaskStatus,
};
use novacron_model::{Error, Kind, Level, Meta, Object, Result, Task, Time, key};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, DeleteOptions, ProjectRef, Request, Resource};
use crate::cluster::maintenance;
use crate::compute::{balance, bulk_migration, migration};
use crate::events::{self, EventDraft, display_ref};
use crate::index::{self, OPEN, row};
use crate::plan::Plan;

mod cancel;
mod cleanup;
pub(crate) mod deletion;
pub(crate) mod goal;
mod prune;

pub use cancel::cancel;
pub(crate) use prune::{forget_all, oldest};

pub(crate) use goal::Verdict;

/// The [`TaskSpec::order`] of a task that waits for no request number, VM generation or epoch.
pub(crate) const NO_ORDER: u64 = 0;

/// Writes the first lines of the log of a task that `txn` creates.
pub(crate) fn start_log(
    request: &Request<'_>,
    txn: &mut Txn,
    task: Uuid,
    lines: Vec<String>,
) -> Result<()> {
    if lines.is_empty() {
        return Ok(());
    }

    let log: Vec<_> = lines.into_iter().map(|text| LogLine { time: request.now, text }).collect();
    let task_key = key::object::<Task>(Some(request.project_ref()?.uid), &task.to_string());
    object::put_section(txn, request.state, &task_key, "log", &log, Vec::new())
}

/// The uid of the open task for this object and action.
pub fn open_for<K: Kind>(
    state: &Snapshot,
    project: Uuid,
    object: &Object<K>,
    action: Action,
) -> Option<Uuid> {
    let object_key = key::object::<K>(Some(project), object.name());
    let prefix = format!("{}/", Task::KIND);
    let waiting = state.indexed(index::WAITS_ON, &object_key, "");
    let tasks = waiting.iter().filter(|waiting| waiting.as_str().starts_with(&prefix));
    let mut tasks =
        tasks.filter_map(|task| object::by_key::<Task>(state, task.as_str()).skip_undecodable());

    let found =
        tasks.find(|task| task.spec.target.uid == object.meta.uid && task.spec.action == action);
    found.map(|task| task.meta.uid)
}

/// The conditions that a task waits for in addition to its target.
pub(crate) struct Watched {
    /// See [`TaskSpec::order`].
    pub order: u64,
    /// The key of another object whose changes wake the task.
    pub other_object_key: Option<String>,
}

/// Creates a task for `target`, which must be the object as it will be after the transaction.
pub(crate) fn start<K: Kind>(
    request: &mut Request<'_>,
    txn: &mut Txn,
    action: Action,
    target: &Object<K>,
    order: u64,
) -> Result<Uuid> {
    start_watching(request, txn, action, target, Watched { order, other_object_key: None })
}

/// Like [`start`], for a task that also watches another object.
pub(crate) fn start_watching<K: Kind>(
    request: &mut Request<'_>,
    txn: &mut Txn,
    action: Action,
    target: &Object<K>,
    watched: Watched,
) -> Result<Uuid> {
    let Watched { order, other_object_key } = watched;
    let target_key = key::object::<K>(request.scope::<K>(), target.name());
    create(
        request,
        txn,
        spec(action, target, order),
        std::iter::once(target_key).chain(other_object_key),
    )
}

pub(crate) fn spec<K: Kind>(action: Action, target: &Object<K>, order: u64) -> TaskSpec {
    let generation = target.meta.generation;
    TaskSpec { action, target: target.reference(), generation, order, cancel: false }
}

/// Adds a new task to `txn`, and returns its UID. `watched` are the keys of the objects whose
/// changes make the control loop evaluate the task again.
pub(crate) fn create(
    request: &mut Request<'_>,
    txn: &mut Txn,
    spec: TaskSpec,
    watched: impl Iterator<Item = String>,
) -> Result<Uuid> {
    let project = request.project_ref()?;
    let uid = (request.fresh_uid)();

    let meta = Meta {
        name: uid.to_string(),
        project: Some(project.name),
        uid,
        owner: request.actor.to_owned(),
        revision: 0,
        generation: 1,
        created: request.now,
        deleting: None,
        labels: std::collections::BTreeMap::new(),
        annotations: std::collections::BTreeMap::new(),
    };
    let target_rows = vec![row(index::TARGET, &spec.target.uid)];
    let task = Object::<Task> { meta, spec, status: TaskStatus::default() };
    object::create(txn, Some(project.uid), &task, target_rows)?;

    // The `open` section is a record that exists until the task ends; its value means nothing. It
    // carries the index rows that wake the task, so that they are deleted with it.
    let task_key = key::object::<Task>(Some(project.uid), task.name());
    let mut rows = vec![row(index::TASK, OPEN)];
    rows.extend(watched.map(|object_key| row(index::WAITS_ON, &object_key)));
    object::put_section(txn, request.state, &task_key, OPEN, &true, rows)?;
    Ok(uid)
}

/// Handles a repeated request: returns the open task with nothing to commit, or creates a task if
/// none is open.
pub(crate) fn find_or_start<K: Kind>(
    request: &mut Request<'_>,
    target: &Object<K>,
    action: Action,
) -> Result<Admitted> {
    if let Some(task) = open_for(request.state, request.project_ref()?.uid, target, action) {
        return Ok(Admitted::task(Txn::new(), task));
    }

    let mut txn = Txn { frees: true, ..Txn::new() };
    let task = start(request, &mut txn, action, target, NO_ORDER)?;
    Ok(Admitted::task(txn, task))
}

impl Resource for Task {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::unsupported("tasks cannot be created directly")
            .hint("long-running operations create their own tasks"))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        if old.spec != new.spec {
            return Err(Error::invalid("spec", "the spec of a task cannot be changed")
                .hint("use `cancel` to end it early"));
        }
        Ok(())
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if old.status.outcome.is_none() {
            let message = format!("task {} is still running", old.name());
            return Err(Error::conflict(message).hint("cancel it, or wait for it to finish"));
        }

        let project = request.project_ref()?;
        let mut txn = Txn { frees: true, ..Txn::new() };
        object::remove(&mut txn, request.state, Some(project.uid), old);
        txn.counters.push(prune::count_finished(project.uid, -1));
        Ok(Admitted::done(txn))
    }
}

/// Finishes a task whose goal is reached or unreachable. A project's oldest task also prunes old
/// tasks.
pub(crate) fn plan(state: &Snapshot, task_key: &str, now: Time) -> Result<Plan> {
    // Prune before decoding, so that a task that this version cannot decode does not block it.
    if let Some(txn) = prune::plan(state, task_key, now) {
        return Ok(Plan::commit(txn));
    }

    let Some(mut task) = object::by_key::<Task>(state, task_key)? else {
        return Ok(Plan::default());
    };
    // Updates and the shutdown are driven by `cluster::host_operation`.
    let is_host_operation = matches!(task.spec.action, Action::Update | Action::Shutdown);
    if task.status.outcome.is_some() || is_host_operation {
        return Ok(Plan::default());
    }
    if task.spec.action == Action::BulkMigrate {
        return bulk_migration::plan(state, task_key, &task, now);
    }
    if task.spec.action == Action::Balance {
        return balance::plan(state, task_key, &task, now);
    }

    let project = ProjectRef::of(state, &task)?;
    let mut verdict = goal::evaluate(state, &project, &task, now)?;
    if verdict == Verdict::Wait && task.spec.action == Action::Delete {
        // The task of a deletion fails instead of waiting indefinitely for a node that is down. The
        // object stays marked, and is deleted when the node returns or is removed.
        let blocked = deletion::blocked_by_node(state, &project, &task.spec.target)?;
        verdict = blocked.map_or(Verdict::Wait, Verdict::Failed);
    }
    if verdict == Verdict::Done && task.spec.action == Action::Migrate {
        // The task waits briefly for the old node to delete its files, so that a client can migrate
        // the VM back as soon as the task ends. It does not wait for a lost node.
        let wake = migration::cleanup_deadline(state, &project, &task)?.filter(|due| *due > now);
        if wake.is_some() {
            return Ok(Plan { wake, ..Plan::default() });
        }
    }

    let outcome = match verdict {
        Verdict::Wait => return Ok(Plan::default()),
        Verdict::Done => Outcome { state: TaskState::Succeeded, finished: now, error: None },
        Verdict::Failed(error) => {
            Outcome { state: TaskState::Failed, finished: now, error: Some(error) }
        }
        Verdict::Cancelled(error) => Outcome { state: TaskState::Cancelled, finished: now, error },
    };
    finish_with_cleanup(state, &project, task_key, &mut task, &outcome).map(Plan::commit)
}

/// Like [`finish`], but also stores the log of a drain, and deletes what a failed task has left.
fn finish_with_cleanup(
    state: &Snapshot,
    project: &ProjectRef,
    task_key: &str,
    task: &mut Object<Task>,
    outcome: &Outcome,
) -> Result<Txn> {
    let now = outcome.finished;

    // The log is set first, because `finish` copies the task to the history.
    let is_drain = task.spec.action == Action::Drain;
    if is_drain {
        task.status.log = maintenance::log(state, &task.spec.target.name, now);
    }

    let mut txn = finish(state, project, task_key, task, outcome)?;
    if outcome.state == TaskState::Failed {
        cleanup::delete_failed_target(state, project, task, now, &mut txn)?;
    }
    if is_drain {
        object::put_section(&mut txn, state, task_key, "log", &task.status.log, Vec::new())?;
    }
    Ok(txn)
}

/// Returns the transaction that stores a task's outcome, appends the task to the history, and
/// records an event if it has failed. The history gets a copy of `task`, so the caller must have
/// set the rest of its status.
pub(crate) fn finish(
    state: &Snapshot,
    project: &ProjectRef,
    task_key: &str,
    task: &Object<Task>,
    outcome: &Outcome,
) -> Result<Txn> {
    // The `open` section exists while the task runs. Only one transaction can delete it, so a task
    // ends once.
    let open = Key::from(key::section(task_key, OPEN));
    let mut txn = Txn::new().require(Precondition::Present(open.clone())).delete(open);
    // A deletion must be able to end even when the store's disk is full.
    txn.frees = task.spec.action == Action::Delete;
    object::put_section(&mut txn, state, task_key, "outcome", outcome, Vec::new())?;
    txn.counters.push(prune::count_finished(project.uid, 1));

    let mut ended = task.clone();
    ended.status.outcome = Some(outcome.clone());
    Task::summarize(&task.meta, &task.spec, &mut ended.status);
    txn.append_entry(task::STREAM, task::KEEP, &ended)?;

    if outcome.state == TaskState::Failed
        && let Some(error) = &outcome.error
    {
        let target = &task.spec.target;
        let text =
            format!("{} of {} failed: {error}", goal::noun(task.spec.action), display_ref(target));
        let note = EventDraft {
            actor: &task.meta.owner,
            level: Level::Error,
            kind: "task.failed",
            object: Some(target.clone()),
            text,
        };
        events::note(&mut txn, outcome.finished, note)?;
    }
    Ok(txn)
}

/// Finishes a migration's task. Only the migration planner knows the outcome.
pub(crate) fn finish_migration(
    state: &Snapshot,
    project: &ProjectRef,
    task: Uuid,
    outcome: &Outcome,
    migrated: &MigrationReport,
) -> Result<Txn> {
    let task_key = key::object::<Task>(Some(project.uid), &task.to_string());
    let task = object::by_key::<Task>(state, &task_key)?;
    let Some(mut task) = task.filter(|task| task.status.outcome.is_none()) else {
        return Ok(Txn::new());
    };

    task.status.migration = Some(migrated.clone());
    let mut txn = finish(state, project, &task_key, &task, outcome)?;
    note_migration(&mut txn, state, project, task.meta.uid, migrated)?;
    Ok(txn)
}

/// Records the details of a migration in its task.
pub(crate) fn note_migration(
    txn: &mut Txn,
    state: &Snapshot,
    project: &ProjectRef,
    task: Uuid,
    migrated: &MigrationReport,
) -> Result<()> {
    let task_key = key::object::<Task>(Some(project.uid), &task.to_string());
    object::put_section(txn, state, &task_key, "migration", migrated, Vec::new())
}
