//! The backups and archives that the cluster knows to be in a repository.

use std::collections::BTreeMap;

use novacron_model::backup::BackupState;
use novacron_model::{Backup, Name, Result, Volume};
use novacron_store::{Key, object};

use crate::node::{Node, project_of};

pub(super) struct Known {
    /// Its name, for messages.
    pub description: String,
    /// A verification or a scan has found it damaged or missing.
    pub is_damaged: bool,
}

/// Lists by id the backups and volume archives that the cluster expects `job`'s project to have in
/// one repository under one encryption key.
///
/// Those that are being deleted are left out, because their files may already be gone. An archive
/// counts only while it is the only complete copy of its volume's data.
pub(super) fn in_namespace(
    node: &Node,
    job: &Key,
    repository: &Name,
    key: &Name,
) -> Result<BTreeMap<String, Known>> {
    let state = node.store.snapshot();
    let project = Some(project_of(job)?);
    let mut known = BTreeMap::new();

    for backup in object::list::<Backup>(&state, project) {
        if let Some(id) = backup.status.stored_id()
            && backup.spec.repository == *repository
            && backup.spec.key == *key
            && backup.meta.deleting.is_none()
        {
            let description = format!("backup \"{}\"", backup.name());
            // This covers the state `Missing` as well as `Damaged`.
            let is_damaged = backup.status.state != BackupState::Ready;
            known.insert(id.to_string(), Known { description, is_damaged });
        }
    }

    for volume in object::list::<Volume>(&state, project) {
        if let Some(archive) = volume.status.needed_archive()
            && archive.repository == *repository
            && archive.key == *key
            && volume.meta.deleting.is_none()
        {
            let description = format!("the archive of volume \"{}\"", volume.name());
            let is_damaged = volume.status.has_damaged_archive();
            known.insert(archive.id.to_string(), Known { description, is_damaged });
        }
    }
    Ok(known)
}
