//! Keeps the former base image of an overlay that has moved to another project, until that
//! project's copy is on the overlay's node. Losing the copy's node would otherwise lose the disk.
//!
//! Only a move out of the image's own project writes [`index::FORMER_BASE`], so the recipient of a
//! share cannot keep the owner from deleting it.

use novacron_model::{Image, Node, Object, Result, Volume, key};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::storage_placement;
use crate::admission::ProjectRef;
use crate::index::{self, row};

/// Whether a moved overlay's node has this image, but not yet the copy that replaces it.
pub(crate) fn is_needed(state: &Snapshot, image: &Object<Image>) -> Result<bool> {
    if storage_placement::shared(state, &image.spec.pool)?.is_some() {
        return Ok(false);
    }

    let uid = image.meta.uid.to_string();
    for volume in object::try_indexed::<Volume>(state, index::FORMER_BASE, &uid)? {
        let Some(location) = &volume.status.location else { continue };
        let Some(name) = &volume.spec.image else { continue };

        // A node that has left the cluster will never fetch the copy.
        let node = location.node.as_str();
        if !image.status.is_on(node) || state.get(&key::object::<Node>(None, node)).is_none() {
            continue;
        }

        let project = ProjectRef::of(state, &volume)?;
        let copy = object::get::<Image>(state, Some(project.uid), name.as_str())?;
        if copy.is_some_and(|copy| !copy.status.is_on(node)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Makes the commit fail if one more overlay on this image has moved by then.
pub(crate) fn require_no_new_move(state: &Snapshot, txn: &mut Txn, image: &Object<Image>) {
    let (name, uid) = row(index::FORMER_BASE, &image.meta.uid);
    let count = state.indexed(&name, &uid, "").len();

    // `IndexCount` needs the same cluster version as a move, so it is safe only after one.
    txn.preconditions.push(if count == 0 {
        Precondition::NoIndex(name, uid)
    } else {
        Precondition::IndexCount(name, uid, count)
    });
}
