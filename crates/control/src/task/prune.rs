//! Retention of finished tasks: a project keeps its newest [`KEPT`] indefinitely and older ones for
//! a day, but never more than [`KEPT_MAX`].

use novacron_model::{Seconds, Task, Time, key};
use novacron_store::{CounterAdd, Key, Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use super::{add, counter};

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

/// Deletes expired and excess tasks, oldest first (names are UUIDv7, so key order is age). Returns
/// `None` if there is nothing to delete or `task_key` is not its project's oldest task.
pub(super) fn plan(state: &Snapshot, task_key: &str, now: Time) -> Option<Txn> {
    oldest(state, task_key).filter(|oldest| oldest.as_str() == task_key)?;
    let project: Uuid = task_key.split('/').nth(1)?.parse().ok()?;
    let mut txn = Txn { frees: true, ..Txn::new() };
    let mut ended = u64::try_from(state.counter(&counter(project))).unwrap_or(0);
    if ended <= KEPT {
        return None;
    }
    let prefix = key::prefix::<Task>(Some(project));
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    let mut pruned = 0;
    for record in specs {
        let task_key = record.key.as_str();
        let Ok(Some(task)) = object::by_key::<Task>(state, task_key) else { continue };
        let Some(outcome) = task.status.outcome else { continue };
        let old = now >= outcome.finished.plus(AGE_MAX);
        if ended <= KEPT || (!old && ended <= KEPT_MAX) || pruned == BATCH {
            break;
        }
        txn.preconditions.push(Precondition::At(record.key.clone(), record.revision));
        txn.deletes
            .extend(state.object_records(task_key).into_iter().map(|record| record.key.clone()));
        txn.counters.push(count(project, -1));
        ended -= 1;
        pruned += 1;
    }
    (pruned > 0).then_some(txn)
}

/// Adjusts the count of finished tasks.
pub(super) fn count(project: Uuid, delta: i64) -> CounterAdd {
    add(project, delta)
}

/// Resets the task counter of a project that is being deleted.
pub(crate) fn forget_all(state: &Snapshot, project: Uuid) -> Option<CounterAdd> {
    let ended = state.counter(&counter(project));
    (ended != 0).then(|| add(project, -ended))
}
