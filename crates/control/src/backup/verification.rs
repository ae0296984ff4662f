//! Records what a job has found out about the integrity of backups and archives.
//!
//! Revisions decide what a job has covered, because the nodes' clocks may be wrong.

use novacron_model::backup::job::{BackupJobResult, BackupOperation};
use novacron_model::backup::{BackupVerification, MISSING_AT};
use novacron_model::storage::archive::{self, ArchiveVerification};
use novacron_model::{Backup, BackupJob, Name, Object, Result, Volume, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::{guarded_txn, has_integrity_records};
use crate::admission::{ProjectRef, require_unchanged};

/// The most verifications that one transaction records.
const BATCH: usize = 200;
const VERIFICATION: &str = "verification";

struct Findings<'a> {
    state: &'a Snapshot,
    job_key: &'a str,
    job: &'a Object<BackupJob>,
    result: &'a BackupJobResult,
}

impl Findings<'_> {
    /// The revision of a section; zero if it is absent.
    fn revision(&self, object_key: &str, section: &str) -> u64 {
        self.state.get(&key::section(object_key, section)).map_or(0, |record| record.revision)
    }

    /// Whether a verification was written after the job's result, by this job or a later one.
    fn is_recorded(&self, object_key: &str, section: &str) -> bool {
        self.revision(object_key, section) > self.revision(self.job_key, "result")
    }

    /// Whether data that was complete at `revision` is intact; `None` if the job cannot tell.
    fn is_intact(&self, id: Uuid, name: Option<&str>, key: &Name, revision: u64) -> Option<bool> {
        let (spec, result) = (&self.job.spec, self.result);
        let has_read = matches!(spec.operation, BackupOperation::Verify | BackupOperation::Repair)
            && result.error.is_none()
            && spec.keys.contains(key)
            && spec.backup.as_ref().is_none_or(|only| name == Some(only.as_str()))
            && revision < self.job.meta.revision;
        if result.damaged_backups.contains(&id) {
            return Some(false);
        }
        (has_read || result.repaired_backups.contains(&id)).then_some(true)
    }

    fn of_backup(&self, backup_key: &str, backup: &Object<Backup>) -> Option<BackupVerification> {
        let (id, spec) = (backup.status.data.as_ref()?.id, &backup.spec);
        if spec.repository != self.job.spec.repository || self.is_recorded(backup_key, VERIFICATION)
        {
            return None;
        }
        let revision = self.revision(backup_key, "data");
        let intact = self.is_intact(id, Some(backup.name()), &spec.key, revision)?;
        Some(BackupVerification { time: self.result.finished, intact })
    }

    fn of_archive(&self, volume_key: &str, volume: &Object<Volume>) -> Option<ArchiveVerification> {
        let stored = volume.status.needed_archive()?;
        if stored.repository != self.job.spec.repository
            || self.is_recorded(volume_key, archive::VERIFICATION)
        {
            return None;
        }
        let (id, revision) = (stored.id, self.revision(volume_key, archive::ARCHIVE));
        let missing = self.result.missing_backups.contains(&id).then_some(false);
        let intact = missing.or_else(|| self.is_intact(id, None, &stored.key, revision))?;
        Some(ArchiveVerification { id, verified_at: self.result.finished, intact })
    }
}

/// Records a batch of the job's findings; `None` when all are recorded.
pub(super) fn record(
    state: &Snapshot,
    job_key: &str,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    result: &BackupJobResult,
) -> Result<Option<Txn>> {
    let (findings, scope) = (Findings { state, job_key, job, result }, Some(project.uid));
    let mut txn = guarded_txn(state, job_key);
    for backup in object::list::<Backup>(state, scope) {
        let backup_key = key::object::<Backup>(scope, backup.name());
        let found = findings.of_backup(&backup_key, &backup).filter(|_| txn.puts.len() < BATCH);
        let Some(found) = found else { continue };
        require_unchanged(&mut txn, scope, &backup);
        object::put_section(&mut txn, state, &backup_key, VERIFICATION, &found, Vec::new())?;
        if found.intact && backup.status.missing_at.is_some() {
            txn.deletes.push(key::section(&backup_key, MISSING_AT).into());
        }
    }
    let has_records = has_integrity_records(state);
    for volume in object::list::<Volume>(state, scope).into_iter().filter(|_| has_records) {
        let volume_key = key::object::<Volume>(scope, volume.name());
        let found = findings.of_archive(&volume_key, &volume).filter(|_| txn.puts.len() < BATCH);
        let Some(found) = found else { continue };
        require_unchanged(&mut txn, scope, &volume);
        object::put_section(&mut txn, state, &volume_key, archive::VERIFICATION, &found, vec![])?;
    }
    Ok((!txn.puts.is_empty()).then_some(txn))
}
