//! Adds the backups that a scan found in a repository to the project.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::backup::job::{FOUND, FoundBackup};
use novacron_model::backup::{BackupPin, BackupStatus, DEFINITION, PIN, UNREADABLE_ID};
use novacron_model::meta::check_labels;
use novacron_model::request::DraftMeta;
use novacron_model::storage::archive::{ARCHIVE, VolumeArchive};
use novacron_model::{
    Backup, BackupJob, BackupKey, Error, Name, Object, Project, Repository, Result, Time, Vm,
    Volume, key,
};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use super::{find_by_id, guarded_txn, spec_rows};
use crate::admission::{ProjectRef, Request, require_unchanged_record, rewrite};
use crate::events::CONTROL;
use crate::reference;

/// The random bits in the second half of a version 7 UUID.
const RANDOM_BITS: u128 = (1 << 62) - 1;
/// Leaves space in a name of 63 characters for a suffix of 13.
const STEM_MAX: usize = 50;
const STORED_PIN: BackupPin = BackupPin { stored: true, error: None };

/// Creates objects for the batch of backups that a scan job's node has found in the repository.
/// Returns `None` if no batch is waiting.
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

    // The node reports its next batch once this one has been deleted.
    let section = key::section(job_key, FOUND);
    let mut txn = guarded_txn(state, job_key).delete(Key::new(&section));
    require_unchanged_record(&mut txn, state, &section);

    // The import must not commit if the repository is changed or deleted meanwhile.
    let repository = &job.spec.repository;
    let repository_key = key::object::<Repository>(None, repository.as_str());
    require_unchanged_record(&mut txn, state, &repository_key);

    let owner = object::expect::<Project>(state, None, project.name.as_str())?;
    let mut progress = job.status.scan.clone().unwrap_or_default();
    let mut names_in_batch = BTreeSet::new();
    // `sources` has the current names of the VMs, and the ids of the archives that volumes own.
    let sources = Sources::read(state, project, repository);
    for mut backup in found {
        // The id comes from the manifest or, if that is damaged, from the name that the node has
        // reported. Only a malformed entry has none.
        let Some(id) = backup.id() else { continue };

        // A scan that restarts reports all backups again. They arrive in the order of their ids, so
        // those up to `last` have been handled.
        let is_repeated = progress.last.is_some_and(|last| last >= id);
        progress.last = progress.last.max(Some(id));

        // The key may have been deleted during the scan. A volume's archive is not listed as a
        // backup, because deleting that backup would destroy the volume's data.
        let has_key = job.spec.keys.contains(&backup.spec.key)
            && object::get::<BackupKey>(state, Some(project.uid), backup.spec.key.as_str())?
                .is_some();
        if is_repeated || !has_key || sources.archives.contains(&id) {
            continue;
        }

        // A known backup is imported again only if its manifest was damaged and is readable now.
        if let Some(known) = find_by_id(state, project.uid, repository, id)
            && update_known(state, &mut txn, project, job, &known, &backup)? == KnownBackup::Kept
        {
            continue;
        }

        // Several projects may list the same backup, so its id cannot be the object's uid. Mixing
        // in the random bits of the job's uid makes it unique, and keeps its timestamp.
        let uid = Uuid::from_u128(id.as_u128() ^ (job.meta.uid.as_u128() & RANDOM_BITS));
        let name = free_name(state, project, &mut names_in_batch, backup.name.as_str(), uid);
        let mut fresh_uid = move || uid;
        let mut request = Request::for_controller(CONTROL, state, now, &owner, &mut fresh_uid);

        backup.spec.repository = repository.clone();
        // The VM may have been renamed since the backup was taken.
        if let Some(renamed) = backup.data.as_ref().and_then(|data| sources.vms.get(&data.vm_uid)) {
            backup.spec.vm = renamed.clone();
        }
        import(&mut request, &mut txn, name, id, backup)?;
        progress.added += 1;
    }

    object::put_section(&mut txn, state, job_key, "scan", &progress, Vec::new())?;
    Ok(Some(txn))
}

/// The project's objects that a repository's data may come from.
struct Sources {
    /// The current names of the VMs.
    vms: BTreeMap<Uuid, Name>,
    /// The ids of the archives in the repository that belong to a volume.
    archives: BTreeSet<Uuid>,
}

impl Sources {
    fn read(state: &Snapshot, project: &ProjectRef, repository: &Name) -> Self {
        let vms = object::list::<Vm>(state, Some(project.uid));
        let vms = vms.iter().filter_map(|vm| Some((vm.meta.uid, Name::new(vm.name()).ok()?)));

        // Another project may have the same key, and must not be able to delete these archives.
        // Only that section is read, so that the rest of a volume need not be decodable.
        let archives = object::keys::<Volume>(state, None).into_iter().filter_map(|volume_key| {
            object::section::<VolumeArchive>(state, volume_key.as_str(), ARCHIVE).skip_undecodable()
        });
        let archives = archives.filter(|archive| archive.repository == *repository);
        Self { vms: vms.collect(), archives: archives.map(|archive| archive.id).collect() }
    }
}

/// What became of the object of a backup that a scan has found again.
#[derive(PartialEq, Eq)]
enum KnownBackup {
    Kept,
    /// It stood for a damaged manifest that can be read again, so the backup must be reimported.
    Removed,
}

/// Updates a backup that the project lists already with what a scan has found.
///
/// If its manifest was damaged and is readable now, the object is removed, so that the caller
/// imports it again with its VM and disks. Otherwise a pin (protection from deletion) that only the
/// repository has is added to the object. A pin is never removed here.
fn update_known(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    job: &Object<BackupJob>,
    known: &Object<Backup>,
    found: &FoundBackup,
) -> Result<KnownBackup> {
    let scope = Some(project.uid);
    if known.meta.deleting.is_some() {
        return Ok(KnownBackup::Kept);
    }
    if known.status.unreadable_id.is_some() && found.data.is_some() {
        object::remove(txn, state, scope, known);
        return Ok(KnownBackup::Removed);
    }

    let backup_key = key::object::<Backup>(scope, known.name());

    // The scan must not undo an unpin. It may have seen an outdated pin if the pin record is newer
    // than the job. A pin that is stored but no longer in the spec is still being removed.
    let pin = state.get(&key::section(&backup_key, PIN));
    let is_scan_current = pin.is_none_or(|record| record.revision < job.meta.revision);
    let is_pin_known = known.spec.pinned || known.status.is_pin_stored();
    if found.spec.pinned && is_scan_current && !is_pin_known {
        let mut pinned = known.clone();
        pinned.spec.pinned = true;
        rewrite(txn, state, scope, known, &pinned, None)?;
        object::put_section(txn, state, &backup_key, PIN, &STORED_PIN, Vec::new())?;
    }
    Ok(KnownBackup::Kept)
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

/// Creates the object of a found backup. One with a damaged manifest gets an error instead of data.
fn import(
    request: &mut Request<'_>,
    txn: &mut Txn,
    name: String,
    id: Uuid,
    found: FoundBackup,
) -> Result<()> {
    let state = request.state;
    let project = request.project_ref()?.uid;
    let FoundBackup { mut labels, spec, data, definition, .. } = found;
    // The labels come from the repository. Invalid ones must not keep the backup from being listed.
    if check_labels(&labels).is_err() {
        labels.clear();
    }
    let encryption_key =
        reference::find::<BackupKey>(state, txn, Some(project), spec.key.as_str(), "spec.key")?;

    let mut meta =
        request.new_meta::<Backup>(txn, DraftMeta { name, labels, ..DraftMeta::default() })?;
    if let Some(data) = &data {
        meta.created = data.taken;
    }

    // Backups are indexed by their VM. If the VM is unknown, the backup's own id stands in for it.
    let vm_uid = data.as_ref().map_or(id, |data| data.vm_uid);
    let rows = spec_rows(project, &spec, &encryption_key, id, vm_uid);
    let backup = Object::<Backup> { meta, spec, status: BackupStatus::default() };
    request.put_new(txn, &backup, rows)?;

    let backup_key = key::object::<Backup>(Some(project), backup.name());

    // The scan has read the pin from the repository, so no node needs to write it there.
    if backup.spec.pinned {
        object::put_section(txn, state, &backup_key, PIN, &STORED_PIN, Vec::new())?;
    }
    if let Some(definition) = &definition {
        object::put_section(txn, state, &backup_key, DEFINITION, definition, Vec::new())?;
    }

    let Some(data) = data else {
        let error = Error::conflict("its manifest is damaged, so its VM and disks are unknown");
        object::put_section(txn, state, &backup_key, "error", &error, Vec::new())?;
        return object::put_section(txn, state, &backup_key, UNREADABLE_ID, &id, Vec::new());
    };
    object::put_section(txn, state, &backup_key, "data", &data, Vec::new())
}
