//! Reads the backups of a repository and hands them to the controller, which imports them.

use std::collections::{BTreeMap, BTreeSet};

use novacron_backup::{Manifest, Namespace};
use novacron_model::backup::BackupSpec;
use novacron_model::backup::job::{FOUND, FoundBackup};
use novacron_model::task::step;
use novacron_model::{Code, Error, Name, Result, key};
use novacron_store::version::BACKUP_INTEGRITY;
use uuid::Uuid;

use super::job::JobRun;
use super::metadata::{self, Metadata};
use super::{POLL_INTERVAL, archive, commit, engine_error};
use crate::report;

/// A scan reports its backups in lists of about this size.
const FOUND_BYTES: usize = 64 << 10;
/// The VM of a backup whose manifest is damaged.
const UNKNOWN_VM: &str = "unknown";

/// An object that a namespace lists.
struct Entry<'a> {
    key: &'a Name,
    namespace: &'a Namespace,
    /// Absent if it is damaged.
    manifest: Option<Manifest>,
    pinned: bool,
}

impl JobRun<'_> {
    pub(super) async fn scan(&mut self, namespaces: &[(Name, Namespace)]) -> Result<()> {
        self.node.progress.step(self.job.meta.uid, step::SCAN);
        let (mut found, mut bytes) = (Vec::new(), 0);
        let entries = list_entries(namespaces).await?;
        let outdated = outdated_archives(&entries);
        for (id, entry) in entries {
            if let Some(mut backup) = self.read_entry(id, &entry).await? {
                if outdated.contains(&id) {
                    let suffix = &id.simple().to_string()[20..];
                    backup.name = Name::new(format!("{:.50}-{suffix}", backup.name.as_str()))?;
                }
                bytes += serde_json::to_vec(&backup).map_or(0, |json| json.len());
                found.push(backup);
            }
            if bytes >= FOUND_BYTES {
                self.report_found(std::mem::take(&mut found)).await?;
                bytes = 0;
            }
        }
        self.report_found(found).await?;
        self.wait_for_import().await;
        Ok(())
    }

    /// `None` for what the cluster cannot list. One unreadable backup must not hide the others.
    async fn read_entry(&mut self, id: Uuid, entry: &Entry<'_>) -> Result<Option<FoundBackup>> {
        let has_records = self.node.has_version(BACKUP_INTEGRITY);
        let (repository, key) = (self.job.spec.repository.clone(), entry.key.clone());
        let mut spec = BackupSpec::new(Name::new(UNKNOWN_VM)?, repository, key);
        spec.pinned = entry.pinned && has_records;
        let (name, labels) = (Name::new(id.to_string())?, BTreeMap::new());
        let unreadable = FoundBackup { name, labels, spec, data: None, definition: None };
        let read = match &entry.manifest {
            Some(manifest) if archive::is_archive(manifest) => {
                let mut found = archive::describe(manifest, unreadable).filter(|_| has_records);
                if let Some(data) = found.as_mut().and_then(|found| found.data.as_mut()) {
                    data.locked_until =
                        metadata::locked_until(entry.namespace, &manifest.id).await?;
                }
                return Ok(found);
            }
            Some(manifest) => {
                self.result.backups += 1;
                read_backup(entry.namespace, manifest, unreadable.spec.clone(), has_records).await
            }
            None => Err(engine_error(novacron_backup::Error::Damaged(id.to_string()))),
        };
        match read {
            Ok(backup) => Ok(Some(backup)),
            Err(error) if error.code == Code::Unavailable => Err(error),
            Err(_) if is_gone(entry.namespace, id).await => Ok(None),
            Err(error) => {
                self.result.damaged_backups.push(id);
                // A backup of a newer version is not damaged, and does not stop a prune.
                Ok((has_records && error.code != Code::Unsupported).then_some(unreadable))
            }
        }
    }

    async fn report_found(&self, found: Vec<FoundBackup>) -> Result<()> {
        self.wait_for_import().await;
        let state = self.node.store.snapshot();
        commit(self.node, &state, self.key, report::section(&state, self.key, FOUND, &found)?).await
    }

    async fn wait_for_import(&self) {
        let section = key::section(self.key.as_str(), FOUND);
        while self.node.store.snapshot().get(&section).is_some() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The archives that must leave the name `VOLUME-archive` to a newer one. A replica or an immutable
/// repository keeps an archive after its recall.
fn outdated_archives(entries: &BTreeMap<Uuid, Entry<'_>>) -> BTreeSet<Uuid> {
    let mut names = BTreeSet::new();
    let mut outdated = BTreeSet::new();

    // The ids begin with their time of creation.
    for (id, entry) in entries.iter().rev() {
        if let Some(manifest) = &entry.manifest
            && archive::is_archive(manifest)
            && !names.insert(&manifest.source_name)
        {
            outdated.insert(*id);
        }
    }
    outdated
}

/// Whether a backup was deleted since it was listed.
async fn is_gone(namespace: &Namespace, id: Uuid) -> bool {
    matches!(namespace.manifest(&id.to_string()).await, Err(novacron_backup::Error::NotFound(_)))
}

/// In the order of the ids, which the controller relies on.
async fn list_entries(namespaces: &[(Name, Namespace)]) -> Result<BTreeMap<Uuid, Entry<'_>>> {
    let mut entries = BTreeMap::new();
    for (key, namespace) in namespaces {
        let listing = namespace.list().await.map_err(engine_error)?;
        let pins = namespace.pinned_ids().await.map_err(engine_error)?;
        let intact =
            listing.backups.into_iter().map(|manifest| (manifest.id.clone(), Some(manifest)));
        for (id, manifest) in intact.chain(listing.damaged.into_iter().map(|id| (id, None))) {
            let entry = Entry { key, namespace, manifest, pinned: pins.contains(&id) };
            entries.extend(Uuid::parse_str(&id).ok().map(|id| (id, entry)));
        }
    }
    Ok(entries)
}

async fn read_backup(
    namespace: &Namespace,
    manifest: &Manifest,
    mut spec: BackupSpec,
    has_records: bool,
) -> Result<FoundBackup> {
    let Metadata { name, vm, labels, excluded_disks, mut data, .. } = Metadata::of(manifest)?;
    let mut definition = metadata::definition(namespace, &manifest.id).await?;
    data.locked_until = metadata::locked_until(namespace, &manifest.id).await?;
    (spec.vm, spec.exclude_disks) = (vm, excluded_disks);
    // Another cluster may have a later version.
    if !has_records {
        // An older member would drop the flag, and the disk would be restored as plain text.
        if data.disks.iter().any(|disk| disk.encrypted) {
            return Err(Error::unsupported(
                "a backup of encrypted volumes needs cluster version 5",
            ));
        }
        (spec.exclude_disks, data.predecessors) = (Vec::new(), Vec::new());
        definition.spec.smbios_uuid = None;
    }
    Ok(FoundBackup { name, labels, spec, data: Some(data), definition: Some(definition) })
}
