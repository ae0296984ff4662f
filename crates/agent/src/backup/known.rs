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

/// By id, those of `job`'s project under one key. Those that are being deleted are left out.
pub(super) fn in_namespace(
    node: &Node,
    job: &Key,
    repository: &Name,
    key: &Name,
) -> Result<BTreeMap<String, Known>> {
    let (state, project) = (node.store.snapshot(), Some(project_of(job)?));
    let mut known = BTreeMap::new();
    for backup in object::list::<Backup>(&state, project) {
        let (spec, status) = (&backup.spec, &backup.status);
        let is_here = (&spec.repository, &spec.key) == (repository, key);
        if let Some(id) = status.stored_id().filter(|_| is_here && backup.meta.deleting.is_none()) {
            let description = format!("backup \"{}\"", backup.name());
            let is_damaged = status.state != BackupState::Ready;
            known.insert(id.to_string(), Known { description, is_damaged });
        }
    }
    for volume in object::list::<Volume>(&state, project) {
        let archive = volume.status.needed_archive().filter(|_| volume.meta.deleting.is_none());
        if let Some(archive) =
            archive.filter(|own| (&own.repository, &own.key) == (repository, key))
        {
            let description = format!("the archive of volume \"{}\"", volume.name());
            let is_damaged = volume.status.has_damaged_archive();
            known.insert(archive.id.to_string(), Known { description, is_damaged });
        }
    }
    Ok(known)
}
