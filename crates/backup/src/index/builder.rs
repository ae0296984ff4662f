//! Sorts index entries into runs with bounded memory, and merges runs of similar sizes.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;

use rustix::fs::{MemfdFlags, memfd_create};
use tokio::sync::Semaphore;

use super::cache::{RUN_SUFFIX, cache_io};
use super::run::{self, Entry, PendingRun, Run};
use crate::Result;
use crate::key::random_name;
use crate::pack::{PackRef, Row};
use crate::storage::TEMPORARY;

/// The entries that are sorted in memory: 28 MiB. Tests must reach every path with little data.
pub(crate) const PENDING_MAX: usize = if cfg!(test) { 4 } else { 1 << 20 };
const UNMERGED_RUNS_MAX: usize = 64;

/// A smaller temporary run stays in memory.
const SMALL_RUN_BYTES: u64 = if cfg!(test) { 500 } else { 1 << 20 };
/// The space that stays free, since the directory may share a file system with the store.
const RESERVED_BYTES: u64 = 1 << 30;
/// The MiB that all runs of the process may take in memory while their directory cannot be used.
static MEMORY_BUDGET: Semaphore = Semaphore::const_new(2048);

pub(crate) struct RunBuilder {
    directory: PathBuf,
    /// The cache's lock, if the runs are to stay in the directory.
    lock: Option<File>,
    pub runs: Vec<Arc<Run>>,
    pub pending: PendingRun,
}

impl RunBuilder {
    pub fn new(directory: PathBuf, lock: Option<File>, runs: Vec<Arc<Run>>) -> Self {
        Self { directory, lock, runs, pending: PendingRun::default() }
    }

    pub fn add_pack(&mut self, pack: PackRef, rows: Vec<Row>) {
        let number = self.pending.packs.len() as u32;
        self.pending.packs.push(pack);
        for Row { id, offset, length } in rows {
            self.pending.entries.push(Entry { id, pack: number, offset, length });
        }
    }

    /// Moves the pending entries to a run once there are enough.
    pub async fn spill_if_full(mut self) -> Result<Self> {
        if self.pending.entries.len() < PENDING_MAX {
            return Ok(self);
        }

        cache_io(move || {
            self.spill()?;
            if self.runs.len() >= UNMERGED_RUNS_MAX {
                self.compact()?;
            }
            Ok(self)
        })
        .await
    }

    pub fn spill(&mut self) -> io::Result<()> {
        let pending = std::mem::take(&mut self.pending);
        let run = self.create_run(pending.size(), |file| pending.write(file))?;
        self.runs.push(run);
        Ok(())
    }

    /// Merges runs until each is larger than all later ones together. A search then visits few runs,
    /// and an entry is rewritten only when its run doubles.
    pub fn compact(&mut self) -> io::Result<()> {
        let is_outgrown = |at: &usize| self.runs[*at].file_size <= total_size(&self.runs[at + 1..]);
        match (0..self.runs.len()).find(is_outgrown) {
            Some(first) => self.merge_from(first),
            None => Ok(()),
        }
    }

    /// One run with all entries, whose packs are numbered in the order of their addition.
    pub fn into_single_run(mut self) -> io::Result<Arc<Run>> {
        self.spill()?;
        if self.runs.len() > 1 {
            self.merge_from(0)?;
        }
        Ok(self.runs.remove(0))
    }

    fn merge_from(&mut self, first: usize) -> io::Result<()> {
        let inputs = self.runs[first..].to_vec();
        let merged = self.create_run(total_size(&inputs), |file| run::merge(&inputs, file))?;

        // The inputs stay in the cache unless the merged run has taken their place there.
        if merged.name.is_some() {
            for name in inputs.iter().filter_map(|input| input.name.as_ref()) {
                // The next user of the cache removes a run that is left.
                let _ = fs::remove_file(self.directory.join(name));
            }
        }

        self.runs.truncate(first);
        self.runs.push(merged);
        Ok(())
    }

    /// Creates a run (a sorted index file) of about `size` bytes, whose content comes from `write`.
    /// It is on disk, unless it is small and temporary or the directory cannot be used.
    fn create_run(
        &mut self,
        size: u64,
        write: impl FnOnce(&File) -> io::Result<()>,
    ) -> io::Result<Arc<Run>> {
        let mut memory_permit = None;
        // Only a builder that holds the cache's lock leaves its runs in the directory. Otherwise
        // the run is temporary: its file is unlinked at once, `path` is `None`, and `publish` skips
        // the rename to the final name.
        let stays_in_cache = self.lock.is_some();
        if stays_in_cache || size > SMALL_RUN_BYTES {
            let stem = random_name().map_err(io::Error::other)?;
            match self.create_on_disk(&format!("{stem}{TEMPORARY}"), size) {
                Ok((file, path)) => {
                    write(&file)?;
                    return publish(file, path, format!("{stem}{RUN_SUFFIX}")).map(Arc::new);
                }
                // Backups and restores are needed most when a disk is full, so use memory instead.
                Err(error) => {
                    tracing::warn!(%error, "cannot write a backup index to the cache directory");
                    // `MEMORY_BUDGET` limits the total size of such runs, and each holds its share
                    // until it is dropped. If the budget is used up, the disk's error is returned.
                    let size_mib = (size >> 20) as u32;
                    let reserved = MEMORY_BUDGET.try_acquire_many(size_mib);
                    memory_permit = Some(reserved.map_err(|_| error)?);
                }
            }
        }

        let file = memfd_create("novacron-backup-index", MemfdFlags::CLOEXEC)?.into();
        write(&file)?;
        // A run in memory has no file name.
        let mut run = Run::open(file, None)?;
        run.memory = memory_permit;
        Ok(Arc::new(run))
    }

    /// Creates an empty file if `size` bytes fit. Returns its path only if it is to stay cached.
    fn create_on_disk(&self, name: &str, size: u64) -> io::Result<(File, Option<PathBuf>)> {
        super::cache::create_directory(&self.directory)?;
        let stats = rustix::fs::statvfs(&self.directory)?;
        if stats.f_bavail.saturating_mul(stats.f_frsize) < size + RESERVED_BYTES {
            return Err(ErrorKind::StorageFull.into());
        }

        let path = self.directory.join(name);
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        if self.lock.is_some() {
            return Ok((file, Some(path)));
        }

        // The holder of the lock may have removed it already.
        let _ = fs::remove_file(path);
        Ok((file, None))
    }
}

/// Gives a complete file its final name. It stays usable if the cache was deleted meanwhile.
fn publish(file: File, path: Option<PathBuf>, name: String) -> io::Result<Run> {
    let Some(path) = path else { return Run::open(file, None) };
    file.sync_all()?;
    let renamed = fs::rename(&path, path.with_file_name(&name));
    Run::open(file, renamed.is_ok().then_some(name))
}

fn total_size(runs: &[Arc<Run>]) -> u64 {
    runs.iter().map(|run| run.file_size).sum()
}
