//! Determines whether an attach or detach task has reached its goal.

use novacron_model::compute::vm::{Disk, RefusedChange};
use novacron_model::storage::volume::Attachment;
use novacron_model::task::Action;
use novacron_model::{Code, Error, Object, Task, Vm, Volume, key};
use novacron_store::{ReadExt, Snapshot as StateSnapshot, object};

use super::Verdict;
use crate::admission::ProjectRef;
use crate::compute::vm::is_live;
use crate::index::{self, OPEN, row};

/// Evaluates an attach or detach task against its volume, and the report of the VM's node.
pub(super) fn evaluate(
    state: &StateSnapshot,
    project: &ProjectRef,
    task: &Object<Task>,
    volume: &Object<Volume>,
) -> Verdict {
    // The volume may be attached to another VM by now. Only an attachment to the task's own VM
    // counts, which is the VM that the task watches for changes.
    let attachment = volume.status.attachment.as_ref();
    let attachment = attachment.filter(|attachment| is_watched(state, project, task, attachment));

    if task.spec.action != Action::Attach {
        // This is a detach task. An attachment is `leaving` from the request to detach until the
        // volume is free, so the task is done once there is no such attachment.
        let Some(leaving) = attachment.filter(|attachment| attachment.leaving) else {
            return Verdict::Done;
        };
        // If the VM is gone, its deletion frees the volume, which ends the task.
        let Some(vm) = attached_vm(state, project, leaving) else { return Verdict::Wait };
        return rejection_verdict(task, volume, &vm).unwrap_or(Verdict::Wait);
    }

    if let Some(error) = volume.status.data.as_ref().and_then(|data| data.error.as_ref()) {
        return Verdict::Failed(error.clone());
    }
    let Some(attachment) = attachment.filter(|attachment| !attachment.leaving) else {
        let message = format!("volume \"{}\" was detached meanwhile", volume.name());
        return Verdict::Cancelled(Some(Error::conflict(message)));
    };

    // If the VM is gone, its deletion detaches the volume, which cancels the task.
    let Some(vm) = attached_vm(state, project, attachment) else { return Verdict::Wait };
    match rejection_verdict(task, volume, &vm) {
        Some(verdict) => verdict,
        // A VM without a guest gets the disk at its next start.
        None if !is_live(&vm) || guest_has_volume(&vm, volume) => Verdict::Done,
        None => Verdict::Wait,
    }
}

/// Whether the attachment is to the VM that the task watches.
fn is_watched(
    state: &StateSnapshot,
    project: &ProjectRef,
    task: &Object<Task>,
    attachment: &Attachment,
) -> bool {
    let vm = key::object::<Vm>(Some(project.uid), attachment.vm.as_str());
    let open = key::section(&key::object::<Task>(Some(project.uid), task.name()), OPEN);
    state.get(&open).is_some_and(|open| open.index.contains(&row(index::WAITS_ON, &vm)))
}

/// The VM of an attachment. If that is gone, the task waits: the VM's deletion frees the volume.
fn attached_vm(
    state: &StateSnapshot,
    project: &ProjectRef,
    attachment: &Attachment,
) -> Option<Object<Vm>> {
    let found =
        object::get::<Vm>(state, Some(project.uid), attachment.vm.as_str()).skip_undecodable();
    found.filter(|vm| vm.meta.uid == attachment.vm_uid)
}

/// The guest's disks are known to include the volume.
fn guest_has_volume(vm: &Object<Vm>, volume: &Object<Volume>) -> bool {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    hardware.is_some_and(|hardware| find_disk(&hardware.disks, volume).is_some())
}

fn find_disk<'a>(disks: &'a [Disk], volume: &Object<Volume>) -> Option<&'a Disk> {
    disks
        .iter()
        .find(|disk| disk.volume.as_ref().is_some_and(|name| name.as_str() == volume.name()))
}

/// Returns the result of an attach or detach task whose change the running guest has rejected.
/// Returns `None` if no guest runs, or its node reports no such rejection for this volume's disk.
fn rejection_verdict(
    task: &Object<Task>,
    volume: &Object<Volume>,
    vm: &Object<Vm>,
) -> Option<Verdict> {
    let runtime = vm.status.runtime.as_ref()?;
    if !is_live(vm) {
        return None;
    }

    // A disk that is being detached is no longer in the spec, but the guest still has it.
    let guest_disk =
        runtime.hardware.as_ref().and_then(|hardware| find_disk(&hardware.disks, volume));
    let device = find_disk(&vm.spec.disks, volume).or(guest_disk)?.name.to_string();

    // The task's `order` is the VM's generation with this change, so older refusals do not count.
    let is_relevant = |refused: &&RefusedChange| {
        refused.device == device && refused.generation >= task.spec.order
    };
    let RefusedChange { error, .. } = runtime.refused.iter().find(is_relevant)?;
    if task.spec.action == Action::Attach && error.code == Code::Unsupported {
        // A disk that cannot be hot-plugged does not fail the task. It is shown as a pending change
        // of the VM, and the guest gets it at its next start.
        return Some(Verdict::Done);
    }

    let next_step = match task.spec.action {
        Action::Attach => "the disk will be attached at its next start",
        _ => "the disk will be detached when the guest releases it, or at its next start",
    };
    let message = format!("the guest of VM \"{}\": {}; {next_step}", vm.name(), error.message);
    Some(Verdict::Failed(Error { message, ..error.clone() }))
}
