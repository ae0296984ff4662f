//! Objects as files in a local or mounted directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_base::task::spawn_blocking;
use rustix::io::Errno;
use tokio::sync::Semaphore;

use super::{FileSystemSpace, Object, Storage, TEMPORARY, WHOLE_OBJECT_MAX, read_buffer};
use crate::blocking::run_limited;
use crate::error::optional;
use crate::key::random_name;
use crate::{Error, Result};

const PARALLEL_READS: usize = 8;

/// What a write does if the object exists.
#[derive(Clone, Copy, PartialEq)]
enum IfExists {
    Replace,
    Keep,
}

pub(super) struct Directory {
    root: PathBuf,
    readers: Arc<Semaphore>,
}

impl Directory {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), readers: Arc::new(Semaphore::new(PARALLEL_READS)) }
    }

    /// Runs blocking I/O on the file at `path` in the repository.
    async fn run<T: Send + 'static>(
        &self,
        path: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let file = self.root.join(path);
        spawn_blocking(move || work(&file)).await?.map_err(|e| classify(path, &e))
    }

    /// Writes an object atomically and durably. Returns false if an existing one was kept.
    async fn write(&self, path: &str, data: Bytes, if_exists: IfExists) -> Result<bool> {
        let name = format!("{}{TEMPORARY}", random_name()?);
        self.run(path, move |path| {
            let parent = parent_of(path);
            create_directories(parent)?;

            let temporary = parent.join(name);
            let written = publish(&temporary, path, &data, if_exists);

            // The temporary name remains unless the file was renamed.
            let _ = fs::remove_file(&temporary);
            File::open(parent)?.sync_all()?;
            written
        })
        .await
    }
}

#[async_trait]
impl Storage for Directory {
    fn describe(&self) -> String {
        self.root.display().to_string()
    }

    fn is_mountable(&self) -> bool {
        true
    }

    async fn file_system_space(&self) -> Result<Option<FileSystemSpace>> {
        let stat = self.run(".", |path| Ok(rustix::fs::statvfs(path)?)).await?;

        // As in `df`, the blocks that are reserved for root count as neither used nor free.
        let used = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize);
        let free = stat.f_bavail.saturating_mul(stat.f_frsize);
        // Some FUSE file systems report no blocks at all.
        Ok((stat.f_blocks > 0).then_some(FileSystemSpace { used, free }))
    }

    async fn put(&self, path: &str, data: Bytes) -> Result<()> {
        self.write(path, data, IfExists::Replace).await.map(drop)
    }

    async fn put_new(&self, path: &str, data: Bytes) -> Result<bool> {
        self.write(path, data, IfExists::Keep).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let (root, path) = (self.root.clone(), path.to_owned());
        run_limited(self.readers.clone(), move || {
            let file = root.join(&path);
            let check_mount = || Ok(rustix::fs::statvfs(&root).map(drop)?);
            read_object(&path, || read(&file, range.clone()), check_mount)
        })
        .await?
    }

    async fn list(&self, directory: &str) -> Result<Vec<Object>> {
        self.run(directory, |path| {
            let mut objects = Vec::new();
            walk(path, "", &mut objects)?;
            Ok(objects)
        })
        .await
    }

    async fn delete(&self, path: &str) -> Result<()> {
        let deleted = self.run(path, |path| {
            fs::remove_file(path)?;
            File::open(parent_of(path))?.sync_all()
        });
        optional(deleted.await).map(drop)
    }
}

fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Like [`fs::create_dir_all`], but each new directory is durable.
fn create_directories(path: &Path) -> io::Result<()> {
    if path.try_exists()? {
        return Ok(());
    }

    create_directories(parent_of(path))?;
    match fs::create_dir(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => File::open(parent_of(path))?.sync_all(),
    }
}

/// Writes `data` to `temporary`, and gives the file its final name. Returns false if an existing
/// file was kept.
fn publish(temporary: &Path, path: &Path, data: &[u8], if_exists: IfExists) -> io::Result<bool> {
    // The sync comes first, so that a crash cannot leave a partial object under the final name.
    let mut file = File::create_new(temporary)?;
    file.write_all(data)?;
    file.sync_all()?;

    if if_exists == IfExists::Replace {
        return fs::rename(temporary, path).map(|()| true);
    }

    let flags = rustix::fs::RenameFlags::NOREPLACE;
    let renamed =
        match rustix::fs::renameat_with(rustix::fs::CWD, temporary, rustix::fs::CWD, path, flags) {
            // NFS lacks the flag, but has hard links.
            Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => fs::hard_link(temporary, path),
            other => other.map_err(io::Error::from),
        };
    match renamed {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
        other => other.map(|()| true),
    }
}

/// Calls `read`, and tells damage to the object at `path` from other failures.
///
/// A bad sector is damage to one object, and must not end a scrub. A soft NFS mount gives the same
/// error while its server is down, so the error counts only if it repeats after `check_mount` has
/// shown that the file system responds.
fn read_object(
    path: &str,
    mut read: impl FnMut() -> io::Result<Bytes>,
    check_mount: impl FnOnce() -> io::Result<()>,
) -> Result<Bytes> {
    let is_io_error = |error: &io::Error| Errno::from_io_error(error) == Some(Errno::IO);

    let mut result = read();
    if result.as_ref().is_err_and(is_io_error) {
        check_mount().map_err(|error| Error::Unreachable(format!("{path}: {error}")))?;
        result = read();
    }

    result.map_err(|error| {
        if is_io_error(&error) {
            Error::Damaged(format!("{path} (I/O error)"))
        } else if error.kind() == ErrorKind::FileTooLarge {
            Error::Damaged(format!("{path} (too large)"))
        } else {
            classify(path, &error)
        }
    })
}

fn read(path: &Path, range: Option<Range<u64>>) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let size = file.metadata()?.len();
    if range.is_none() && size > WHOLE_OBJECT_MAX {
        return Err(io::ErrorKind::FileTooLarge.into());
    }

    let range = range.unwrap_or(0..size);
    let length = range.end.min(size).saturating_sub(range.start) as usize;

    // Unlike `read_exact_at`, this need not zero the buffer first.
    let mut data = read_buffer(length);
    file.seek(SeekFrom::Start(range.start.min(size)))?;
    if file.take(length as u64).read_to_end(&mut data)? < length {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    Ok(data.into())
}

/// Adds the files below `directory` to `objects`, except those that are deleted meanwhile.
fn walk(directory: &Path, prefix: &str, objects: &mut Vec<Object>) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        other => other?,
    };

    for entry in entries {
        let entry = entry?;
        let metadata = match entry.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            other => other?,
        };

        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if metadata.is_dir() {
            walk(&entry.path(), &format!("{name}/"), objects)?;
        } else {
            objects.push(Object { name, size: metadata.len(), modified: metadata.modified()? });
        }
    }
    Ok(())
}

/// `path` is relative to the repository.
fn classify(path: &str, error: &io::Error) -> Error {
    let detail = format!("{path}: {error}");
    match error.kind() {
        ErrorKind::NotFound => Error::NotFound(path.to_owned()),
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Error::Full(detail),
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Error::Denied(detail),
        ErrorKind::StaleNetworkFileHandle
        | ErrorKind::TimedOut
        | ErrorKind::NotConnected
        | ErrorKind::HostUnreachable
        | ErrorKind::NetworkUnreachable => Error::Unreachable(detail),
        _ => Error::Storage(detail),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn system_errors_are_classified() {
        let of = |errno: Errno| classify("config", &errno.into());
        assert!(matches!(of(Errno::NOSPC), Error::Full(_)));
        assert!(matches!(of(Errno::DQUOT), Error::Full(_)));
        assert!(matches!(of(Errno::ROFS), Error::Denied(_)));
        assert!(matches!(of(Errno::STALE), Error::Unreachable(_)));
    }

    #[test]
    fn an_io_error_is_damage_only_if_it_repeats_on_a_mount_that_responds() {
        let failure = || io::Error::from(Errno::IO);
        let data = Bytes::from_static(b"manifest");

        let mut reads = [Err(failure()), Ok(data.clone())].into_iter();
        assert_eq!(read_object("a", || reads.next().unwrap(), || Ok(())), Ok(data));

        let outage = read_object("a", || Err(failure()), || Err(failure()));
        assert!(matches!(outage, Err(Error::Unreachable(_))), "{outage:?}");

        let bad_sector = read_object("a", || Err(failure()), || Ok(()));
        assert_eq!(bad_sector, Err(Error::Damaged("a (I/O error)".into())));
    }
}
