//! Adds the backups that a scan found in a repository to the project.

use std::collections::BTreeSet;

use novacron_model::backup::job::{FOUND, FoundBackup};
use novacron_model::backup::{BackupSpec, BackupStatus, DEFINITION};
use novacron_model::meta::check_labels;
use novacron_model::request::DraftMeta;
use novacron_model::{
    Backup, BackupJob, BackupKey, Object, Project, Repository, Result, Time, key,
};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::{find_by_id, guarded_txn, spec_rows};
use crate::admission::{ProjectRef, Request, require_unchanged_record};
use crate::events::CONTROL;
use crate::reference;

/// The random bits in the second half of a version 7 UUID.
const RANDOM_BITS: u128 = (1 << 62) - 1;
/// Leaves space in a name of 63 characters for a suffix of 13.
const STEM_MAX: usize = 50;

/// Imports the list that the job's node has reported, if there is one.
pub(super) fn import_found(
    state: &Snapshot,
    job_key: &str,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    now: Time,
) -> Result<Option<Txn>> {
    let Some(found) = object::section::<Vec<FoundBackup>>(state, job_key, FOUND)? else {
        return Ok(None);
    };
    let section = key::section(job_key, FOUND);
    let mut txn = guarded_txn(state, job_key).delete(Key::new(&section));
    require_unchanged_record(&mut txn, state, &section);
    let repository = &job.spec.repository;
    require_unchanged_record(
        &mut txn,
        state,
        &key::object::<Repository>(None, repository.as_str()),
    );
    let owner = object::expect::<Project>(state, None, project.name.as_str())?;
    let mut progress = job.status.scan.clone().unwrap_or_default();
    let mut names = BTreeSet::new();
    for backup in found {
        let id = backup.data.id;
        let is_repeated = progress.last.is_some_and(|last| last >= id);
        progress.last = progress.last.max(Some(id));
        let has_key = job.spec.keys.contains(&backup.spec.key)
            && object::get::<BackupKey>(state, Some(project.uid), backup.spec.key.as_str())?
                .is_some();
        if is_repeated || !has_key || find_by_id(state, project.uid, repository, id).is_some() {
            continue;
        }
        // Several projects may list the same backup, so its id cannot be the object's uid.
        let uid = Uuid::from_u128(id.as_u128() ^ (job.meta.uid.as_u128() & RANDOM_BITS));
        let name = free_name(state, project, &mut names, backup.name.as_str(), uid);
        let mut fresh_uid = move || uid;
        let mut request = Request::for_controller(CONTROL, state, now, &owner, &mut fresh_uid);
        let spec = BackupSpec { repository: repository.clone(), ..backup.spec.clone() };
        import(&mut request, &mut txn, name, FoundBackup { spec, ..backup })?;
        progress.added += 1;
    }
    object::put_section(&mut txn, state, job_key, "scan", &progress, Vec::new())?;
    Ok(Some(txn))
}

/// The backup's own name, or a variant of it if that is taken.
fn free_name(
    state: &Snapshot,
    project: &ProjectRef,
    chosen: &mut BTreeSet<String>,
    name: &str,
    uid: Uuid,
) -> String {
    let is_taken = state.get(&key::object::<Backup>(Some(project.uid), name)).is_some();
    if !is_taken && chosen.insert(name.to_owned()) {
        return name.to_owned();
    }
    let stem: String = name.chars().take(STEM_MAX).collect();
    format!("{stem}-{}", &uid.simple().to_string()[20..])
}

fn import(
    request: &mut Request<'_>,
    txn: &mut Txn,
    name: String,
    found: FoundBackup,
) -> Result<()> {
    let (state, project) = (request.state, request.project_ref()?.uid);
    let FoundBackup { mut labels, spec, data, definition, .. } = found;
    if check_labels(&labels).is_err() {
        labels.clear();
    }
    let encryption_key =
        reference::find::<BackupKey>(state, txn, Some(project), spec.key.as_str(), "spec.key")?;
    let mut meta =
        request.new_meta::<Backup>(txn, DraftMeta { name, labels, ..DraftMeta::default() })?;
    meta.created = data.taken;
    let rows = spec_rows(project, &spec, &encryption_key, data.id, data.vm_uid);
    let backup = Object::<Backup> { meta, spec, status: BackupStatus::default() };
    request.put_new(txn, &backup, rows)?;
    let backup_key = key::object::<Backup>(Some(project), backup.name());
    object::put_section(txn, state, &backup_key, "data", &data, Vec::new())?;
    object::put_section(txn, state, &backup_key, DEFINITION, &definition, Vec::new())
}
