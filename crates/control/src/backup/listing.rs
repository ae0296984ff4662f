//! Compares the project's backups with those that a scan or scrub saw in a repository.

use std::collections::BTreeSet;

use novacron_model::backup::job::{BackupJobResult, BackupOperation, LISTED};
use novacron_model::backup::{BackupData, MISSING_AT, UNREADABLE_ID};
use novacron_model::storage::archive::ARCHIVE;
use novacron_model::{Backup, BackupJob, DrPlan, Name, Object, Result, Time, Vm, Volume, key};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::{guarded_txn, has_integrity_records, pin};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record};
use crate::storage::volume_copy;

/// The most backups that one transaction changes.
const BATCH: usize = 200;

/// Compares the project's backups with the listing: the ids that a job's node has seen in the
/// repository. Absent backups count as damaged after a scrub (a verify or repair job), and as
/// missing after a scan (a search for new backups). Returns the next batch of changes, the last of
/// which deletes the listing, or `None` without a listing.
///
/// Where a DR plan receives another cluster's backups, absent ones are removed from the project
/// instead, because that cluster expires them. The listing must then show another backup with the
/// same encryption key, because an empty listing cannot tell expiry from the loss of all data.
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
    let mut txn = guarded_txn(state, job_key);
    let scope = Some(project.uid);

    // Only the backups and volume archives from before the job are sure to be in its listing.
    let (present, absent): (Vec<_>, Vec<_>) =
        backups_before(state, project, job).into_iter().partition(|(id, _)| listed.contains(id));
    let listed_keys: BTreeSet<&Name> = present.iter().map(|(_, backup)| &backup.spec.key).collect();

    // The job's result reports the absent archives, and the absent backups that are not removed.
    let mut ids_to_report = archives_before(state, project, job);
    ids_to_report.retain(|id| !listed.contains(id));

    // A full batch leaves the listing in place, so the next pass continues with it.
    let mut changes = 0;
    let is_foreign = foreign_backups(state, project, &job.spec.repository);
    for (id, backup) in &absent {
        // A foreign backup is one that another cluster manages. Even that stays in the project if
        // it is pinned or a volume reads from it. `txn` checks for readers again at commit.
        let may_remove = is_foreign(backup)
            && !pin::is_pinned(backup)
            && listed_keys.contains(&backup.spec.key)
            && volume_copy::require_not_being_copied(state, &mut txn, backup).is_ok();
        if !may_remove {
            ids_to_report.push(*id);
            continue;
        }

        object::remove(&mut txn, state, scope, backup);
        changes += 1;
        if changes == BATCH {
            return Ok(Some(txn));
        }
    }

    // Any listing clears `missing_at` of a backup that has returned. Only a scan sets it, and only
    // if the cluster version has that record.
    let is_scrub = matches!(job.spec.operation, BackupOperation::Verify | BackupOperation::Repair);
    let marks_missing = !is_scrub && has_integrity_records(state);
    let returned = present.iter().filter(|(_, backup)| backup.status.missing_at.is_some());
    let newly_missing = absent.iter().filter(|(id, backup)| {
        marks_missing && backup.status.missing_at.is_none() && ids_to_report.contains(id)
    });
    for (_, backup) in returned.chain(newly_missing).take(BATCH - changes) {
        toggle_missing(state, &mut txn, project, backup, result.finished)?;
        changes += 1;
    }
    if changes == BATCH {
        return Ok(Some(txn));
    }

    // The absent ids are added to the job's result, from which `verification::record` later marks
    // backups and archives as damaged.
    let mut result = result.clone();
    if is_scrub {
        ids_to_report.retain(|id| !result.damaged_backups.contains(id));
        result.damaged_backups.extend(ids_to_report);
    } else if marks_missing {
        result.missing_backups = ids_to_report;
    }

    let section = key::section(job_key, LISTED);
    require_unchanged_record(&mut txn, state, &section);
    object::put_section(&mut txn, state, job_key, "result", &result, Vec::new())?;
    Ok(Some(txn.delete(Key::from(section))))
}

/// Tells the backups that another cluster manages. Before cluster version 5 no backup can be marked
/// as missing, so all that a scan has added count.
fn foreign_backups(
    state: &Snapshot,
    project: &ProjectRef,
    repository: &Name,
) -> impl Fn(&Object<Backup>) -> bool + use<> {
    let scope = Some(project.uid);
    let has_records = has_integrity_records(state);
    let plans = object::list::<DrPlan>(state, scope);
    let has_plan = plans.iter().any(|plan| plan.spec.repository.as_ref() == Some(repository));

    let backups = object::list::<Backup>(state, scope);
    let backed_up = backups.iter().filter_map(|backup| Some(backup.status.source.as_ref()?.vm_uid));
    let vms = object::list::<Vm>(state, scope);
    let own_vms: BTreeSet<Uuid> = vms.iter().map(|vm| vm.meta.uid).chain(backed_up).collect();

    // A VM that cannot be decoded may be the source of a backup, which is then not foreign.
    let knows_all_vms = vms.len() == object::keys::<Vm>(state, scope).len();

    move |backup| {
        let data = backup.status.data.as_ref();
        let is_received = |data: &BackupData| !data.is_archive && !own_vms.contains(&data.vm_uid);
        let is_for_plan = has_plan && knows_all_vms && data.is_none_or(is_received);
        let is_from_scan = backup.status.source.is_none();
        is_from_scan && (!has_records || is_for_plan)
    }
}

fn toggle_missing(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    backup: &Object<Backup>,
    time: Time,
) -> Result<()> {
    require_unchanged(txn, Some(project.uid), backup);
    let backup_key = key::object::<Backup>(Some(project.uid), backup.name());
    if backup.status.missing_at.is_none() {
        return object::put_section(txn, state, &backup_key, MISSING_AT, &time, Vec::new());
    }
    txn.deletes.push(Key::from(key::section(&backup_key, MISSING_AT)));
    Ok(())
}

/// The backups, with their ids, that the job's repository and keys have held since before the job.
fn backups_before(
    state: &Snapshot,
    project: &ProjectRef,
    job: &Object<BackupJob>,
) -> Vec<(Uuid, Object<Backup>)> {
    let scope = Some(project.uid);
    let with_id = |backup: Object<Backup>| {
        let section = if backup.status.data.is_some() { "data" } else { UNREADABLE_ID };
        let section = key::section(&key::object::<Backup>(scope, backup.name()), section);
        let is_expected = backup.spec.repository == job.spec.repository
            && job.spec.keys.contains(&backup.spec.key)
            && backup.meta.deleting.is_none()
            && state.get(&section)?.revision < job.meta.revision;
        if !is_expected {
            return None;
        }
        Some((backup.status.stored_id()?, backup))
    };
    object::list::<Backup>(state, scope).into_iter().filter_map(with_id).collect()
}

/// The IDs of the archives that the job's repository and keys have held since before the job.
fn archives_before(state: &Snapshot, project: &ProjectRef, job: &Object<BackupJob>) -> Vec<Uuid> {
    let scope = Some(project.uid);
    let id_of = |volume: Object<Volume>| {
        let archive = volume.status.needed_archive()?;
        let section = key::section(&key::object::<Volume>(scope, volume.name()), ARCHIVE);
        let is_expected = volume.meta.deleting.is_none()
            && archive.repository == job.spec.repository
            && job.spec.keys.contains(&archive.key)
            && state.get(&section)?.revision < job.meta.revision;
        is_expected.then_some(archive.id)
    };
    object::list::<Volume>(state, scope).into_iter().filter_map(id_of).collect()
}
