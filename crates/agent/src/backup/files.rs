//! Lists and downloads the files in a backup. `novacron file-reader` parses the disk; this side
//! holds the key.

use std::sync::Arc;

use futures::TryStreamExt;
use novacron_guestfs::protocol::Message;
use novacron_model::backup::BackupData;
use novacron_model::backup::files::{DOWNLOAD_FAILED, FileEntry, FileKind, FileListing};
use novacron_model::{Backup, Bytes, Code, Error, Level, Meta, Object, Project, Result, key};
use novacron_store::{Key, Txn, object};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use uuid::Uuid;

use super::{damage, engine_error, repository};
use crate::node::Node;
use crate::report;
use crate::storage::file_reader::{Reader, reader_failed};
use crate::storage::pool::Content;

const READERS_PER_PROJECT: usize = 4;
const READERS_PER_NODE: usize = 12;

/// Limits the reader processes of a node, so that one project cannot take them all.
#[derive(Default)]
pub(crate) struct ReaderLimit(Mutex<Vec<(Uuid, Arc<Semaphore>)>>);

impl ReaderLimit {
    fn acquire(&self, project: Uuid) -> Result<OwnedSemaphorePermit> {
        let mut projects = self.0.lock();
        let used = |slots: &Semaphore| READERS_PER_PROJECT - slots.available_permits();
        projects.retain(|(_, slots)| used(slots) > 0);
        if !projects.iter().any(|(uid, _)| *uid == project) {
            projects.push((project, Arc::new(Semaphore::new(READERS_PER_PROJECT))));
        }

        let total: usize = projects.iter().map(|(_, slots)| used(slots)).sum();
        if total < READERS_PER_NODE
            && let Some((_, slots)) = projects.iter().find(|(uid, _)| *uid == project)
            && let Ok(permit) = Arc::clone(slots).try_acquire_owned()
        {
            return Ok(permit);
        }
        Err(Error::unavailable("too many backups are being read")
            .hint("wait for a download to end"))
    }
}

/// Lists a path in a backup. The root has one directory for each disk.
pub(crate) async fn list(
    node: &Arc<Node>,
    backup: &Object<Backup>,
    path: &[String],
) -> Result<FileListing> {
    if path.is_empty() {
        let directory =
            |name: &str, size| FileEntry::new(name.to_owned(), FileKind::Directory, size);
        let disks = &data(backup)?.disks;
        let entries = disks.iter().map(|disk| directory(disk.name.as_str(), disk.size)).collect();
        return Ok(FileListing {
            entry: directory("", Bytes(0)),
            entries,
            total: disks.len() as u64,
        });
    }

    match BackupReader::start(node, backup, path, Purpose::List).await?.next().await? {
        (Message::Listing(listing), _) => Ok(*listing),
        _ => Err(reader_failed()),
    }
}

/// Streams a file or directory out of a backup. Also returns whether the content is the tar archive
/// of a directory.
pub(crate) async fn download(
    node: &Arc<Node>,
    backup: &Object<Backup>,
    path: &[String],
) -> Result<(Content, bool)> {
    let mut reader = BackupReader::start(node, backup, path, Purpose::Download).await?;
    let (Message::Download { size, is_archive }, _) = reader.next().await? else {
        return Err(reader_failed());
    };

    let bytes = futures::stream::try_unfold((reader, size), async |(mut reader, remaining)| {
        if remaining == 0 {
            return Ok(None);
        }

        // The reader process parses a guest's file system, so it is untrusted: it must make
        // progress, and stay within the size that it announced.
        let (_, bytes) = reader.next().await?;
        let length = bytes.len() as u64;
        if length == 0 || length > remaining {
            return Err(reader_failed());
        }
        Ok(Some((bytes.into(), (reader, remaining - length))))
    });

    // A response that has begun cannot carry an error, so a failure is also stored as an event.
    let node = node.clone();
    let backup = backup.clone();
    let bytes = bytes.or_else(move |error| report_failure(node.clone(), backup.clone(), error));
    Ok((Content { size: Bytes(size), bytes: Box::pin(bytes) }, is_archive))
}

/// A response that has begun cannot carry an error, so an event has it.
async fn report_failure<T>(node: Arc<Node>, backup: Object<Backup>, error: Error) -> Result<T> {
    let text = format!("a download from backup \"{}\" failed: {error}", backup.name());
    tracing::warn!(backup = backup.name(), %error, "a download failed");

    let mut txn = Txn::new();
    report::add_event(&mut txn, &node, &backup, Level::Error, DOWNLOAD_FAILED, text)?;
    if let Err(error) = node.commit(txn).await {
        tracing::debug!(%error, "cannot store the event of a failed download");
    }
    Err(error)
}

fn data(backup: &Object<Backup>) -> Result<&BackupData> {
    match &backup.status.data {
        Some(data) if backup.meta.deleting.is_none() => Ok(data),
        _ => Err(Error::conflict(format!("backup \"{}\" is not ready", backup.name()))),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    List,
    Download,
}

struct BackupReader {
    node: Arc<Node>,
    key: Key,
    backup: Meta,
    process: Reader,
    _permit: OwnedSemaphorePermit,
}

impl BackupReader {
    /// Starts a process that parses the file systems of the backup's disk that the first part of
    /// `path` names. Fails at once if the project or the node has too many such readers.
    async fn start(
        node: &Arc<Node>,
        backup: &Object<Backup>,
        path: &[String],
        purpose: Purpose,
    ) -> Result<Self> {
        let data = data(backup)?;
        let disk = data
            .disks
            .iter()
            .find(|disk| path.first().is_some_and(|name| name == disk.name.as_str()));
        let disk = disk.ok_or_else(|| {
            let error =
                Error::new(Code::NotFound, "the path does not start with a disk of the backup");
            error.at("path").hint("list the path / to see the disks")
        })?;

        let project = backup.meta.project.as_ref().map_or("", |name| name.as_str());
        let project = object::expect::<Project>(&node.store.snapshot(), None, project)?.meta.uid;
        let permit = node.file_readers.acquire(project)?;

        let key = Key::from(key::object::<Backup>(Some(project), backup.name()));
        let spec = &backup.spec;
        let namespace = repository::open_namespace(node, &key, &spec.repository, &spec.key).await?;
        let disk = namespace.open_disk(&data.id.to_string(), disk.name.as_str()).await;
        let disk = disk.map_err(engine_error);
        if let Err(error) = &disk {
            damage::mark_if_damaged(node, &key, backup.meta.uid, error).await;
        }

        let download = purpose == Purpose::Download;
        let process = Reader::spawn(Arc::new(disk?), path, download).await?;
        Ok(Self { node: node.clone(), key, backup: backup.meta.clone(), process, _permit: permit })
    }

    async fn next(&mut self) -> Result<(Message, Vec<u8>)> {
        let message = self.process.next().await;
        if let Err(error) = &message {
            damage::mark_if_damaged(&self.node, &self.key, self.backup.uid, error).await;
        }

        message.map_err(|error| match error.code {
            Code::Conflict | Code::Timeout if error.hint.is_none() => error.hint(format!(
                "`novacron backup attach {}` gives the disk to a VM, which can mount it",
                self.backup.name
            )),
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_project_cannot_take_all_readers() {
        let limit = ReaderLimit::default();
        let take_all = |project| {
            std::iter::from_fn(|| limit.acquire(Uuid::from_u128(project)).ok()).collect::<Vec<_>>()
        };
        let held = [1, 2, 3, 4].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [4, 4, 4, 0]);
        drop(held);
        assert_eq!(take_all(4).len(), 4);
    }
}
