//! Compares the project's backups with those that a scan or scrub saw in a repository.

use std::collections::BTreeSet;

use novacron_model::backup::job::{BackupJobResult, BackupOperation, LISTED};
use novacron_model::storage::archive::ARCHIVE;
use novacron_model::{Backup, BackupJob, Object, Result, Volume, key};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::guarded_txn;
use crate::admission::{ProjectRef, require_unchanged_record};
use crate::storage::volume_copy;

/// The most backups that one transaction forgets.
const BATCH: usize = 200;

/// Forgets the missing backups that a scan had added: the cluster that made them may delete them.
/// To a scrub, a missing backup or archive of this cluster is damaged. Returns `None` without a
/// listing.
pub(super) fn apply(
    state: &Snapshot,
    job_key: &str,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    result: &BackupJobResult,
) -> Result<Option<Txn>> {
    let Some(listed) = object::section::<BTreeSet<Uuid>>(state, job_key, LISTED)? else {
        return Ok(None);
    };
    let (mut txn, scope) = (guarded_txn(state, job_key), Some(project.uid));
    let (mut result, mut forgotten) = (result.clone(), 0);
    for backup in object::list::<Backup>(state, scope) {
        let Some(data) = &backup.status.data else { continue };
        let section = key::section(&key::object::<Backup>(scope, backup.name()), "data");
        let is_missing = backup.spec.repository == job.spec.repository
            && job.spec.keys.contains(&backup.spec.key)
            && backup.meta.deleting.is_none()
            && state.get(&section).is_some_and(|record| record.revision < job.meta.revision)
            && !listed.contains(&data.id);
        if !is_missing {
            continue;
        }
        if backup.status.source.is_some() {
            let is_scrub = job.spec.operation == BackupOperation::Verify;
            result.damaged_backups.extend(is_scrub.then_some(data.id));
        } else if volume_copy::require_no_copies(state, &mut txn, &backup).is_ok() {
            object::remove(&mut txn, state, scope, &backup);
            forgotten += 1;
        }
        if forgotten == BATCH {
            return Ok(Some(txn));
        }
    }
    if job.spec.operation == BackupOperation::Verify {
        let expected = archives_before(state, project, job);
        result.damaged_backups.extend(expected.into_iter().filter(|id| !listed.contains(id)));
    }
    let section = key::section(job_key, LISTED);
    require_unchanged_record(&mut txn, state, &section);
    object::put_section(&mut txn, state, job_key, "result", &result, Vec::new())?;
    Ok(Some(txn.delete(Key::from(section))))
}

/// The IDs of the archives that the job's repository and keys have held since before the job.
fn archives_before(state: &Snapshot, project: &ProjectRef, job: &Object<BackupJob>) -> Vec<Uuid> {
    let scope = Some(project.uid);
    let id_of = |volume: Object<Volume>| {
        let archive = volume.status.archive.as_ref()?;
        let section = key::section(&key::object::<Volume>(scope, volume.name()), ARCHIVE);
        let is_expected = volume.status.is_archived()
            && volume.meta.deleting.is_none()
            && archive.repository == job.spec.repository
            && job.spec.keys.contains(&archive.key)
            && state.get(&section)?.revision < job.meta.revision;
        is_expected.then_some(archive.id)
    };
    object::list::<Volume>(state, scope).into_iter().filter_map(id_of).collect()
}
