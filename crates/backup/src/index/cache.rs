//! A host's copy of a namespace's stored index, as sorted runs in a local directory.

use std::cmp::Reverse;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures::TryStreamExt;
use novacron_base::task::spawn_blocking;

use super::builder::RunBuilder;
use super::run::{Run, SegmentSizes};
use super::segment::{self, SegmentListing};
use crate::session::age;
use crate::storage::TEMPORARY;
use crate::{Error, Namespace, Result};

pub(super) const RUN_SUFFIX: &str = ".run";
/// Each update truncates it, which records the time.
const LOCK: &str = "backup-index.lock";
const UNUSED_MAX: Duration = Duration::from_hours(31 * 24);
/// How long to wait for the lock, whose holder may be stuck. The operation then downloads what the
/// cache lacks for itself.
const LOCK_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 60 });
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// For large temporary files, if there is no cache directory. `/tmp` is often in memory.
const TEMPORARY_DIRECTORY: &str = "/var/tmp";

/// Where the index of one namespace is kept between operations. Processes may share the directory,
/// and it can be deleted at any time. With the default, each operation downloads the index.
#[derive(Clone, Default)]
pub struct IndexCache {
    directory: Option<PathBuf>,
    /// The runs of a read-only cache.
    opened: Vec<Arc<Run>>,
}

impl IndexCache {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory: Some(directory), opened: Vec::new() }
    }

    /// Opens the cache's files at once, for a process that is about to lose access to them.
    pub fn read_only(directory: &Path) -> Self {
        // A merge must not replace runs between the listing and their opening.
        let lock = File::open(directory.join(LOCK));
        let is_held = |lock: &File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
        let deadline = Instant::now() + LOCK_TIMEOUT;
        while lock.as_ref().is_ok_and(is_held) && Instant::now() < deadline {
            std::thread::sleep(LOCK_POLL_INTERVAL);
        }

        Self { directory: None, opened: open_runs(directory) }
    }

    /// Empties the caches below `root` that have not been used for a month, such as those of deleted
    /// repositories. It blocks.
    pub fn expire_unused(root: &Path) {
        for directory in file_names(root, "").map(|name| root.join(name)) {
            let used_at = fs::metadata(directory.join(LOCK)).and_then(|lock| lock.modified());
            if used_at.is_ok_and(|time| age(time, SystemTime::now()) > UNUSED_MAX) {
                remove_files(&directory, RUN_SUFFIX, &[]);
            }
        }
    }

    /// A builder whose runs vanish when they are dropped.
    pub(crate) fn temporary_builder(&self) -> RunBuilder {
        let directory = self.directory.clone().unwrap_or(TEMPORARY_DIRECTORY.into());
        RunBuilder::new(directory, None, Vec::new())
    }

    /// Downloads the segments of the repository's stored index that the cache lacks, and returns
    /// the cache's runs: the sorted local files that are built from segments. Returns `None` if the
    /// namespace has no complete stored index.
    ///
    /// A segment is an object that lists the chunks in many packs, the objects with the data.
    pub(super) async fn update(&self, namespace: &Namespace) -> Result<Option<Vec<Arc<Run>>>> {
        // The file lock admits one update of the cache directory at a time. It is `None` after a
        // timeout, or if the directory is not writable. The cached runs are then still used, but
        // the new ones are only temporary.
        let lock = self.lock().await;
        let SegmentListing { sizes: mut wanted, is_complete } = segment::list(namespace).await?;
        if !is_complete {
            return Ok(None);
        }

        // The builder starts with the cached runs, except those that are largely outdated or
        // redundant. Segments never change, so those in a remaining run need no download.
        let cache = self.clone();
        let listed = wanted.clone();
        let mut builder = cache_io(move || Ok(cache.builder(lock, &listed))).await?;
        wanted.retain(|name, _| builder.runs.iter().all(|run| !run.segments.contains_key(name)));

        let mut segments = segment::read_all(namespace, wanted);
        while let Some(segment) = segments.try_next().await? {
            // The index is incomplete without a segment that is damaged or was just replaced.
            let Some(tables) = segment.tables else { return Ok(None) };
            for (pack, rows) in tables {
                builder.add_pack(pack, rows);
            }
            builder.pending.segments.insert(segment.name, segment.size);
            builder = builder.spill_if_full().await?;
        }

        cache_io(move || {
            // Spilling writes the entries that are still in memory to a run.
            if !builder.pending.segments.is_empty() {
                builder.spill()?;
            }

            // Without the space for a merge, searches are only slower.
            if let Err(error) = builder.compact() {
                tracing::warn!(%error, "cannot compact the cache of a backup index");
            }
            Ok(Some(builder.runs))
        })
        .await
    }

    /// Removes runs that may be damaged. The next operation downloads the index again.
    pub(crate) async fn clear(&self) -> Result<()> {
        let Some(directory) = self.directory.clone() else { return Ok(()) };
        Ok(spawn_blocking(move || remove_files(&directory, RUN_SUFFIX, &[])).await?)
    }

    /// Waits until no other operation updates the cache. Returns `None` if it cannot be written.
    async fn lock(&self) -> Option<File> {
        let directory = self.directory.clone()?;
        let open =
            move || create_directory(&directory).and_then(|()| File::create(directory.join(LOCK)));
        let lock = cache_io(open).await.ok()?;

        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            match lock.try_lock() {
                Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                    tokio::time::sleep(LOCK_POLL_INTERVAL).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot lock the cache of a backup index");
                    return None;
                }
                Ok(()) => return Some(lock),
            }
        }
    }

    /// A builder that starts with the cached runs that are still useful for the `listed` segments.
    fn builder(&self, lock: Option<File>, listed: &SegmentSizes) -> RunBuilder {
        let runs = match &self.directory {
            Some(directory) => open_runs(directory),
            None => self.opened.clone(),
        };
        let runs = useful_runs(runs, listed);

        // Only the holder of the lock may change the cache.
        if lock.is_some()
            && let Some(directory) = &self.directory
        {
            remove_files(directory, RUN_SUFFIX, &runs);
            remove_files(directory, TEMPORARY, &[]);
            return RunBuilder::new(directory.clone(), lock, runs);
        }

        let mut builder = self.temporary_builder();
        builder.runs = runs;
        builder
    }
}

/// Runs blocking I/O on runs.
pub(crate) async fn cache_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    spawn_blocking(work).await?.map_err(|error| Error::cache(&error))
}

pub(super) fn create_directory(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

/// Drops each run of which more than a third is from deleted segments, or is in a larger run too.
fn useful_runs(mut runs: Vec<Arc<Run>>, listed: &SegmentSizes) -> Vec<Arc<Run>> {
    let mut uncovered = listed.clone();
    runs.sort_by_key(|run| Reverse(run.file_size));
    runs.retain(|run| {
        let total: u64 = run.segments.values().sum();
        let needed: u64 = run.segments.keys().filter_map(|name| uncovered.get(name)).sum();

        let is_useful = needed * 3 >= total * 2;
        if is_useful {
            uncovered.retain(|name, _| !run.segments.contains_key(name));
        }
        is_useful
    });
    runs
}

/// Leaves out the runs that cannot be read. Their segments are downloaded again.
fn open_runs(directory: &Path) -> Vec<Arc<Run>> {
    let open = |name: String| Run::open(File::open(directory.join(&name))?, Some(name));
    file_names(directory, RUN_SUFFIX).flat_map(open).map(Arc::new).collect()
}

/// A file that cannot be removed only takes space.
fn remove_files(directory: &Path, suffix: &str, except: &[Arc<Run>]) {
    for name in file_names(directory, suffix) {
        if except.iter().all(|run| run.name.as_ref() != Some(&name)) {
            let _ = fs::remove_file(directory.join(name));
        }
    }
}

/// The names that end in `suffix`. A directory that cannot be read counts as an empty cache.
fn file_names(directory: &Path, suffix: &str) -> impl Iterator<Item = String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(move |name| name.ends_with(suffix))
}
