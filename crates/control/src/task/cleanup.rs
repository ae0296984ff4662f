//! Deletes the object of a failed import or snapshot when its task ends, so that the name is free
//! again. The task keeps the error.
//!
//! The deletion mark is committed with the task's outcome. From there it proceeds like a user's
//! deletion and survives crashes.

use novacron_model::task::Action;
use novacron_model::{Image, Kind, Object, Result, Snapshot, Task, Time};
use novacron_store::{Precondition, Snapshot as StateSnapshot, Txn, object};

use crate::admission::{ProjectRef, require_unchanged, rewrite};
use crate::events::SCHEDULE;
use crate::index::{self, row};

pub(super) fn delete_failed_target(
    state: &StateSnapshot,
    project: &ProjectRef,
    task: &Object<Task>,
    now: Time,
    txn: &mut Txn,
) -> Result<()> {
    match (task.spec.action, task.spec.target.kind.as_str()) {
        (Action::Import, Image::KIND) => {
            let (name, value) = row(index::IMAGE, &task.spec.target.uid);
            // Keep an image that objects wait for: they continue with the next import of that name.
            if state.indexed(&name, &value, "").is_empty() {
                txn.preconditions.push(Precondition::NoIndex(name, value));
                mark_for_deletion::<Image>(state, project, task, now, txn)?;
            }
            Ok(())
        }
        // A schedule inspects its failed snapshots and deletes them itself.
        (Action::Snapshot, Snapshot::KIND) if task.meta.owner != SCHEDULE => {
            mark_for_deletion::<Snapshot>(state, project, task, now, txn)
        }
        _ => Ok(()),
    }
}

fn mark_for_deletion<K: Kind>(
    state: &StateSnapshot,
    project: &ProjectRef,
    task: &Object<Task>,
    now: Time,
    txn: &mut Txn,
) -> Result<()> {
    let target = &task.spec.target;
    let found = object::get::<K>(state, Some(project.uid), &target.name)?;
    let found = found.filter(|found| found.meta.uid == target.uid && found.meta.deleting.is_none());
    let Some(old) = found else { return Ok(()) };

    require_unchanged(txn, Some(project.uid), &old);
    rewrite(txn, state, Some(project.uid), &old, &object::mark_deleting(&old, now), None)
}
