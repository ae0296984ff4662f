//! Lets a volume that no VM has used follow its first VM to any node.
//!
//! Such a volume is empty or equal to its image, so nothing is copied: the VM's node creates the
//! file again, and the previous node deletes its own, as it does after a storage migration.

use std::collections::BTreeMap;

use novacron_model::compute::vm::LeftoverFile;
use novacron_model::compute::vm::migration::LEFT;
use novacron_model::{Name, Object, Result, Vm, Volume, key};
use novacron_store::version::MOVABLE_VOLUMES;
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::require_unchanged_record;
use crate::cluster::member::version;
use crate::compute::migration;
use crate::index;
use crate::storage::{storage_placement, volume_copy};

/// Status section of a volume whose content follows from its spec. Anything that lets a guest or a
/// user write to the volume must delete it.
pub(crate) const UNUSED: &str = "unused";
/// Status section in which the volume's node reports the file.
const DATA: &str = "data";

/// Marks a new volume as unused, unless it is a copy or replicated.
pub(crate) fn mark(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    volume: &Object<Volume>,
) -> Result<()> {
    if volume.spec.source.is_some()
        || super::replication::is_replicated(state, &volume.spec.pool)?
        || version::require(state, MOVABLE_VOLUMES, "").is_err()
    {
        return Ok(());
    }

    let volume_key = key::object::<Volume>(Some(project), volume.name());
    object::put_section(txn, state, &volume_key, UNUSED, &true, Vec::new())
}

/// Whether the volume is unused and no copy is reading its file.
pub(crate) fn can_recreate_elsewhere(
    state: &Snapshot,
    volume_key: &str,
    volume: &Object<Volume>,
) -> bool {
    state.get(&key::section(volume_key, UNUSED)).is_some()
        && state.indexed(index::COPIES, &volume.meta.uid.to_string(), "").is_empty()
}

/// Removes the `UNUSED` marker from the volumes of a VM that is on `node`, or is being placed
/// there. The marker allows a volume to be re-created on another node, which would lose data once
/// the guest can write to it.
///
/// A marked volume has never been written to. If it is in a local pool of another node, nothing is
/// copied: `node` creates it again, and the previous node is asked to delete its file.
pub(crate) fn bind_to_node(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    vm: &Object<Vm>,
    node: &Name,
) -> Result<()> {
    let mut leftovers: BTreeMap<Name, Vec<LeftoverFile>> = BTreeMap::new();
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let volume_key = key::object::<Volume>(Some(project), name.as_str());
        let marker = key::section(&volume_key, UNUSED);
        if state.get(&marker).is_none() {
            continue;
        }
        let Some(volume) = object::by_key::<Volume>(state, &volume_key)? else { continue };

        require_unchanged_record(txn, state, &marker);
        let marker = Key::from(marker);
        // Attaching the volume in the same transaction deletes the marker too.
        if !txn.deletes.contains(&marker) {
            txn.deletes.push(marker);
        }

        let Some(location) = &volume.status.location else { continue };
        let pool = &volume.spec.pool;
        if location.node == *node || storage_placement::shared(state, pool)?.is_some() {
            continue;
        }

        // The old file will be deleted, so no clone may be reading from it.
        volume_copy::require_not_being_copied(state, txn, &volume)?;

        // Without its data section, the volume is re-created on the VM's node.
        storage_placement::relocate(txn, state, &volume_key, node)?;
        txn.deletes.push(Key::from(key::section(&volume_key, DATA)));
        let file = LeftoverFile { volume: volume.meta.uid, pool: pool.clone() };
        leftovers.entry(location.node.clone()).or_default().push(file);
    }

    // `status.left` has one clean-up request for each node that the VM has left files on. A new
    // request replaces the stored one, so it must include the files that are still pending.
    let vm_key = key::object::<Vm>(Some(project), vm.name());
    for (previous, mut files) in leftovers {
        let pending = vm.status.left.iter().filter(|cleanup| cleanup.node == previous);
        files.extend(pending.flat_map(|cleanup| cleanup.files.clone()));
        require_unchanged_record(txn, state, &key::section(&vm_key, &format!("{LEFT}/{previous}")));
        migration::request_cleanup(txn, state, &vm_key, &previous, files)?;
    }
    Ok(())
}
