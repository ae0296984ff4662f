//! Random access to a disk in a backup, with a bounded cache and read-ahead.

mod map_cache;
mod prefetch;

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use novacron_base::task::spawn;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};

use self::map_cache::MapCache;
use crate::block::{checked_range, push_merged};
use crate::chunk::{CHUNK_SIZE, ChunkId};
use crate::error::readable;
use crate::fetch::{BATCH, ChunkReader, Form};
use crate::index::Filter;
use crate::manifest::StoredBackup;
use crate::map::{DiskMap, MapRow, NodeContent, PARALLEL_NODES};
use crate::{BlockSource, Error, Namespace, Result};

pub use prefetch::PrefetchingReader;

/// The unit of caching, in bytes.
const BLOCK_SIZE: u64 = 4 * CHUNK_SIZE;
/// 32 MiB.
const CACHE_BLOCKS: usize = 128;
const READ_AHEAD_BLOCKS: u64 = 8;

/// One disk of a backup. It stays readable while prune runs, unless the backup is deleted.
///
/// Read it through [`BlockSource`], restore it, or export it with [`crate::nbd::serve`].
/// Clones share the cache.
#[derive(Clone)]
pub struct DiskReader(Arc<Shared>);

struct Shared {
    size: u64,
    used_bytes: u64,
    map: MapCache,
    chunks: ChunkReader,
    /// Blocks by number, least recently used first. Concurrent reads of a block share its cell.
    cache: Mutex<VecDeque<(u64, Arc<OnceCell<Bytes>>)>>,
    last_end: AtomicU64,
    read_ahead: Arc<Semaphore>,
}

impl Namespace {
    /// Opens a disk of a backup. Needs no write access to the repository.
    pub async fn open_disk(&self, id: &str, disk: &str) -> Result<DiskReader> {
        self.open_disk_without(id, disk, &[]).await
    }

    /// Like [`Self::open_disk`], but the ranges from [`DiskReader::find_damage`] read as zeros.
    pub async fn open_disk_without(
        &self,
        id: &str,
        disk: &str,
        lost: &[Range<u64>],
    ) -> Result<DiskReader> {
        let backup = StoredBackup::open(self, id).await?;
        let number = backup.disk_number(disk)?;
        let map = backup.read_map(self, number).await?;

        let info = &backup.manifest.disks[number];
        tracing::debug!(backup = id, disk, bytes = info.size, "opening a disk of a backup");
        Ok(DiskReader(Arc::new(Shared {
            size: info.size,
            used_bytes: info.size.min(info.chunks * CHUNK_SIZE),
            chunks: ChunkReader::open(self, filter_for(&map)).await?,
            map: MapCache::new(map, lost),
            cache: Mutex::default(),
            last_end: AtomicU64::new(u64::MAX),
            read_ahead: Arc::new(Semaphore::new(READ_AHEAD_BLOCKS as usize)),
        })))
    }
}

/// Selects the chunks of an inline map. Those of stored nodes are not known in advance.
fn filter_for(map: &DiskMap) -> Option<Filter> {
    let mut ids: Vec<ChunkId> = Vec::new();
    for node in map {
        let NodeContent::Inline(rows) = &node.content else { return None };
        ids.extend(rows.iter().map(|(_, id)| *id));
    }

    ids.sort_unstable();
    Some(Arc::new(move |id| ids.binary_search(id).is_ok()))
}

/// Makes a cell the most recently used one of a cache. Returns it, and whether it is new.
fn use_cell<T>(
    cache: &mut VecDeque<(u64, Arc<OnceCell<T>>)>,
    key: u64,
    capacity: usize,
) -> (Arc<OnceCell<T>>, bool) {
    let position = cache.iter().rposition(|(other, _)| *other == key);
    let cell = match position.and_then(|at| cache.remove(at)) {
        Some((_, cell)) => cell,
        None => Arc::default(),
    };

    if cache.len() == capacity {
        cache.pop_front();
    }
    cache.push_back((key, cell.clone()));
    (cell, position.is_none())
}

impl DiskReader {
    /// Reads the whole disk, and returns the sorted byte ranges that are damaged or missing.
    pub async fn find_damage(&self) -> Result<Vec<Range<u64>>> {
        let mut lost = Vec::new();
        for node in self.0.map.nodes(&(0..self.0.size)) {
            match readable(self.0.map.rows(&self.0.chunks, node, &node.bytes()).await)? {
                Some(rows) => self.find_damaged_chunks(&rows, &mut lost).await?,
                None => push_merged(&mut lost, node.bytes()),
            }
        }
        Ok(lost)
    }

    async fn find_damaged_chunks(&self, rows: &[MapRow], lost: &mut Vec<Range<u64>>) -> Result<()> {
        for rows in rows.chunks(4 * BATCH) {
            let ids: Vec<ChunkId> = rows.iter().map(|(_, id)| *id).collect();
            let chunks = self.0.chunks.read_intact(&ids, Form::Plain).await?;

            for ((number, _), chunk) in rows.iter().zip(chunks) {
                if chunk.is_none() {
                    let offset = number * CHUNK_SIZE;
                    push_merged(lost, offset..self.0.size.min(offset + CHUNK_SIZE));
                }
            }
        }
        Ok(())
    }

    /// The size of the chunks that are not all zeros.
    pub fn used_bytes(&self) -> u64 {
        self.0.used_bytes
    }

    /// The stored chunks that overlap `range`, a node at a time.
    fn rows<'a>(&'a self, range: &'a Range<u64>) -> BoxStream<'a, Result<Vec<MapRow>>> {
        stream::iter(self.0.map.nodes(range))
            .map(|node| self.0.map.rows(&self.0.chunks, node, range).boxed())
            .buffered(PARALLEL_NODES)
            .boxed()
    }

    /// Reads the stored chunks that overlap `range`, with their offsets. Bypasses the cache.
    pub(crate) async fn read_chunks(&self, range: Range<u64>) -> Result<Vec<(u64, Bytes)>> {
        let rows = self.rows(&range).try_concat().await?;
        let ids: Vec<ChunkId> = rows.iter().map(|(_, id)| *id).collect();
        let chunks = self.0.chunks.read(&ids, Form::Plain).await?;

        let mut located = Vec::with_capacity(rows.len());
        for ((number, _), data) in rows.iter().zip(chunks) {
            // Callers join the chunks, so one of the wrong length would displace other data.
            let offset = number * CHUNK_SIZE;
            if data.len() as u64 != CHUNK_SIZE.min(self.0.size - offset) {
                return Err(Error::Damaged(format!("the chunk at offset {offset}")));
            }
            located.push((offset, data));
        }
        Ok(located)
    }

    /// Reads exactly `length` bytes in consecutive parts, without the cache or read-ahead, for a
    /// caller that reads the disk once in large pieces.
    pub async fn read_uncached(&self, offset: u64, length: usize) -> Result<Vec<Bytes>> {
        let range = checked_range(offset, length as u64, self.0.size)?;
        let zeros = |count: u64| Bytes::from(vec![0u8; count as usize]);

        let mut parts = Vec::new();
        let mut position = offset;
        for (start, chunk) in self.read_chunks(range.clone()).await? {
            if position < start {
                parts.push(zeros(start - position));
            }

            // The first and the last chunk may extend beyond the range.
            position = range.end.min(start + chunk.len() as u64);
            let from = offset.saturating_sub(start) as usize;
            parts.push(chunk.slice(from..(position - start) as usize));
        }

        if position < range.end {
            parts.push(zeros(range.end - position));
        }
        Ok(parts)
    }

    /// The block's cell in the cache, and whether this call added it.
    fn cell(&self, block: u64) -> (Arc<OnceCell<Bytes>>, bool) {
        use_cell(&mut self.0.cache.lock(), block, CACHE_BLOCKS)
    }

    async fn load_block(&self, block: u64, cell: &OnceCell<Bytes>) -> Result<Bytes> {
        let load = move || async move {
            let start = block * BLOCK_SIZE;
            let mut data = vec![0u8; BLOCK_SIZE as usize];
            for (offset, chunk) in self.read_chunks(start..start + BLOCK_SIZE).await? {
                data[(offset - start) as usize..][..chunk.len()].copy_from_slice(&chunk);
            }
            Ok::<_, Error>(Bytes::from(data))
        };
        cell.get_or_try_init(load).await.cloned()
    }

    /// Reads a range within the disk through the cache.
    async fn read_cached(&self, range: Range<u64>) -> Result<Bytes> {
        let blocks = range.start / BLOCK_SIZE..range.end.div_ceil(BLOCK_SIZE);
        let mut loaded = stream::iter(blocks)
            .map(|block| async move {
                let (cell, _) = self.cell(block);
                let content = self.load_block(block, &cell).await;
                (block, content)
            })
            .buffered(READ_AHEAD_BLOCKS as usize);

        let mut data = Vec::with_capacity((range.end - range.start) as usize);
        while let Some((block, content)) = loaded.next().await {
            let block_start = block * BLOCK_SIZE;
            let from = range.start.saturating_sub(block_start) as usize;
            let to = (range.end - block_start).min(BLOCK_SIZE) as usize;
            data.extend_from_slice(&content?[from..to]);
        }
        Ok(data.into())
    }

    fn start_read_ahead(&self, first: u64) {
        let block_count = self.0.size.div_ceil(BLOCK_SIZE);
        for block in first..block_count.min(first + READ_AHEAD_BLOCKS) {
            let Ok(permit) = self.0.read_ahead.clone().try_acquire_owned() else { return };

            let (cell, is_new) = self.cell(block);
            if is_new {
                let reader = self.clone();
                spawn(async move {
                    // The read that needs the block tries again, and reports the error.
                    let _ = reader.load_block(block, &cell).await;
                    drop(permit);
                });
            }
        }
    }
}

#[async_trait]
impl BlockSource for DiskReader {
    fn size(&self) -> u64 {
        self.0.size
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let range = checked_range(offset, length as u64, self.0.size)?;

        let is_sequential = self.0.last_end.swap(range.end, Ordering::Relaxed) == offset;
        if is_sequential {
            self.start_read_ahead(range.end.div_ceil(BLOCK_SIZE));
        }
        self.read_cached(range).await
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        let end = range.end.min(self.0.size);
        let mut extents = Vec::new();
        let mut nodes = self.rows(&range);
        while let Some(rows) = nodes.try_next().await? {
            for (number, _) in rows {
                let offset = number * CHUNK_SIZE;
                push_merged(&mut extents, offset.max(range.start)..end.min(offset + CHUNK_SIZE));
            }
        }
        Ok(extents)
    }
}

impl fmt::Debug for DiskReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DiskReader({} bytes)", self.0.size)
    }
}
