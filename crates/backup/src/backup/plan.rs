//! Decides which chunks of a disk are read and which are inherited from the parent.

use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};

use super::{DiskInput, Incremental};
use crate::block::push_merged;
use crate::chunk::CHUNK_SIZE;
use crate::manifest::{DiskInfo, Manifest, StoredBackup};
use crate::map::DiskMap;
use crate::{BlockSource, Error, Namespace, Result};

/// Reading a shorter range is cheaper than asking whether it is allocated.
const ALLOCATION_QUERY_MIN: u64 = 1 << 20;
const PARALLEL_RELEASES: usize = 16;

pub(super) struct DiskPlan {
    pub source: Arc<dyn BlockSource>,
    pub parent: Option<ParentDisk>,
    /// Sorted, disjoint byte ranges of whole chunks.
    pub reads: Vec<Range<u64>>,
}

/// A disk in the base of an incremental backup.
pub(super) struct ParentDisk {
    pub manifest: Manifest,
    pub info: DiskInfo,
    pub map: DiskMap,
    /// The sorted, disjoint byte ranges of whole chunks in which the disk may differ from it.
    pub changed: Vec<Range<u64>>,
}

impl DiskPlan {
    /// Plans to read the allocated part of what has changed. Without a parent, everything has.
    pub async fn new(namespace: &Namespace, source_id: &str, disk: &DiskInput) -> Result<Self> {
        let size = disk.source.size();
        let parent = match &disk.incremental {
            Some(incremental) => Some(open_parent(namespace, source_id, disk, incremental).await?),
            None => None,
        };
        let changed = match &parent {
            Some(parent) => parent.changed.clone(),
            None => std::iter::once(0..size).collect(),
        };

        let mut reads = Vec::new();
        for range in changed {
            if range.end - range.start < ALLOCATION_QUERY_MIN {
                reads.push(range);
                continue;
            }
            for extent in disk.source.allocated(range.clone()).await? {
                reads.push(extent.start.max(range.start)..extent.end.min(range.end));
            }
        }
        Ok(Self { source: disk.source.clone(), parent, reads: whole_chunks(reads, size) })
    }

    /// Releases the gaps between the reads.
    pub async fn release_unread(&self) -> Result<()> {
        let mut gaps = Vec::with_capacity(self.reads.len() + 1);
        let mut gap_start = 0;
        for read in &self.reads {
            gaps.push(gap_start..read.start);
            gap_start = read.end;
        }
        gaps.push(gap_start..self.source.size());

        let release = |gap| self.source.release(gap);
        stream::iter(gaps).map(Ok).try_for_each_concurrent(PARALLEL_RELEASES, release).await
    }

    pub fn read_bytes(&self) -> u64 {
        self.reads.iter().map(|range| range.end - range.start).sum()
    }
}

/// Reads a disk's map in the parent backup, and finds the chunks that may have changed since. Fails
/// with [`Error::ParentUnusable`] if a full backup is needed.
async fn open_parent(
    namespace: &Namespace,
    source_id: &str,
    disk: &DiskInput,
    incremental: &Incremental,
) -> Result<ParentDisk> {
    let unusable = |reason: &str| Error::ParentUnusable {
        parent: incremental.parent.clone(),
        reason: reason.into(),
    };
    // Other errors, such as an unreachable repository, are no reason for a full backup.
    let parent_error = |error: Error| match error {
        Error::NotFound(what) => unusable(&format!("{what} does not exist")),
        Error::Damaged(_) => unusable("it is damaged"),
        other => other,
    };

    let parent = StoredBackup::open(namespace, &incremental.parent).await.map_err(parent_error)?;
    if parent.manifest.source_id != source_id {
        return Err(unusable("it is a backup of another source"));
    }

    let disk_index = parent.disk_number(&disk.name).map_err(parent_error)?;
    let old_size = parent.manifest.disks[disk_index].size;
    let size = disk.source.size();
    if size < old_size {
        return Err(unusable(&format!("disk \"{}\" has shrunk", disk.name)));
    }

    let mut dirty = incremental.dirty.clone();
    if let Some(range) = dirty.iter().find(|range| range.start > range.end || range.end > size) {
        return Err(Error::Invalid(format!(
            "dirty range {range:?} is outside disk \"{}\" of {size} bytes",
            disk.name
        )));
    }

    // The caller need not list the space that the disk has grown by.
    dirty.push(old_size..size);
    let changed = whole_chunks(dirty, size);

    let map = parent.read_map(namespace, disk_index).await.map_err(parent_error)?;
    let info = parent.manifest.disks[disk_index].clone();
    Ok(ParentDisk { manifest: parent.manifest, info, map, changed })
}

/// Widens ranges to chunk boundaries, and sorts and merges them.
fn whole_chunks(mut ranges: Vec<Range<u64>>, size: u64) -> Vec<Range<u64>> {
    ranges.retain(|range| !range.is_empty());
    ranges.sort_unstable_by_key(|range| range.start);

    let mut merged = Vec::new();
    for range in ranges {
        let start = range.start - range.start % CHUNK_SIZE;
        push_merged(&mut merged, start..range.end.next_multiple_of(CHUNK_SIZE).min(size));
    }
    merged
}
