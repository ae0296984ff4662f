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
use crate::compute::import::bulk;
use crate::compute::vm::ORDERS;
use crate::conflict::Activity;
use crate::events::{self, CONTROL, EventDraft};
use crate::index;
use crate::storage::{archive, volume_search};
use crate::tenancy::quota;

/// Ends all such operations. Needs cluster version 5 on every member that will read the state.
pub(super) fn stop_all(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    for activity in Activity::ALL {
        stop(txn, state, *activity, now)?;
    }

    // The rest belongs to no VM or volume.
    crate::cluster::host_operation::abandon(txn, state, now)?;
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
    Ok(())
}

/// Stops all operations of one kind in a restored or recovered state. They may have ended since
/// that state was saved, and repeating them could destroy newer data. Each kind that may go on has
/// its reason below.
#[expect(clippy::match_same_arms, reason = "each arm has its own reason")]
fn stop(txn: &mut Txn, state: &Snapshot, activity: Activity, now: Time) -> Result<()> {
    match activity {
        Activity::Import => bulk::abandon_all(txn, state, now),
        Activity::SnapshotCreation => forget_pending_snapshots(txn, state, now),
        Activity::SnapshotRestore => {
            object::iter::<Vm>(state, None).try_for_each(|vm| cancel_rollback(txn, state, &vm, now))
        }
        // The deletion goes on, but leaves an archived volume's data in the backup repository: a
        // user may since have repeated the deletion with `force` to keep that data.
        Activity::VolumeDeletion => object::iter::<Volume>(state, None)
            .filter(|volume| volume.meta.deleting.is_some())
            .try_for_each(|volume| archive::abandon(state, txn, &volume, now)),
        // A search is started instead of stopped: volumes may have moved since, so the nodes must
        // report where their data is now.
        Activity::Search => volume_search::request_all(txn, state, now),
        // The other site's next report corrects the role of each VM.
        Activity::Replication => {
            crate::site::forget_admitted_boots(txn, state);
            Ok(())
        }
        Activity::Standby | Activity::StandbyWrites | Activity::Handover | Activity::Divergence => {
            Ok(())
        }

        // A node does nothing else with a volume until its search has found it, and the result of
        // the search replaces these operations.
        Activity::VolumeMove
        | Activity::Archive
        | Activity::BackupRestore
        | Activity::FailingRestore => Ok(()),
        // `raise_vm_epochs` also aborts migrations, with every cluster version.
        Activity::Migration => Ok(()),
        // The new epoch keeps the memory from being loaded, and the VM's planner discards it.
        Activity::MemoryTransfer | Activity::SavedState => Ok(()),
        // If the backup or copy exists already, running these again does not overwrite it.
        Activity::Backup | Activity::VolumeCopy | Activity::TemplateCopy => Ok(()),
        // A rotation changes a disk only if the key in this state still opens it, so it cannot undo
        // a later rotation.
        Activity::KeyRotation => Ok(()),
        // A deletion cannot be cancelled, so it is safe to finish.
        Activity::VmDeletion | Activity::SnapshotDeletion => Ok(()),
        // These are states; there is nothing to stop.
        Activity::HypervisorOutage
        | Activity::Guest
        | Activity::Attachment
        | Activity::BackupView => Ok(()),
    }
}

/// Removes the objects of the snapshots that a restored state lists as still being created. Such a
/// snapshot may exist on the disks by now, and taking it again would replace it with today's
/// content. The disks are not touched.
fn forget_pending_snapshots(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    let mut removals = Txn::new();
    for snapshot in object::list::<novacron_model::Snapshot>(state, None) {
        // A clone still needs its temporary snapshot, which no user relies on.
        let is_temporary = snapshot.status.taken_for.is_some();
        if snapshot.status.state != SnapshotState::Creating || is_temporary {
            continue;
        }

        let scope = Some(ProjectRef::of(state, &snapshot)?.uid);
        object::remove(&mut removals, state, scope, &snapshot);

        let text = format!(
            "snapshot \"{}\" was unfinished in the restored state, and is no longer listed",
            snapshot.name()
        );
        let event = EventDraft {
            actor: CONTROL,
            level: Level::Warning,
            kind: "snapshot.cancelled",
            object: Some(snapshot.reference()),
            text,
        };
        events::note(txn, now, event)?;
    }

    // `count_without_limits` releases the quota of every object that the given transaction removes.
    // It must see only these snapshots, so they have a transaction of their own.
    quota::count_without_limits(state, &mut removals);
    txn.merge(removals);
    Ok(())
}

fn key_of<K: Kind>(state: &Snapshot, object: &Object<K>) -> Result<String> {
    Ok(key::object::<K>(Some(ProjectRef::of(state, object)?.uid), object.name()))
}

/// Withdraws the order to restore a snapshot, and cancels its task. The restore may have ended long
/// ago, and repeating it would discard what the guest has written since.
fn cancel_rollback(txn: &mut Txn, state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<()> {
    // A restore is pending while more have been ordered than the VM's node has reported as done.
    // Lowering the ordered count withdraws it.
    let done = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.done.restore);
    if vm.status.orders.restore <= done {
        return Ok(());
    }

    let scope = Some(ProjectRef::of(state, vm)?.uid);
    let vm_key = key_of(state, vm)?;
    let orders = RequestCounters { restore: done, ..vm.status.orders.clone() };
    let record = state.get(&key::section(&vm_key, ORDERS));
    let kept_index_rows = record.map_or_default(|record| record.index.to_vec());
    object::put_section(txn, state, &vm_key, ORDERS, &orders, kept_index_rows)?;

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
    let event = EventDraft {
        actor: CONTROL,
        level: Level::Warning,
        kind: "vm.restore_cancelled",
        object: Some(vm.reference()),
        text,
    };
    events::note(txn, now, event)
}
