//! Suspends a VM to disk, and ends the suspension once its memory is loaded, discarded or outdated.
//!
//! `orders.suspend` is set for the whole time. While it is, the conflict table keeps the disks as
//! they are, and [`check_update`] the hardware.

use novacron_model::compute::vm::{RequestCounters, Run, StopOptions, SuspendOrder};
use novacron_model::storage::snapshot::MEMORY_OF;
use novacron_model::task::Action;
use novacron_model::{Error, Level, Object, Result, Time, Vm, Volume, key};
use novacron_store::version::SUSPEND_TO_DISK;
use novacron_store::{Snapshot, Txn, object};

use super::power::{admit_action, state_error, task_only};
use super::{ORDERS, PLACEMENT, is_live, is_stopped, put_spec};
use crate::admission::{
    Admitted, ProjectRef, Request, require_unchanged, require_unchanged_record,
};
use crate::cluster::member::version;
use crate::conflict::{self, Activity, Operation, Subject};
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::storage::encryption::refuse_plain_copy;
use crate::storage::snapshot::memory;
use crate::task::NO_ORDER;

/// Saves the guest's memory in a new volume, and stops the VM. A suspended VM is left alone.
pub fn suspend(request: &mut Request<'_>, vm: &Object<Vm>) -> Result<Admitted> {
    let state = request.state;
    version::require(state, SUSPEND_TO_DISK, "suspending a VM")?;
    let mut txn = conflict::admit_vm(state, Operation::Suspend, vm)?;
    if vm.status.suspended && is_stopped(vm) {
        return task_only(request, txn, vm, Action::Suspend);
    }

    let guest = memory::running_guest(vm)?;
    check_matches_spec(vm)?;
    refuse_plain_copy(state, request.project_ref()?.uid, vm, "the saved memory")
        .map_err(|error| error.hint("pause or stop the VM instead"))?;

    let order = SuspendOrder {
        volume: memory::add_volume(request, &mut txn, vm, guest, vm.meta.uid)?,
        epoch: vm.status.placement.as_ref().map_or(0, |placement| placement.epoch),
        previous_state: vm.spec.run,
    };
    // A forced stop overrides the order, so an earlier one must not count.
    let stop = StopOptions { force: false, ..vm.spec.stop_options() };
    let orders = RequestCounters { suspend: Some(order), stop, ..vm.status.orders.clone() };

    let mut new = vm.clone();
    new.spec.run = Run::Stopped;
    admit_action(request, txn, vm, new, &orders, Action::Suspend, NO_ORDER)
}

/// The process that loads the memory is built from the spec.
fn check_matches_spec(vm: &Object<Vm>) -> Result<()> {
    if vm.spec.run == Run::Stopped {
        return Err(state_error(vm, "is being stopped"));
    }

    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    if hardware.is_some_and(|hardware| hardware.differences(&vm.spec.hardware()).is_empty()) {
        return Ok(());
    }
    Err(state_error(vm, "has pending changes and cannot be suspended")
        .hint("restart the VM, or revert the changes"))
}

/// Deletes the saved memory, and leaves the VM stopped. For the guest, this is a power cut.
pub fn discard_saved_state(request: &mut Request<'_>, vm: &Object<Vm>) -> Result<Admitted> {
    let mut txn = conflict::admit_vm(request.state, Operation::ChangePower, vm)?;
    if !vm.status.suspended {
        return Err(state_error(vm, "is not suspended"));
    }
    remove_order(request.state, &mut txn, vm, request.now)?;

    let mut new = vm.clone();
    new.spec.run = Run::Stopped;
    put_spec(&mut txn, request.state, vm, new, None)?;

    let reference = vm.reference();
    let text = format!("the saved state of {} was discarded", display_ref(&reference));
    request.record_event(&mut txn, "vm.saved_state_discarded", &reference, text)?;
    Ok(Admitted::done(txn.allow_when_store_full()))
}

/// Ends a suspension that has failed, or whose memory is loaded or outdated.
/// The node waits for this.
pub(super) fn plan(state: &Snapshot, vm: &Object<Vm>, now: Time) -> Result<Option<Txn>> {
    let Some(order) = vm.status.orders.suspend else { return Ok(None) };
    let Some(runtime) = &vm.status.runtime else { return Ok(None) };

    let mut txn = Txn::new().allow_when_store_full();
    if vm.status.current_suspend_order().is_none() {
        discard_outdated(state, &mut txn, vm, now)?;
        return Ok(Some(txn));
    }

    let is_being_saved = is_live(vm) && runtime.done.suspend != Some(order.volume);
    if is_being_saved || vm.status.suspended {
        return Ok(None);
    }
    remove_order(state, &mut txn, vm, now)?;

    // Without its order, the node would take the request for a shutdown.
    let has_failed =
        runtime.failure.as_ref().is_some_and(|failure| failure.action == Action::Suspend);
    if has_failed && vm.spec.run == Run::Stopped && !vm.status.orders.stop.force {
        let mut new = vm.clone();
        new.spec.run = order.previous_state;
        put_spec(&mut txn, state, vm, new, None)?;
    }
    Ok(Some(txn))
}

/// Discards the VM's saved state, if it has one, because its disks may have changed.
pub(crate) fn discard_outdated(
    state: &Snapshot,
    txn: &mut Txn,
    vm: &Object<Vm>,
    now: Time,
) -> Result<()> {
    if vm.status.orders.suspend.is_none() {
        return Ok(());
    }
    remove_order(state, txn, vm, now)?;

    let name = display_ref(&vm.reference());
    let event = EventDraft {
        actor: CONTROL,
        level: Level::Warning,
        kind: "vm.saved_state_discarded",
        object: Some(vm.reference()),
        text: format!("the saved state of {name} was discarded: its disks may have changed"),
    };
    events::note(txn, now, event)
}

/// Removes the order and its volume. From this commit on, no node loads the memory.
fn remove_order(state: &Snapshot, txn: &mut Txn, vm: &Object<Vm>, now: Time) -> Result<()> {
    let project = ProjectRef::of(state, vm)?;
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    require_unchanged(txn, Some(project.uid), vm);
    for section in [ORDERS, PLACEMENT, "runtime"] {
        require_unchanged_record(txn, state, &key::section(&vm_key, section));
    }

    let mut orders = vm.status.orders.clone();
    let volume = orders.suspend.take().map(|order| order.volume);
    memory::delete_volume(state, txn, &project, volume, now)?;
    object::put_section(txn, state, &vm_key, ORDERS, &orders, Vec::new())
}

/// Refuses a change that a suspended guest would notice.
pub(super) fn check_update(state: &Snapshot, old: &Object<Vm>, new: &Object<Vm>) -> Result<()> {
    let is_same_machine = old.spec.hardware() == new.spec.hardware()
        && old.spec.numa == new.spec.numa
        && old.spec.pinned == new.spec.pinned
        && old.spec.cloud_init == new.spec.cloud_init
        && old.spec.unattend == new.spec.unattend;
    if is_same_machine {
        return Ok(());
    }
    Subject::vm(state, old)?.check_no(Activity::SavedState)
}

/// Refuses to resize the volume with a suspended VM's memory, or to remove the annotation that
/// keeps it from being attached, archived or deleted.
pub(crate) fn check_volume_update(
    state: &Snapshot,
    old: &Object<Volume>,
    new: &Object<Volume>,
) -> Result<()> {
    if old.spec.size == new.spec.size && new.meta.annotations.contains_key(MEMORY_OF) {
        return Ok(());
    }
    check_holds_no_state(state, old)
}

/// Fails if a suspended VM has its memory in the volume.
pub(crate) fn check_holds_no_state(state: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    if !volume.meta.annotations.contains_key(MEMORY_OF) {
        return Ok(());
    }

    let project = ProjectRef::of(state, volume)?;
    let owner = object::try_list::<Vm>(state, Some(project.uid))?
        .into_iter()
        .find(|vm| vm.status.orders.suspend.is_some_and(|order| order.volume == volume.meta.uid));
    let Some(vm) = owner else { return Ok(()) };

    let message =
        format!("volume \"{}\" holds the memory of suspended VM \"{}\"", volume.name(), vm.name());
    Err(Error::conflict(message).hint("start the VM, or discard its saved state"))
}
