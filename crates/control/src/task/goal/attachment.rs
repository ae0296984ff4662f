//! Determines whether an attach or detach task has reached its goal.

use novacron_model::compute::vm::RefusedChange;
use novacron_model::storage::volume::Attachment;
use novacron_model::task::Action;
use novacron_model::{Code, Error, Object, Task, Vm, Volume, key};
use novacron_store::{Snapshot as StateSnapshot, object};

use super::Verdict;
use crate::admission::ProjectRef;
use crate::compute::vm::is_live;
use crate::index::{self, OPEN, row};

pub(super) fn evaluate(
    state: &StateSnapshot,
    project: &ProjectRef,
    task: &Object<Task>,
    volume: &Object<Volume>,
) -> Verdict {
    // The volume may be attached to another VM by now.
    let attachment = volume.status.attachment.as_ref();
    let attachment = attachment.filter(|attachment| is_watched(state, project, task, attachment));
    let data = volume.status.data.as_ref();
    if task.spec.action == Action::Attach
        && let Some(error) = data.and_then(|data| data.error.as_ref())
    {
        return Verdict::Failed(error.clone());
    }
    match (task.spec.action, attachment) {
        (Action::Attach, Some(attachment)) if !attachment.leaving => {
            with_vm(state, project, attachment, |vm| match rejection_verdict(task, volume, vm) {
                Some(verdict) => verdict,
                None if !is_live(vm) || guest_has_volume(vm, volume) => Verdict::Done,
                None => Verdict::Wait,
            })
        }
        (Action::Attach, _) => Verdict::Cancelled(Some(Error::conflict(format!(
            "volume \"{}\" was detached meanwhile",
            volume.name()
        )))),
        (_, Some(attachment)) if attachment.leaving => {
            let verdict = |vm: &Object<Vm>| rejection_verdict(task, volume, vm);
            with_vm(state, project, attachment, |vm| verdict(vm).unwrap_or(Verdict::Wait))
        }
        _ => Verdict::Done,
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

fn with_vm(
    state: &StateSnapshot,
    project: &ProjectRef,
    attachment: &Attachment,
    evaluate: impl Fn(&Object<Vm>) -> Verdict,
) -> Verdict {
    match object::get::<Vm>(state, Some(project.uid), attachment.vm.as_str()) {
        Ok(Some(vm)) if vm.meta.uid == attachment.vm_uid => evaluate(&vm),
        // The VM's deletion frees the volume.
        _ => Verdict::Wait,
    }
}

/// The guest's disks are known to include the volume.
fn guest_has_volume(vm: &Object<Vm>, volume: &Object<Volume>) -> bool {
    let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let disks = hardware.map_or(&[][..], |hardware| &hardware.disks);
    disks.iter().any(|disk| disk.volume.as_ref().is_some_and(|name| name.as_str() == volume.name()))
}

/// The task's result if the node reports that the running guest rejected the change.
fn rejection_verdict(
    task: &Object<Task>,
    volume: &Object<Volume>,
    vm: &Object<Vm>,
) -> Option<Verdict> {
    let runtime = vm.status.runtime.as_ref().filter(|_| is_live(vm))?;
    let disk_of = |disks: &[novacron_model::compute::vm::Disk]| {
        let named = |name: &novacron_model::Name| name.as_str() == volume.name();
        let disk = disks.iter().find(|disk| disk.volume.as_ref().is_some_and(named));
        disk.map(|disk| disk.name.to_string())
    };
    let guest_disk = runtime.hardware.as_ref().and_then(|hardware| disk_of(&hardware.disks));
    let device = disk_of(&vm.spec.disks).or(guest_disk)?;
    let is_relevant = |refused: &&RefusedChange| {
        refused.device == device && refused.generation >= task.spec.order
    };
    let RefusedChange { error, .. } = runtime.refused.iter().find(is_relevant)?;
    if task.spec.action == Action::Attach && error.code == Code::Unsupported {
        // Like any change that cannot be applied live, it is shown as pending on the VM.
        return Some(Verdict::Done);
    }
    let next_step = match task.spec.action {
        Action::Attach => "the disk will be attached at its next start",
        _ => "the disk will be detached when the guest releases it, or at its next start",
    };
    let message = format!("the guest of VM \"{}\": {}; {next_step}", vm.name(), error.message);
    Some(Verdict::Failed(Error { message, ..error.clone() }))
}
