//! Copies backups between two repositories, for a job with the operation `sync`.

use novacron_backup::{Manifest, Namespace, SyncReport};
use novacron_model::backup::job::BackupJobResult;
use novacron_model::task::step;
use novacron_model::{BackupJob, Error, Name, Object, Result};
use novacron_store::Key;
use uuid::Uuid;

use super::metadata::Metadata;
use super::{engine_error, repository, transfer, with_progress};
use crate::node::Node;

/// Copies the selected backups of all the job's keys that the job's repository lacks.
pub(super) async fn run(
    node: &Node,
    key: &Key,
    job: &Object<BackupJob>,
    from: &Name,
    result: &mut BackupJobResult,
) -> Result<()> {
    let mut has_data = false;
    for name in &job.spec.keys {
        let (opened, secret) = repository::open(node, key, from, name).await?;
        let source = match opened.namespace(&secret).await {
            Err(novacron_backup::Error::WrongKey(_)) => continue,
            other => other.map_err(engine_error)?,
        };
        has_data = true;
        let (target, _) = repository::open(node, key, &job.spec.repository, name).await?;
        let target = target.create_namespace(&secret).await.map_err(engine_error)?;
        let report = copy(node, job, &source, &target).await?;
        result.copied += report.copied.len() as u64;
        result.stored.0 += report.stored_bytes;
        if let Some(id) = report.damaged.iter().find_map(|id| Uuid::parse_str(id).ok()) {
            let message = format!("backup {id} was not copied: it is damaged in \"{from}\"");
            let hint = format!("find it with `novacron backup verify --repository {from}`");
            result.error = Some(Error::conflict(message).hint(hint));
        }
    }
    if has_data {
        return Ok(());
    }
    Err(Error::conflict(format!("repository \"{from}\" has no data for the project's keys")))
}

async fn copy(
    node: &Node,
    job: &Object<BackupJob>,
    source: &Namespace,
    target: &Namespace,
) -> Result<SyncReport> {
    let selector = &job.spec.selector;
    let is_selected = |manifest: &Manifest| {
        let labels = Metadata::of(manifest).map(|metadata| metadata.labels).unwrap_or_default();
        !super::archive::is_archive(manifest)
            && selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    };
    let listing = source.list().await.map_err(engine_error)?;
    let selected = listing.backups.into_iter().filter(is_selected);
    let mut only: Vec<String> = selected.map(|manifest| manifest.id).collect();
    if selector.is_empty() {
        // These are reported as not copied.
        only.extend(listing.damaged);
    }
    let transfer = transfer(job.spec.bandwidth);
    let measure = || (transfer.progress.done(), transfer.progress.total());
    let work = source.sync_to(target, Some(only.as_slice()), &transfer);
    with_progress(node, (job.meta.uid, step::SYNC), measure, work).await.map_err(engine_error)
}
