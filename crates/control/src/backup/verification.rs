//! Records what a job or a restore has found out about the integrity of backups and archives.
//!
//! Revisions decide what a job has covered, because the nodes' clocks may be wrong.

use novacron_model::backup::job::{BackupJobResult, BackupOperation};
use novacron_model::backup::restore::DAMAGED_FIELD;
use novacron_model::backup::{BackupVerification, MISSING_AT, VERIFICATION};
use novacron_model::storage::archive::{self, ArchiveVerification};
use novacron_model::{Backup, BackupJob, Name, Object, Result, Time, Volume, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::{guarded_txn, has_integrity_records};
use crate::admission::{ProjectRef, require_unchanged};

/// The most verifications that one transaction records.
const BATCH: usize = 200;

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

    /// Whether data that has not changed since `revision` is intact; `None` if the job cannot tell.
    fn is_intact(&self, id: Uuid, name: Option<&str>, key: &Name, revision: u64) -> Option<bool> {
        let spec = &self.job.spec;
        let result = self.result;
        if result.damaged_backups.contains(&id) {
            return Some(false);
        }

        let has_read = matches!(spec.operation, BackupOperation::Verify | BackupOperation::Repair)
            && result.error.is_none()
            && spec.keys.contains(key)
            && spec.backup.as_ref().is_none_or(|only| name == Some(only.as_str()))
            && revision < self.job.meta.revision;
        if has_read || result.repaired_backups.contains(&id) {
            return Some(true);
        }
        None
    }

    fn backup_verification(
        &self,
        backup_key: &str,
        backup: &Object<Backup>,
    ) -> Option<BackupVerification> {
        let id = backup.status.data.as_ref()?.id;
        let spec = &backup.spec;
        if self.is_recorded(backup_key, VERIFICATION) {
            return None;
        }

        let is_source = self.job.spec.from.as_ref() == Some(&spec.repository);
        if is_source && self.result.damaged_source_backups.contains(&id) {
            return Some(BackupVerification { time: self.result.finished, intact: false });
        }
        if spec.repository != self.job.spec.repository {
            return None;
        }

        // Damage that was found after the job had begun may be in data that the job had already read.
        let mut revision = self.revision(backup_key, "data");
        if backup.status.verification.is_some_and(|found| !found.intact) {
            revision = revision.max(self.revision(backup_key, VERIFICATION));
        }

        let intact = self.is_intact(id, Some(backup.name()), &spec.key, revision)?;
        Some(BackupVerification { time: self.result.finished, intact })
    }

    fn archive_verification(
        &self,
        volume_key: &str,
        volume: &Object<Volume>,
    ) -> Option<ArchiveVerification> {
        let stored = volume.status.needed_archive()?;
        if stored.repository != self.job.spec.repository
            || self.is_recorded(volume_key, archive::VERIFICATION)
        {
            return None;
        }

        let id = stored.id;
        let revision = self.revision(volume_key, archive::ARCHIVE);
        let is_missing = self.result.missing_backups.contains(&id);
        let intact = !is_missing && self.is_intact(id, None, &stored.key, revision)?;
        Some(ArchiveVerification { id, verified_at: self.result.finished, intact })
    }
}

/// Marks the next batch of backups and volume archives as intact or damaged, according to a job's
/// result. Those that the job has not covered, or that are marked already, are skipped. Returns
/// `None` when nothing is left to record.
pub(super) fn record(
    state: &Snapshot,
    job_key: &str,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    result: &BackupJobResult,
) -> Result<Option<Txn>> {
    let findings = Findings { state, job_key, job, result };
    let scope = Some(project.uid);
    let mut txn = guarded_txn(state, job_key);

    for backup in object::list::<Backup>(state, scope) {
        if txn.puts.len() >= BATCH {
            break;
        }
        let backup_key = key::object::<Backup>(scope, backup.name());
        let Some(found) = findings.backup_verification(&backup_key, &backup) else { continue };

        // The result must not be stored for a backup that is deleted or replaced meanwhile.
        require_unchanged(&mut txn, scope, &backup);
        object::put_section(&mut txn, state, &backup_key, VERIFICATION, &found, Vec::new())?;
        if found.intact && backup.status.missing_at.is_some() {
            txn.deletes.push(key::section(&backup_key, MISSING_AT).into());
        }
    }

    // An older cluster version cannot store the verification of an archive, so it is left out.
    let can_record_archives = has_integrity_records(state);
    for volume in object::list::<Volume>(state, scope) {
        if !can_record_archives || txn.puts.len() >= BATCH {
            break;
        }
        let volume_key = key::object::<Volume>(scope, volume.name());
        let Some(found) = findings.archive_verification(&volume_key, &volume) else { continue };

        require_unchanged(&mut txn, scope, &volume);
        object::put_section(&mut txn, state, &volume_key, archive::VERIFICATION, &found, vec![])?;
    }

    if txn.puts.is_empty() { Ok(None) } else { Ok(Some(txn)) }
}

/// Marks a backup as damaged if the restore of this volume has failed on its data, unless it has
/// been verified since.
pub(crate) fn record_restore_damage(
    state: &Snapshot,
    volume_key: &str,
    volume: &Object<Volume>,
    now: Time,
) -> Result<Option<Txn>> {
    let status = &volume.status;
    let Some(restore) = &status.restoring else { return Ok(None) };
    let progress = status.restore_progress(restore.request);
    let errors = [
        ("data", status.data.as_ref().and_then(|data| data.error.as_ref())),
        ("restored", progress.and_then(|progress| progress.error.as_ref())),
    ];
    let report = errors.into_iter().find(|(_, error)| {
        error.is_some_and(|error| error.field.as_deref() == Some(DAMAGED_FIELD))
    });
    let Some((section, _)) = report else { return Ok(None) };

    // A recall reads an archive, which has no object.
    let scope = Some(restore.source_project_uid.unwrap_or(ProjectRef::of(state, volume)?.uid));
    let backup = object::get::<Backup>(state, scope, restore.backup.as_str())?;
    let Some(backup) = backup.filter(|backup| backup.meta.uid == restore.backup_uid) else {
        return Ok(None);
    };

    let backup_key = key::object::<Backup>(scope, backup.name());
    let revision = |key, section| state.get(&key::section(key, section)).map(|it| it.revision);
    if revision(&backup_key, VERIFICATION) > revision(volume_key, section) {
        return Ok(None);
    }

    let mut txn = Txn::new();
    require_unchanged(&mut txn, scope, &backup);
    let found = BackupVerification { time: now, intact: false };
    object::put_section(&mut txn, state, &backup_key, VERIFICATION, &found, Vec::new())?;
    Ok(Some(txn))
}
