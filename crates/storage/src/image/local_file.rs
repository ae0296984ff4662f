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

/// Copies a file that a local client has opened into `staging`. The copy is not synced, so a reboot
/// invalidates it; the result has the host's boot id to detect that. The result has a checksum only
/// if `sha256` is given, and the caller compares the two.
pub async fn receive(
    staging: &Path,
    file: File,
    sha256: Option<&str>,
    limit: Bytes,
    progress: Progress<'_>,
) -> Result<ReceivedSource> {
    let metadata = regular_file_metadata(&file)?;
    check_size(&metadata, staging, limit)?;
    let size = metadata.len();

    // Hashing is slow, so it is left for later unless there is a checksum to verify.
    let needs_hash = sha256.is_some();
    let copy = Copy::begin(file, metadata, &staging.join(PART), needs_hash)?;
    let (offset_sender, mut offset) = watch::channel(0);
    let (result_tx, mut done) = oneshot::channel();

    // The client's file system may hang, so this is a thread that the process does not wait for
    // when it exits.
    std::thread::spawn(move || {
        // If `receive` is cancelled, `offset` is dropped, and the failed send stops the copy.
        let copied = copy.run(&|at| offset_sender.send(at).is_ok());
        // A caller that has gone away has already removed the copy.
        let _ = result_tx.send(copied);
    });

    let computed_sha256 = loop {
        tokio::select! {
            copied = &mut done => {
                break copied.unwrap_or_else(|_| Err(Error::internal("the copy thread failed")))?;
            }
            Ok(()) = offset.changed() => {
                report(progress, steps::RECEIVE, *offset.borrow_and_update(), size);
            }
        }
    };

    Ok(ReceivedSource {
        sha256: computed_sha256.unwrap_or_default(),
        size: Bytes(size),
        boot: Some(boot::id()),
    })
}

/// Accepts only regular files; anything else has no known length.
fn regular_file_metadata(file: &File) -> Result<Metadata> {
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

    let allocated = file.len().min(file.blocks().saturating_mul(SECTOR));
    match rustix::fs::statvfs(staging) {
        Ok(stat) if stat.f_bavail.saturating_mul(stat.f_frsize) < allocated => {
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

        let hasher =
            if hash { Some(Hasher::start(&to).map_err(io_error::at(path, "read"))?) } else { None };
        Ok(Self { from, before, to, path: path.to_owned(), hasher })
    }

    /// Copies the file, keeping its holes, and returns its SHA-256 if that was requested. `reached`
    /// receives the progress, and cancels the copy by returning `false`.
    fn run(self, reached: Reached<'_>) -> Result<Option<String>> {
        // Syncing during the copy shortens the image's final sync. That is wasted on a source that
        // will be converted, because it is deleted soon.
        let syncing = self.is_kept_unconverted()?.then(|| EarlySync::begin(&self.path));

        let size = self.before.len();
        let mut at = 0;
        while let Some((data_start, data_end)) =
            sparse::next_data(&self.from, size, at).map_err(|error| unreadable(&error))?
        {
            self.copy_extent(data_start, data_end, reached)?;
            at = data_end;
        }
        self.to.set_len(size).map_err(io_error::at(&self.path, "write"))?;

        // If the client wrote to the file meanwhile, the copy may mix two versions.
        let after = self.from.metadata().map_err(|error| unreadable(&error))?;
        let version = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
        if version(&after) != version(&self.before) {
            return Err(changed());
        }

        if let Some(syncing) = syncing {
            syncing.finish_blocking()?;
        }

        let Some(hasher) = self.hasher else { return Ok(None) };
        let sha256 = hasher.end(size).map_err(io_error::at(&self.path, "read"))?;
        Ok(Some(sha256))
    }

    /// Whether the copy will become part of the image, judging by its first bytes.
    fn is_kept_unconverted(&self) -> Result<bool> {
        let mut head = [0; 512];
        detect::read_at(&self.from, &mut head, 0).map_err(|error| unreadable(&error))?;
        Ok(detect::is_kept_unconverted(&head))
    }

    /// Copies one data extent. Without a hasher, a second thread helps: one thread waits for memory
    /// while the other copies.
    fn copy_extent(&self, from: u64, to: u64, reached: Reached<'_>) -> Result<()> {
        let next = AtomicU64::new(from);
        let done = AtomicU64::new(from);
        let work = || self.copy_steps(&next, &done, to, reached);

        // The hasher reads up to the reported offset, so the steps must complete in order.
        if self.hasher.is_some() || to - from <= STEP {
            return work();
        }

        std::thread::scope(|scope| {
            let helper = scope.spawn(work);
            let own_result = work();
            let panicked = |_| Err(Error::internal("the copy thread failed"));
            let helper_result = helper.join().unwrap_or_else(panicked);
            own_result.and(helper_result)
        })
    }

    /// Claims and copies the next unclaimed range until `to` is reached.
    fn copy_steps(
        &self,
        next: &AtomicU64,
        done: &AtomicU64,
        to: u64,
        reached: Reached<'_>,
    ) -> Result<()> {
        let stop_other_thread = |_: &Error| next.store(to, Ordering::Relaxed);

        let mut buffer = vec![0; CHUNK];
        loop {
            let from = next.fetch_add(STEP, Ordering::Relaxed);
            let end = to.min(from.saturating_add(STEP));
            if from >= to {
                return Ok(());
            }

            self.copy_step(&mut buffer, from, end).inspect_err(stop_other_thread)?;

            let length = end - from;
            let at = done.fetch_add(length, Ordering::Relaxed) + length;
            self.report_copied(at, reached).inspect_err(stop_other_thread)?;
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
        let length = self.to.metadata().map_err(io_error::at(&self.path, "write"))?.len();
        if length < at {
            self.to.set_len(at).map_err(io_error::at(&self.path, "write"))?;
        }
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
