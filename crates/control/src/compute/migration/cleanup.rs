//! The cleanup on a node that a VM has left. Until it is done, the VM cannot return to that node.

use novacron_model::compute::vm::migration::LEFT;
use novacron_model::compute::vm::{LeftoverFile, MigrationCleanup};
use novacron_model::task::MigrationReport;
use novacron_model::{Name, Object, Result, Seconds, Task, Time, Vm, key};
use novacron_store::{Key, Snapshot, Txn, object};

use super::is_removed;
use super::next::is_lost;
use crate::admission::ProjectRef;
use crate::cluster::fence;
use crate::index::{self, row};

/// How long a migration's task waits for the cleanup, so that a client can migrate the VM back as
/// soon as the task ends. The limit keeps a node with a failing disk from delaying its own drain.
pub(super) const CLEANUP_WAIT: Seconds = Seconds(10);

/// Requests a cleanup on the node that the VM leaves. Pools that still contain files of its disks
/// are protected from deletion.
pub(crate) fn request_cleanup(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    from: &Name,
    files: Vec<LeftoverFile>,
) -> Result<()> {
    let mut rows = vec![row(index::NODE, from)];
    rows.extend(files.iter().map(|file| row(index::POOL, &file.pool)));
    let left = MigrationCleanup { node: from.clone(), files };
    object::put_section(txn, state, vm_key, &format!("{LEFT}/{from}"), &left, rows)
}

pub(super) fn has_leftovers(vm: &Object<Vm>, node: &Name) -> bool {
    vm.status.left.iter().any(|left| left.node == *node)
}

/// For the task of a stopped VM that was reassigned: until when it waits for a pending cleanup.
pub(crate) fn cleanup_deadline(
    state: &Snapshot,
    project: &ProjectRef,
    task: &Object<Task>,
) -> Result<Option<Time>> {
    let Some(MigrationReport { from, .. }) = &task.status.migration else { return Ok(None) };
    let vm = object::get::<Vm>(state, Some(project.uid), &task.spec.target.name)?;
    let is_pending = vm.is_some_and(|vm| has_leftovers(&vm, from)) && !is_lost(state, from);
    Ok(is_pending.then(|| task.meta.created.plus(CLEANUP_WAIT)))
}

/// Drops the pending cleanup of removed and fenced nodes. A fenced node kills stale guests anyway
/// when it returns, but keeps its entry if it has files to delete.
pub(crate) fn drop_lost_cleanup(state: &Snapshot, vm_key: &str, vm: &Object<Vm>) -> Option<Txn> {
    let mut txn = Txn::new();
    for MigrationCleanup { node, files } in &vm.status.left {
        let is_fenced_without_files = files.is_empty() && fence::is_fenced(state, node);
        if is_fenced_without_files || is_removed(state, node) {
            txn.deletes.push(Key::from(key::section(vm_key, &format!("{LEFT}/{node}"))));
        }
        if is_fenced_without_files {
            fence::require_still_lost(&mut txn, state, node.as_str());
        }
    }

    if txn.is_empty() { None } else { Some(txn) }
}
