//! Reads the changes of a captured disk, and queues them as frames.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use novacron_backup::BlockSource;
use novacron_model::{Error, Result};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::extents::{DATA_BYTES_FULL, Extents};
use crate::protocol::PassDisk;
use crate::{BLOCK_BYTES, STALL_TIMEOUT, compute, hashes};

const CONCURRENT_READS: usize = 16;
/// The allocation of a changed range of this size is looked up, since it may have been discarded.
const LARGE_RANGE_BYTES: u64 = 4 << 20;
/// A capture gives up ranges in whole units of this size.
const RELEASE_UNIT_BYTES: u64 = 2 << 20;
/// A pass with fewer changes ends too soon to gain from giving up parts of its capture.
const RELEASE_INTERVAL_BYTES: u64 = 32 << 20;
/// A comparison that finds no changes still reports its position at this interval.
const POSITION_INTERVAL_BYTES: u64 = 1 << 30;

/// A disk at the instant of a capture.
pub struct SourceDisk {
    pub source: Arc<dyn BlockSource>,
    /// The sorted ranges that the bitmap of the pass's base marks.
    pub dirty: Option<Vec<Range<u64>>>,
}

/// Sends one disk's changes, in the order of their offsets.
pub(crate) struct Scan<'a> {
    source: &'a dyn BlockSource,
    batch: Extents,
    frames: &'a mpsc::Sender<Bytes>,
    /// The capture has given up everything before this offset.
    released_end: u64,
    read_since_release: u64,
}

impl<'a> Scan<'a> {
    /// Queues the changes at and after `start`. `standby_hashes` has a frame for each window of a
    /// disk that is compared.
    pub async fn run(
        disk: &PassDisk,
        capture: &'a SourceDisk,
        start: u64,
        standby_hashes: &mut mpsc::Receiver<Bytes>,
        frames: &'a mpsc::Sender<Bytes>,
    ) -> Result<()> {
        if capture.source.size() != disk.size {
            return Err(Error::conflict(format!("disk \"{}\" is being resized", disk.name)));
        }

        let source = &*capture.source;
        let batch = Extents::new(&disk.name);
        let mut scan = Self { source, batch, frames, released_end: 0, read_since_release: 0 };
        match (disk.base_size, &capture.dirty) {
            (None, _) => scan.compare(start..disk.size, standby_hashes).await?,
            (Some(base_size), Some(dirty)) => {
                scan.copy(&changed_ranges(dirty, base_size, start..disk.size)).await?;
            }
            (Some(_), None) => return Err(Error::internal("a capture lacks its dirty bitmap")),
        }

        if !scan.batch.is_empty() {
            scan.send_batch(disk.size).await?;
        }
        Ok(())
    }

    async fn copy(&mut self, changed: &[Range<u64>]) -> Result<()> {
        let changed_bytes: u64 = changed.iter().map(|range| range.end - range.start).sum();
        if changed_bytes > RELEASE_INTERVAL_BYTES {
            self.release_unchanged(changed).await?;
        }

        let source = self.source;
        let mut parts = Vec::new();
        for range in changed {
            parts.extend(split_by_allocation(source, range.clone()).await?);
        }

        let read = move |(range, is_allocated)| read_part(source, range, is_allocated);
        let mut reads = futures::stream::iter(parts).map(read).buffered(CONCURRENT_READS);
        while let Some((range, data)) = reads.try_next().await? {
            match data {
                Some(data) => {
                    self.read_since_release += data.len() as u64;
                    self.batch.push_data(range.start, &data);
                }
                None => self.batch.push_zeros(range.clone()),
            }
            self.advance(range.end).await?;
        }
        Ok(())
    }

    async fn compare(
        &mut self,
        range: Range<u64>,
        standby_hashes: &mut mpsc::Receiver<Bytes>,
    ) -> Result<()> {
        let source = self.source;
        for window in hashes::windows(range) {
            let frame = timeout(STALL_TIMEOUT, standby_hashes.recv()).await.ok().flatten();
            let frame = frame.ok_or_else(|| Error::unavailable("the standby sent no hashes"))?;
            let theirs = Arc::new(hashes::decode(&frame, &window)?);

            let allocated = source.allocated(window.clone()).await.map_err(read_error)?;
            let mut chunks = hashes::chunks(window.clone(), &allocated);
            chunks.retain(|(chunk, is_allocated)| {
                *is_allocated || theirs.range(chunk.clone()).next().is_some()
            });

            let find = move |(chunk, is_allocated)| {
                find_differences(source, chunk, is_allocated, Arc::clone(&theirs))
            };
            let mut found =
                futures::stream::iter(chunks).map(find).buffered(hashes::CONCURRENT_CHUNKS);
            while let Some((chunk, blocks)) = found.try_next().await? {
                for (offset, block) in blocks {
                    self.batch.push_data(offset, &block);
                }
                self.read_since_release += chunk.end - chunk.start;
                self.advance(chunk.end).await?;
            }

            if window.end - self.batch.end >= POSITION_INTERVAL_BYTES {
                self.send_batch(window.end).await?;
            }
        }
        Ok(())
    }

    /// Notes that everything before `end` is in the batch, or was sent.
    async fn advance(&mut self, end: u64) -> Result<()> {
        if self.batch.is_full() {
            self.send_batch(end).await?;
        }
        if self.read_since_release >= RELEASE_INTERVAL_BYTES {
            self.release(self.released_end..end).await?;
            self.released_end = end - end % RELEASE_UNIT_BYTES;
            self.read_since_release = 0;
        }
        Ok(())
    }

    async fn send_batch(&mut self, end: u64) -> Result<()> {
        self.batch.end = end;
        let mut next = Extents::new(&self.batch.disk);
        next.end = end;

        let batch = std::mem::replace(&mut self.batch, next);
        let frame = compute(move || batch.encode()).await?;
        self.frames.send(frame).await.map_err(|_| Error::unavailable("the pass has ended"))
    }

    /// Spares the guest the copy of the old data wherever it writes outside the changed ranges.
    async fn release_unchanged(&self, changed: &[Range<u64>]) -> Result<()> {
        let mut start = 0;
        for range in changed {
            self.release(start..range.start).await?;
            start = range.end;
        }
        self.release(start..self.source.size()).await
    }

    async fn release(&self, range: Range<u64>) -> Result<()> {
        let start = range.start.next_multiple_of(RELEASE_UNIT_BYTES);
        let end = range.end - range.end % RELEASE_UNIT_BYTES;
        if start >= end {
            return Ok(());
        }
        self.source.release(start..end).await.map_err(read_error)
    }
}

/// The dirty ranges and the part by which the disk has grown, as far as they are `within`.
fn changed_ranges(dirty: &[Range<u64>], base_size: u64, within: Range<u64>) -> Vec<Range<u64>> {
    let in_base = dirty.iter().map(|range| range.start..range.end.min(base_size));
    let all = in_base.chain(std::iter::once(base_size..within.end));
    let clipped = all.map(|range| range.start.max(within.start)..range.end.min(within.end));
    clipped.filter(|range| !range.is_empty()).collect()
}

/// Splits a range into parts that fit a batch, and holes. Each has whether it may hold data.
async fn split_by_allocation(
    source: &dyn BlockSource,
    range: Range<u64>,
) -> Result<Vec<(Range<u64>, bool)>> {
    let allocated = if range.end - range.start >= LARGE_RANGE_BYTES {
        source.allocated(range.clone()).await.map_err(read_error)?
    } else {
        vec![range.clone()]
    };

    let mut parts = Vec::new();
    let mut start = range.start;
    for data in allocated {
        parts.push((start..data.start, false));
        start = data.end;
        parts.extend(hashes::split(data, DATA_BYTES_FULL as u64).map(|part| (part, true)));
    }
    parts.push((start..range.end, false));
    parts.retain(|(part, _)| !part.is_empty());
    Ok(parts)
}

async fn read_part(
    source: &dyn BlockSource,
    range: Range<u64>,
    is_allocated: bool,
) -> Result<(Range<u64>, Option<Bytes>)> {
    if !is_allocated {
        return Ok((range, None));
    }
    let data = source.read_at(range.start, (range.end - range.start) as usize).await;
    Ok((range, Some(data.map_err(read_error)?)))
}

/// Returns the chunk, and those of its blocks that the standby does not have, with their offsets.
async fn find_differences(
    source: &dyn BlockSource,
    chunk: Range<u64>,
    is_allocated: bool,
    theirs: Arc<BTreeMap<u64, [u8; 16]>>,
) -> Result<(Range<u64>, Vec<(u64, Bytes)>)> {
    let (chunk, data) = read_part(source, chunk, is_allocated).await?;
    compute(move || {
        let data = data.unwrap_or_else(|| vec![0; (chunk.end - chunk.start) as usize].into());
        let mut blocks = Vec::new();
        for (index, block) in (0..).zip(data.chunks(BLOCK_BYTES as usize)) {
            let offset = chunk.start + index * BLOCK_BYTES;
            let differs = match theirs.get(&offset) {
                Some(hash) => hashes::hash_block(block) != Some(*hash),
                None => !crate::is_zero(block),
            };
            if differs {
                blocks.push((offset, data.slice_ref(block)));
            }
        }
        Ok((chunk, blocks))
    })
    .await
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn read_error(error: novacron_backup::Error) -> Error {
    Error::unavailable(format!("the capture's scratch space is full or a disk failed: {error}"))
}
