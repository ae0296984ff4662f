//! Writes a source's data to a volume without allocating space for zeros.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes as Chunk;
use novacron_driver::offline::OpenDisk;
use novacron_model::Result;

use super::ranges::split;

/// The cluster size of qcow2.
const BLOCK: usize = 64 << 10;
/// The most bytes of one read. The allocator keeps larger buffers for longer after their use.
pub(super) const CHUNK: u64 = 1 << 20;
static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// What the volume is known to hold where it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Zeros,
    Unknown,
    /// It should hold the same data already. It is read first, and differences are counted.
    Same,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Keep,
    Write,
    Zero,
}

/// Converts a position within a chunk.
fn to_index(position: u64) -> usize {
    usize::try_from(position).unwrap_or(usize::MAX)
}

pub(super) struct DiskWriter<'a> {
    pub disk: &'a dyn OpenDisk,
    content: Content,
    /// The bytes that were replaced after they had been read.
    differing: AtomicU64,
}

impl<'a> DiskWriter<'a> {
    pub fn new(disk: &'a dyn OpenDisk, content: Content) -> Self {
        Self { disk, content, differing: AtomicU64::new(0) }
    }

    pub fn differing(&self) -> u64 {
        self.differing.load(Ordering::Relaxed)
    }

    pub async fn write(&self, offset: u64, data: Chunk) -> Result<()> {
        self.write_over(offset, data, self.content).await
    }

    /// Makes a range read as zeros.
    pub async fn clear(&self, range: Range<u64>) -> Result<()> {
        if self.content == Content::Zeros || range.is_empty() {
            return Ok(());
        }

        // A block device reports all of itself, and writing zeros to it may allocate.
        for allocated in self.disk.allocated(range).await? {
            for part in split(allocated, CHUNK) {
                let zeros = vec![0; to_index(part.end - part.start)];
                self.write_over(part.start, zeros.into(), Content::Same).await?;
            }
        }
        Ok(())
    }

    /// Writes the blocks of `data` that the volume is not known to hold already.
    ///
    /// `content` is what the volume is expected to hold there. With `Content::Same`, the range is
    /// read and compared first, and the bytes that had to be replaced are counted in `differing`.
    async fn write_over(&self, offset: u64, data: Chunk, content: Content) -> Result<()> {
        let range = offset..offset + data.len() as u64;
        let old = match content {
            Content::Same => Some(self.disk.read(range.clone()).await?),
            Content::Zeros | Content::Unknown => None,
        };
        let in_chunk =
            |block: &Range<u64>| to_index(block.start - offset)..to_index(block.end - offset);

        // Adjacent blocks with the same action become one request.
        let mut runs: Vec<(Action, Range<u64>)> = Vec::new();
        for block in split(range, BLOCK as u64) {
            let new = &data[in_chunk(&block)];
            let is_zero = *new == ZEROS[..new.len()];
            let action = match &old {
                Some(old) if old[in_chunk(&block)] == *new => Action::Keep,
                None if is_zero && content == Content::Zeros => Action::Keep,
                _ if is_zero => Action::Zero,
                _ => Action::Write,
            };
            match runs.last_mut() {
                Some((last, run)) if *last == action => run.end = block.end,
                _ => runs.push((action, block)),
            }
        }

        for (action, run) in runs {
            match action {
                Action::Keep => continue,
                Action::Write => self.disk.write(run.start, data.slice(in_chunk(&run))).await?,
                Action::Zero => self.disk.write_zeros(run.clone()).await?,
            }
            if old.is_some() {
                self.differing.fetch_add(run.end - run.start, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}
