//! The backups and archives that the cluster knows to be in a repository.

use std::collections::BTreeMap;

use novacron_model::backup::BackupState;
use novacron_model::{Backup, Name, Object, Result, Volume};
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
    Ok(collect(&object::list(&state, project), &object::list(&state, project), repository, key))
}

/// Like [`in_namespace`], but fails if a backup or a volume of the project cannot be decoded.
pub(super) fn all_in_namespace(
    node: &Node,
    job: &Key,
    repository: &Name,
    key: &Name,
) -> Result<BTreeMap<String, Known>> {
    let state = node.store.snapshot();
    let project = Some(project_of(job)?);
    let backups = object::try_list(&state, project)?;
    let volumes = object::try_list(&state, project)?;
    Ok(collect(&backups, &volumes, repository, key))
}

fn collect(
    backups: &[Object<Backup>],
    volumes: &[Object<Volume>],
    repository: &Name,
    key: &Name,
) -> BTreeMap<String, Known> {
    let mut known = BTreeMap::new();
    for backup in backups {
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

    for volume in volumes {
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
    known
}
