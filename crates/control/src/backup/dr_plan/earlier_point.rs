//! A test or an unplanned failover from the kept points of a replication.
//!
//! A test copies each point. A failover promotes the standby as usual, and then rolls it back:
//!
//! ```text
//!  source ─▶ newest data saved as a snapshot ─▶ disks as at the point ─▶ point restored ─▶ start
//! ```
//!
//! The newest data is what the operator wants to get away from. So if a step fails, or the run is
//! cancelled, nothing starts the VM.

use novacron_model::backup::dr_plan::{DrRun, DrRunVm, DrVmState};
use novacron_model::request::{Draft, DraftMeta, RestoreRequest};
use novacron_model::site::replicated_vm::ReplicatedVmRole;
use novacron_model::storage::snapshot::{SnapshotData, SnapshotSpec, SnapshotState};
use novacron_model::{Error, Name, Object, Result, Snapshot, Time, Vm};
use novacron_store::{Snapshot as StateSnapshot, Txn, object};
use uuid::Uuid;

use super::replicated::find;
use super::run::fail;
use crate::compute::vm;
use crate::conflict::{Activity, Subject};
use crate::controller::Controller;
use crate::site::replication::kept_points;
use crate::storage::snapshot;

/// Gives an entry the VM's newest point from that time or before, or fails it.
pub(super) fn choose(
    state: &StateSnapshot,
    entry: &mut DrRunVm,
    vm: &Object<Vm>,
    time: Time,
) -> Result<()> {
    let Some(point) = kept_points::newest_until(state, vm, time)? else {
        fail(entry, Error::conflict(format!("it has no kept point from {time} or before")));
        return Ok(());
    };

    let short_name = point.name().split_once('.').map_or("", |(_, name)| name);
    entry.snapshot = Some(Name::new(short_name)?);
    Ok(())
}

/// Whether the entry's VM has yet to start from an earlier point.
pub(super) fn is_awaited(entry: &DrRunVm) -> bool {
    entry.state == DrVmState::Waiting && entry.snapshot.is_some()
}

/// The entry's point; `None` if it uses the newest data.
pub(super) fn point_of(
    controller: &Controller<'_>,
    entry: &DrRunVm,
) -> Result<Option<Object<Snapshot>>> {
    let Some(name) = &entry.snapshot else { return Ok(None) };
    let name = format!("{}.{name}", entry.name);
    object::expect(controller.state, Some(controller.scope()), &name).map(Some)
}

/// Takes the next step for the first VM that has one. No VM waits for the boot of another.
pub(super) fn roll_back(controller: &mut Controller<'_>, run: &mut DrRun) {
    let task = run.task;
    // An entry gets the time of its data when its restore is requested.
    for entry in run.vms.iter_mut().filter(|entry| is_awaited(entry) && entry.taken.is_none()) {
        if controller.txn.is_empty()
            && let Err(error) = roll_back_vm(controller, task, entry)
        {
            let point = entry.snapshot.as_ref().map_or("SNAPSHOT", Name::as_str);
            let vm = &entry.name;
            let way_out =
                format!("`novacron snapshot restore {vm} {point}` can still roll it back");
            fail(entry, Error::conflict(format!("{}; {way_out}", error.message)));
        }
    }
}

fn roll_back_vm(controller: &mut Controller<'_>, task: Uuid, entry: &mut DrRunVm) -> Result<()> {
    let member = find(controller, &entry.name)?;
    let vm = &member.vm;
    if member.section.role != ReplicatedVmRole::Source {
        return Ok(());
    }

    // A restore is refused while a snapshot is taken, or a clone reads the disks.
    let subject = Subject::vm(controller.state, vm)?;
    let is_copied = subject.has_any(&[Activity::VolumeCopy]) && !subject.has_failed_copy();
    if is_copied || subject.has_any(&[Activity::SnapshotCreation]) {
        return controller.check_node(vm);
    }
    if !save_newest_data(controller, task, vm)? {
        return Ok(());
    }

    let Some(name) = entry.snapshot.clone() else { return Ok(()) };
    let data = point_of(controller, entry)?.and_then(|point| point.status.data).unwrap_or_default();
    if !arrange_disks(controller, vm, &data)? {
        return Ok(());
    }

    let may_stop = false;
    let body = RestoreRequest { hardware: true, ..RestoreRequest::of(name, may_stop) };
    controller.submit(|request| Ok((vm::restore(request, vm, &body)?.txn, ())))?;
    entry.taken = data.taken;
    Ok(())
}

/// Returns whether a snapshot has the data that the rollback overwrites.
fn save_newest_data(controller: &mut Controller<'_>, task: Uuid, vm: &Object<Vm>) -> Result<bool> {
    let name = format!("{}.before-rollback-{}", vm.name(), &task.simple().to_string()[26..]);
    if let Some(saved) = object::get::<Snapshot>(controller.state, Some(controller.scope()), &name)?
    {
        if saved.status.state == SnapshotState::Ready {
            return Ok(true);
        }
        let reason = saved.status.reason.unwrap_or_else(|| "its snapshot was deleted".to_owned());
        return Err(Error::conflict(format!("its newest data was not saved: {reason}")));
    }

    let meta = DraftMeta { name, ..DraftMeta::default() };
    let draft = Draft { meta, spec: SnapshotSpec::of(Name::new(vm.name())?) };
    controller.submit(|request| {
        let mut txn = Txn::new();
        snapshot::take(request, &mut txn, vm, draft)?;
        Ok((txn, false))
    })
}

/// Returns whether the VM has the disks of the point, and no others. One that was added later could
/// be the first in the boot order.
fn arrange_disks(
    controller: &mut Controller<'_>,
    vm: &Object<Vm>,
    point: &SnapshotData,
) -> Result<bool> {
    let wanted = point.spec_at_point(&vm.spec)?.disks;
    if wanted == vm.spec.disks {
        return Ok(true);
    }

    let is_later = |name: &str| {
        let disk = vm.spec.disks.iter().find(|disk| disk.name.as_str() == name);
        disk.is_some_and(|disk| wanted.iter().all(|kept| kept.volume != disk.volume))
    };
    controller.submit(|request| {
        let txn = if vm.spec.disks.len() > wanted.len() {
            vm::drop_disks(request, vm, is_later)?
        } else {
            vm::arrange_standby_disks(request, vm, wanted.clone())?
        };
        Ok((txn, false))
    })
}

/// Whether the node has restored the entry's point. Fails if it could not.
pub(super) fn is_rolled_back(
    controller: &Controller<'_>,
    entry: &DrRunVm,
    vm: &Object<Vm>,
) -> Result<bool> {
    let is_done = |done: u64| entry.taken.is_some() && done >= vm.status.orders.restore;
    let Some(runtime) = vm.status.runtime.as_ref().filter(|runtime| is_done(runtime.done.restore))
    else {
        return controller.check_node(vm).map(|()| false);
    };

    match runtime.failure.as_ref().filter(|_| runtime.has_failed_restore()) {
        Some(failure) => Err(failure.error.clone()),
        None => Ok(true),
    }
}
