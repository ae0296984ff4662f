//! Retention of finished tasks: a project keeps its newest [`KEPT`] indefinitely and older ones for
//! a day, but never more than [`KEPT_MAX`].

use novacron_model::{Seconds, Task, Time, key};
use novacron_store::{CounterAdd, Key, Precondition, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

pub const KEPT: u64 = 500;
pub const KEPT_MAX: u64 = 5_000;
const AGE_MAX: Seconds = Seconds(24 * 3600);
/// Tasks removed by one transaction.
const BATCH: usize = 32;

/// The oldest task in the project of the given task, which may have been deleted. Only the oldest
/// task's plan prunes, so there is one transaction however many tasks have ended.
pub(crate) fn oldest(state: &Snapshot, task_key: &str) -> Option<Key> {
    let (prefix, _) = task_key.rsplit_once('/')?;
    let prefix = format!("{prefix}/");
    state.scan(&prefix, &prefix).next().map(|record| Key::new(record.key.object_key()))
}

/// Deletes a batch of a project's finished tasks, oldest first (names are UUIDv7, so key order is
/// age). The newest [`KEPT`] always stay, and up to [`KEPT_MAX`] stay until they expire.
///
/// Returns `None` if there is nothing to delete or `task_key` is not its project's oldest task. So
/// a project has one such transaction at a time, however many of its tasks have ended.
pub(super) fn plan(state: &Snapshot, task_key: &str, now: Time) -> Option<Txn> {
    if oldest(state, task_key)?.as_str() != task_key {
        return None;
    }

    // The key is `task/PROJECT_UID/NAME`.
    let project: Uuid = task_key.split('/').nth(1)?.parse().ok()?;
    let mut remaining = u64::try_from(state.counter(&finished_counter(project))).unwrap_or(0);
    if remaining <= KEPT {
        return None;
    }

    let prefix = key::prefix::<Task>(Some(project));
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    // `frees` lets the transaction commit even when the store's disk is full.
    let mut txn = Txn { frees: true, ..Txn::new() };
    let mut pruned = 0;
    for record in specs {
        // Tasks that cannot be decoded or are still running stay, and do not hold up later ones.
        let Some(task) = object::by_key::<Task>(state, record.key.as_str()).skip_undecodable()
        else {
            continue;
        };
        let Some(outcome) = task.status.outcome else { continue };

        let is_expired = now >= outcome.finished.plus(AGE_MAX);
        let limit = if is_expired { KEPT } else { KEPT_MAX };
        if remaining <= limit || pruned == BATCH {
            break;
        }

        // A task that a user deletes at the same time must not be subtracted twice.
        txn.preconditions.push(Precondition::At(record.key.clone(), record.revision));
        let records = state.object_records(record.key.as_str());
        txn.deletes.extend(records.into_iter().map(|record| record.key.clone()));
        txn.counters.push(count_finished(project, -1));
        remaining -= 1;
        pruned += 1;
    }

    if pruned > 0 { Some(txn) } else { None }
}

/// The name of the counter of a project's retained finished tasks.
fn finished_counter(project: Uuid) -> String {
    format!("tasks/{project}")
}

/// Adjusts the count of finished tasks.
pub(super) fn count_finished(project: Uuid, delta: i64) -> CounterAdd {
    CounterAdd { name: finished_counter(project), delta, min: None, max: None }
}

/// Resets the task counter of a project that is being deleted.
pub(crate) fn forget_all(state: &Snapshot, project: Uuid) -> Option<CounterAdd> {
    let finished = state.counter(&finished_counter(project));
    (finished != 0).then(|| count_finished(project, -finished))
}
