//! Ends the operations in a restored or recovered state that would write or delete data.
//!
//! They may have ended long ago, and the data may be newer than the state.

use novacron_model::compute::vm::RequestCounters;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::{
    Backup, BackupPolicy, Kind, Level, Object, Result, Task, Time, Vm, Volume, key,
};
use novacron_store::{Key, Snapshot, Txn, object};

use crate::admission::{ProjectRef, rewrite};
use crate::backup::policy;
use crate::compute::vm::ORDERS;
use crate::events::{self, CONTROL, EventDraft};
use crate::index;
use crate::storage::{archive, volume_search};
use crate::tenancy::quota;

/// Needs cluster version 5 on every member that will read the state.
pub(super) fn stop_all(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    volume_search::request_all(txn, state, now)?;
    crate::cluster::host_operation::abandon(txn, state, now)?;
    for vm in object::list::<Vm>(state, None) {
        cancel_rollback(txn, state, &vm, now)?;
    }
    forget_pending_snapshots(txn, state, now)?;
    for running in object::list::<BackupPolicy>(state, None) {
        if running.status.run.is_some() {
            txn.deletes.push(Key::from(key::section(&key_of(state, &running)?, policy::RUN)));
        }
    }
    // A later deletion with `force` may have chosen to keep the data. A scan finds it again.
    for backup in object::list::<Backup>(state, None) {
        if backup.meta.deleting.is_some() && !backup.status.is_unfinished() {
            object::remove(txn, state, Some(ProjectRef::of(state, &backup)?.uid), &backup);
        }
    }
    for volume in object::list::<Volume>(state, None) {
        if volume.meta.deleting.is_some() {
            archive::abandon(state, txn, &volume)?;
        }
    }
    Ok(())
}

/// Taking such a snapshot now would replace the one on the disks with today's content. A clone
/// still needs its temporary snapshot, which no user relies on.
fn forget_pending_snapshots(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    let mut removals = Txn::new();
    for snapshot in object::list::<novacron_model::Snapshot>(state, None) {
        if snapshot.status.state == SnapshotState::Creating && snapshot.status.taken_for.is_none() {
            object::remove(
                &mut removals,
                state,
                Some(ProjectRef::of(state, &snapshot)?.uid),
                &snapshot,
            );

            let text = format!(
                "snapshot \"{}\" was unfinished in the restored state, and is no longer listed",
                snapshot.name()
            );
            let object = Some(snapshot.reference());
            let event = EventDraft {
                actor: CONTROL,
                level: Level::Warning,
                kind: "snapshot.cancelled",
                object,
                text,
            };
            events::note(txn, now, event)?;
        }
    }

    quota::count_without_limits(state, &mut removals);
    txn.merge(removals);
    Ok(())
}

fn key_of<K: Kind>(state: &Snapshot, object: &Object<K>) -> Result<String> {
    Ok(key::object::<K>(Some(ProjectRef::of(state, object)?.uid), object.name()))
}

/// Withdraws the order to restore a snapshot.
fn cancel_rollback(txn: &mut Txn, state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<()> {
    let done = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.done.restore);
    if vm.status.orders.restore <= done {
        return Ok(());
    }
    let (scope, vm_key) = (Some(ProjectRef::of(state, vm)?.uid), key_of(state, vm)?);
    let orders = RequestCounters { restore: done, ..vm.status.orders.clone() };
    let record = state.get(&key::section(&vm_key, ORDERS));
    let rows = record.map(|record| record.index.to_vec()).unwrap_or_default();
    object::put_section(txn, state, &vm_key, ORDERS, &orders, rows)?;
    for task in object::indexed::<Task>(state, index::WAITS_ON, &vm_key) {
        if task.spec.action == novacron_model::task::Action::Restore {
            let mut cancelled = task.clone();
            cancelled.spec.cancel = true;
            rewrite(txn, state, scope, &task, &cancelled, None)?;
        }
    }
    let snapshot = orders.restore_from.unwrap_or_default();
    let text = format!(
        "VM \"{}\" is left as it is; check whether its restore to snapshot \"{snapshot}\" ended",
        vm.name()
    );
    let (level, kind, object) = (Level::Warning, "vm.restore_cancelled", Some(vm.reference()));
    events::note(txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
}
