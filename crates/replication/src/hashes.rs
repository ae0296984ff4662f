//! The hashes of a standby's blocks, by which a source without a dirty bitmap finds the changes.
//!
//! One frame covers one window of a disk. It lists each block that is not zero as its index in the
//! window (`u16`) and its hash.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::{BufMut, Bytes};
use futures::{StreamExt, TryStreamExt};
use novacron_driver::offline::OpenDisk;
use novacron_model::Result;

use crate::extents::DATA_BYTES_FULL;
use crate::protocol::violation;
use crate::{BLOCK_BYTES, compute, is_zero};

const WINDOW_BYTES: u64 = 64 << 20;
/// A window is read in chunks of this size.
const CHUNK_BYTES: u64 = DATA_BYTES_FULL as u64;
pub(crate) const CONCURRENT_CHUNKS: usize = 4;
const HASH_BYTES: usize = 16;
const ENTRY_BYTES: usize = 2 + HASH_BYTES;

type Hash = [u8; HASH_BYTES];

/// `None` for a block of zeros.
pub(crate) fn hash_block(block: &[u8]) -> Option<Hash> {
    if is_zero(block) {
        return None;
    }
    blake3::hash(block).as_bytes().first_chunk().copied()
}

pub(crate) fn split(range: Range<u64>, size: u64) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(size as usize).map(move |start| start..end.min(start + size))
}

pub(crate) fn windows(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    split(range, WINDOW_BYTES)
}

/// The chunks of a window, each with whether it overlaps one of the sorted `allocated` ranges.
pub(crate) fn chunks(window: Range<u64>, allocated: &[Range<u64>]) -> Vec<(Range<u64>, bool)> {
    let with_allocation = |chunk: Range<u64>| {
        let next = allocated.partition_point(|range| range.end <= chunk.start);
        let is_allocated = allocated.get(next).is_some_and(|range| range.start < chunk.end);
        (chunk, is_allocated)
    };
    split(window, CHUNK_BYTES).map(with_allocation).collect()
}

/// The frame for a window of a standby's disk.
pub(crate) async fn hash_window(disk: &dyn OpenDisk, window: Range<u64>) -> Result<Bytes> {
    let allocated = disk.allocated(window.clone()).await?;
    let mut work = Vec::new();
    for (chunk, is_allocated) in chunks(window.clone(), &allocated) {
        if is_allocated {
            let first_index = (chunk.start - window.start) / BLOCK_BYTES;
            work.push(hash_chunk(disk, chunk, first_index));
        }
    }

    let entries = futures::stream::iter(work).buffered(CONCURRENT_CHUNKS);
    Ok(entries.try_concat().await?.into())
}

async fn hash_chunk(disk: &dyn OpenDisk, chunk: Range<u64>, first_index: u64) -> Result<Vec<u8>> {
    let data = disk.read(chunk).await?;
    compute(move || {
        let mut entries = Vec::new();
        for (index, block) in (first_index..).zip(data.chunks(BLOCK_BYTES as usize)) {
            if let Some(hash) = hash_block(block) {
                entries.put_u16(index as u16);
                entries.put_slice(&hash);
            }
        }
        Ok(entries)
    })
    .await
}

/// The hashes in a window's frame, by the offsets of their blocks.
pub(crate) fn decode(frame: &[u8], window: &Range<u64>) -> Result<BTreeMap<u64, Hash>> {
    let (entries, rest) = frame.as_chunks::<ENTRY_BYTES>();
    let mut hashes = BTreeMap::new();
    for [high, low, hash @ ..] in entries {
        let offset = window.start + u64::from(u16::from_be_bytes([*high, *low])) * BLOCK_BYTES;
        hashes.insert(offset, *hash);
    }

    let is_in_window = hashes.last_key_value().is_none_or(|(offset, _)| *offset < window.end);
    if !rest.is_empty() || !is_in_window {
        return Err(violation("a damaged list of hashes"));
    }
    Ok(hashes)
}
