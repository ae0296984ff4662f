//! Admission of backup keys. The API generates or parses the key and computes its fingerprint.

use novacron_model::backup::key::BackupKeyStatus;
use novacron_model::request::{DeletePreview, Draft};
use novacron_model::{BackupKey, Error, Name, Object, Result, Time, key};
use novacron_store::{Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, display_keys, require_unchanged,
};
use crate::index::{self, row};

pub(super) const KEYS_MAX: usize = 64;

impl Resource for BackupKey {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut spec = draft.spec;
        let keys = object::try_list::<Self>(request.state, Some(request.project_ref()?.uid))?;
        if let Some(same) = keys.iter().find(|key| key.spec.fingerprint == spec.fingerprint) {
            let message = format!("the project has this key already, as \"{}\"", same.name());
            return Err(Error::conflict(message).at("spec.key"));
        }
        if keys.len() >= KEYS_MAX {
            return Err(Error::conflict(format!("a project has at most {KEYS_MAX} backup keys")));
        }

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let secret = request.secret("spec.key", spec.key.take(), None)?;
        spec.key = Some(secret.ok_or_else(|| Error::invalid("spec.key", "the key is required"))?);

        let new = Object::<Self> { meta, spec, status: BackupKeyStatus::default() };
        request.put_new(&mut txn, &new, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        options: DeleteOptions,
    ) -> Result<Admitted> {
        let (name, value) = row(index::BACKUP_KEY, &old.meta.uid);
        let backups = request.state.indexed(&name, &value, "");
        if !backups.is_empty() {
            let message =
                format!("backup key \"{}\" encrypts {}", old.name(), display_keys(&backups));
            let hint = "a key must stay for as long as its backups and archives are needed";
            return Err(Error::conflict(message).hint(hint));
        }
        if !options.force {
            check_not_only_copy(old)?;
        }

        let mut txn = Txn::new().require(Precondition::NoIndex(name, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn preview_delete(_state: &Snapshot, key: &Object<Self>) -> DeletePreview {
        let warnings = deletion_warning(key).into_iter().collect();
        DeletePreview { warnings, ..DeletePreview::default() }
    }
}

/// Refuses the deletion of a key without which data that was kept on purpose cannot be read.
pub(crate) fn check_not_only_copy(key: &Object<BackupKey>) -> Result<()> {
    if key.status.exported.is_some() || key.status.data_kept_at.is_none() {
        return Ok(());
    }

    let name = key.name();
    let project = key.meta.project.as_ref().map_or("", |project| project.as_str());
    let message = format!(
        "backup key \"{name}\" was never exported, and a repository still holds data that only it \
         can decrypt"
    );
    Err(Error::conflict(message).hint(format!(
        "export the key and save it first \
         (CLI: `novacron backup key export {name} --project {project}`)"
    )))
}

pub(crate) fn deletion_warning(key: &Object<BackupKey>) -> Option<String> {
    key.status.exported.is_none().then(|| {
        let name = key.name();
        format!("backup key \"{name}\" was never exported; nothing else can decrypt its data")
    })
}

/// Records that data under the key stays in a repository, although the project no longer lists it.
pub(crate) fn mark_key_still_needed(
    state: &Snapshot,
    txn: &mut Txn,
    scope: Option<Uuid>,
    name: &Name,
    now: Time,
) -> Result<()> {
    let object_key = key::object::<BackupKey>(scope, name.as_str());
    if !super::has_integrity_records(state) || state.get(&object_key).is_none() {
        return Ok(());
    }
    object::put_section(txn, state, &object_key, "data_kept_at", &now, Vec::new())
}

/// Records that a copy of the key exists outside the cluster.
pub fn mark_exported(request: &Request<'_>, txn: &mut Txn, name: &str) -> Result<()> {
    let object_key = key::object::<BackupKey>(Some(request.project_ref()?.uid), name);
    object::put_section(txn, request.state, &object_key, "exported", &request.now, Vec::new())
}

/// Records an export. The caller reveals the key once this is committed.
pub fn export(request: &Request<'_>, exported: &Object<BackupKey>) -> Result<Admitted> {
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(request.project_ref()?.uid), exported);
    mark_exported(request, &mut txn, exported.name())?;

    let text = format!("backup key \"{}\" was exported", exported.name());
    request.record_event(&mut txn, "backup-key.exported", &exported.reference(), text)?;
    Ok(Admitted::done(txn))
}
