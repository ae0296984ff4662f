//! Imports a file from a local client that passed its open descriptor. The daemon reads the file
//! directly, so no data goes through a socket.
//!
//! The client may modify or truncate the file meanwhile. The file is therefore copied first, and
//! only the copy is hashed, inspected and given to `qemu-img`. A file that changes before the copy
//! completes is rejected, because the copy would mix two versions.
//!
//! The file may be on a file system that hangs. It is therefore read on a dedicated thread, which
//! the process does not wait for when it exits.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use novacron_model::task::step as steps;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};
use sha2::{Digest, Sha256};
use tokio::sync::{oneshot, watch};

use super::checksum::{self, hex};
use super::receive::PART;
use super::{Progress, ReceivedSource, boot, detect, report, sparse};
use crate::early_sync::EarlySync;
use crate::io_error;

/// Bytes that are read at once.
const CHUNK: usize = 1 << 20;
/// Bytes copied between progress reports.
const STEP: u64 = 8 << 20;
/// The unit of `st_blocks`; see stat(2).
const SECTOR: u64 = 512;

/// Copies the client's file. The copy is not durable yet; the image built from it will be.
pub async fn receive(
    staging: &Path,
    file: File,
    sha256: Option<&str>,
    limit: Bytes,
    progress: Progress<'_>,
) -> Result<ReceivedSource> {
    let before = regular(&file)?;
    check_size(&before, staging, limit)?;
    let size = before.len();
    let copy = Copy::begin(file, before, &staging.join(PART), sha256.is_some())?;
    let (at, mut reached) = watch::channel(0);
    let (result_tx, mut done) = oneshot::channel();
    std::thread::spawn(move || {
        let copied = copy.run(&|done| at.send(done).is_ok());
        // A caller that has gone away has already removed the copy.
        let _ = result_tx.send(copied);
    });
    let sha256 = loop {
        tokio::select! {
            copied = &mut done => {
                break copied.unwrap_or_else(|_| Err(Error::internal("the copy thread failed")))?;
            }
            Ok(()) = reached.changed() => {
                report(progress, steps::RECEIVE, *reached.borrow_and_update(), size);
            }
        }
    };
    Ok(ReceivedSource {
        sha256: sha256.unwrap_or_default(),
        size: Bytes(size),
        boot: Some(boot::id()),
    })
}

/// Accepts only regular files; anything else has no known length.
fn regular(file: &File) -> Result<Metadata> {
    let metadata = file.metadata().map_err(|error| unreadable(&error))?;
    if metadata.is_file() {
        return Ok(metadata);
    }
    Err(Error::invalid("spec.source", "the passed descriptor is not a file"))
}

/// Rejects a file that is too large or cannot fit. Holes need no space.
fn check_size(file: &Metadata, staging: &Path, limit: Bytes) -> Result<()> {
    if file.len() > limit.0 {
        let message = format!("the image is larger than {limit}");
        return Err(Error::new(Code::TooLarge, message).at("spec.source"));
    }
    let taken = file.len().min(file.blocks().saturating_mul(SECTOR));
    match rustix::fs::statvfs(staging) {
        Ok(stat) if stat.f_bavail.saturating_mul(stat.f_frsize) < taken => {
            Err(io_error::full(staging))
        }
        _ => Ok(()),
    }
}

fn unreadable(error: &io::Error) -> Error {
    Error::invalid("spec.source", format!("cannot read the passed file: {error}"))
}

fn changed() -> Error {
    Error::conflict("the file has changed while it was read").hint("import it again")
}

/// A progress callback that returns whether to continue copying.
type Reached<'a> = &'a (dyn Fn(u64) -> bool + Sync);

struct Copy {
    from: File,
    /// The file's metadata when it was received.
    before: Metadata,
    to: File,
    path: PathBuf,
    hasher: Option<Hasher>,
}

impl Copy {
    fn begin(from: File, before: Metadata, path: &Path, hash: bool) -> Result<Self> {
        let options = File::options().read(true).write(true).create_new(true).open(path);
        let to = options.map_err(io_error::at(path, "create"))?;
        let hasher = hash.then(|| Hasher::start(&to)).transpose();
        let hasher = hasher.map_err(io_error::at(path, "read"))?;
        Ok(Self { from, before, to, path: path.to_owned(), hasher })
    }

    /// Copies the file and returns its SHA-256, if requested.
    fn run(self, reached: Reached<'_>) -> Result<Option<String>> {
        // Do not sync a source that will be converted: it is deleted soon.
        let syncing = self.is_kept_unconverted()?.then(|| EarlySync::begin(&self.path));
        let (size, mut at) = (self.before.len(), 0);
        while let Some((data, hole)) =
            sparse::next_data(&self.from, size, at).map_err(|error| unreadable(&error))?
        {
            self.copy(data, hole, reached)?;
            at = hole;
        }
        self.to.set_len(size).map_err(io_error::at(&self.path, "write"))?;
        let after = self.from.metadata().map_err(|error| unreadable(&error))?;
        let mark = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
        if mark(&after) != mark(&self.before) {
            return Err(changed());
        }
        syncing.into_iter().try_for_each(EarlySync::finish_blocking)?;
        self.hasher
            .map(|hasher| hasher.end(size))
            .transpose()
            .map_err(io_error::at(&self.path, "read"))
    }

    /// Whether the copy will become part of the image, judging by its first bytes.
    fn is_kept_unconverted(&self) -> Result<bool> {
        let mut head = [0; 512];
        detect::read_at(&self.from, &mut head, 0).map_err(|error| unreadable(&error))?;
        Ok(detect::is_kept_unconverted(&head))
    }

    /// Copies one data extent. Without a hasher, a second thread helps: one thread waits for memory
    /// while the other copies.
    fn copy(&self, from: u64, to: u64, reached: Reached<'_>) -> Result<()> {
        let (next, done) = (AtomicU64::new(from), AtomicU64::new(from));
        let steps = || self.steps(&next, &done, to, reached);
        if self.hasher.is_some() || to - from <= STEP {
            return steps();
        }
        std::thread::scope(|scope| {
            let helper = scope.spawn(steps);
            let own = steps();
            let lost = |_| Err(Error::internal("the copy thread failed"));
            own.and(helper.join().unwrap_or_else(lost))
        })
    }

    /// Claims and copies the next unclaimed range until `to` is reached.
    fn steps(
        &self,
        next: &AtomicU64,
        done: &AtomicU64,
        to: u64,
        reached: Reached<'_>,
    ) -> Result<()> {
        let mut buffer = vec![0; CHUNK];
        loop {
            let from = next.fetch_add(STEP, Ordering::Relaxed);
            let end = to.min(from.saturating_add(STEP));
            if from >= to {
                return Ok(());
            }
            let copied = self.copy_step(&mut buffer, from, end);
            // After a failure, stop the other thread too.
            copied.inspect_err(|_| next.store(to, Ordering::Relaxed))?;
            let at = done.fetch_add(end - from, Ordering::Relaxed) + end - from;
            let reported = self.report_copied(at, reached);
            reported.inspect_err(|_| next.store(to, Ordering::Relaxed))?;
        }
    }

    fn copy_step(&self, buffer: &mut [u8], from: u64, to: u64) -> Result<()> {
        let mut at = from;
        while at < to {
            let rest = usize::try_from(to - at).unwrap_or(usize::MAX);
            let part = &mut buffer[..rest.min(CHUNK)];
            self.from.read_exact_at(part, at).map_err(|error| match error.kind() {
                io::ErrorKind::UnexpectedEof => changed(),
                _ => unreadable(&error),
            })?;
            sparse::write_at(&self.to, part, at).map_err(io_error::at(&self.path, "write"))?;
            at += part.len() as u64;
        }
        Ok(())
    }

    fn report_copied(&self, at: u64, reached: Reached<'_>) -> Result<()> {
        if !reached(at) {
            return Err(Error::unavailable("the import was cancelled"));
        }
        let Some(hasher) = &self.hasher else { return Ok(()) };
        // Trailing zeros were not written, so the copy may still be shorter than `at`.
        let grown = self.to.metadata().and_then(|file| match file.len() {
            len if len < at => self.to.set_len(at),
            _ => Ok(()),
        });
        grown.map_err(io_error::at(&self.path, "write"))?;
        hasher.reach(at);
        Ok(())
    }
}

/// Hashes the copy while it grows.
struct Hasher {
    marks: Sender<u64>,
    thread: JoinHandle<io::Result<Sha256>>,
}

impl Hasher {
    fn start(copy: &File) -> io::Result<Self> {
        let copy = copy.try_clone()?;
        let (marks, reached) = channel();
        let thread = std::thread::spawn(move || checksum::hash_up_to(&copy, reached));
        Ok(Self { marks, thread })
    }

    /// Notifies the hasher that the copy is complete up to `mark`. [`Hasher::end`] reports read
    /// errors.
    fn reach(&self, mark: u64) {
        let _ = self.marks.send(mark);
    }

    fn end(self, size: u64) -> io::Result<String> {
        self.reach(size);
        drop(self.marks);
        let hash =
            self.thread.join().map_err(|_| io::Error::other("the hashing thread failed"))??;
        Ok(hex(&hash.finalize()))
    }
}

#[cfg(test)]
mod tests;
