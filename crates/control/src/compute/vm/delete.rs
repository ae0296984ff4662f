//! Admission of VM deletion. [`super::finalise`] completes it.

use novacron_model::request::DeletePreview;
use novacron_model::task::Action;
use novacron_model::{Error, Object, Result, Snapshot, Vm, Volume};
use novacron_store::{ReadExt, Snapshot as StateSnapshot, object};

use super::is_live;
use crate::admission::{Admitted, DeleteOptions, ProjectRef, Request};
use crate::conflict::{self, Operation};
use crate::index;
use crate::storage::storage_placement;
use crate::task;

/// Marks a VM for deletion. A repeated request gets the task of the deletion in progress.
pub(super) fn delete(
    request: &mut Request<'_>,
    old: &Object<Vm>,
    options: DeleteOptions,
) -> Result<Admitted> {
    if old.meta.deleting.is_some() {
        return task::find_or_start(request, old, Action::Delete);
    }

    let mut txn = conflict::admit_vm(request.state, Operation::DeleteVm, old)?;
    if old.spec.protected && !options.unprotect {
        let message = format!("VM \"{}\" is protected against deletion", old.name());
        let hint = "to delete it anyway, remove its protection (CLI: --unprotect)";
        return Err(Error::conflict(message).at("spec.protected").hint(hint));
    }
    if is_live(old) && !options.force {
        return Err(Error::conflict(format!("VM \"{}\" is running", old.name()))
            .hint("stop it first, or force the deletion (CLI: --force)"));
    }

    let task = storage_placement::start_deletion(request, &mut txn, old)?;
    Ok(Admitted::task(txn, task))
}

/// Volumes created with the VM and its snapshots are deleted; other volumes are kept.
pub(super) fn preview(state: &StateSnapshot, vm: &Object<Vm>) -> DeletePreview {
    let mut preview = DeletePreview::default();
    let Ok(project) = ProjectRef::of(state, vm) else { return preview };

    for disk in &vm.spec.disks {
        let Some(name) = &disk.volume else { continue };
        let volume = object::get::<Volume>(state, Some(project.uid), name.as_str());
        let Some(volume) = volume.for_display() else { continue };
        let list = if disk.owned { &mut preview.goes } else { &mut preview.stays };
        list.push(volume.reference());
    }

    let snapshots = object::indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string());
    preview.goes.extend(snapshots.iter().map(Object::reference));
    preview
}
