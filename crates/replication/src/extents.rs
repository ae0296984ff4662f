//! A batch of changes of one disk, as it is sent and as the journal stores it.
//!
//! ```text
//!  name length: u8 │ name │ end: u64 │ zstd( count: u32 │ (offset: u64, length: u64, zero: u8)… │ data )
//! ```

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use futures::{StreamExt, TryStreamExt};
use novacron_driver::offline::OpenDisk;
use novacron_model::{Error, Result};

use crate::protocol::violation;
use crate::{BLOCK_BYTES, is_zero};

/// A batch is sent when it has this much data, or this many extents.
pub(crate) const DATA_BYTES_FULL: usize = 1 << 20;
const EXTENTS_FULL: usize = 4096;
/// The limit of a decompressed batch. One that was nearly full may have taken another MiB.
const DECODED_BYTES_MAX: usize = 3 << 20;
const COMPRESSION_LEVEL: i32 = 1;
const CONCURRENT_WRITES: usize = 16;

#[derive(Debug, Clone)]
struct Extent {
    range: Range<u64>,
    is_zero: bool,
}

/// Sorted, disjoint extents with their content.
#[derive(Debug, Default)]
pub(crate) struct Extents {
    pub disk: String,
    /// The pass has no more changes of the disk before this offset.
    pub end: u64,
    list: Vec<Extent>,
    data: Vec<u8>,
}

impl Extents {
    pub fn new(disk: &str) -> Self {
        Self { disk: disk.to_owned(), ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.data.len() >= DATA_BYTES_FULL || self.list.len() >= EXTENTS_FULL
    }

    /// Adds data that follows all earlier extents. Its blocks of zeros take no space.
    pub fn push_data(&mut self, mut offset: u64, data: &[u8]) {
        for block in data.chunks(BLOCK_BYTES as usize) {
            let range = offset..offset + block.len() as u64;
            offset = range.end;

            let is_zero = is_zero(block);
            if !is_zero {
                self.data.extend_from_slice(block);
            }
            self.push(Extent { range, is_zero });
        }
    }

    pub fn push_zeros(&mut self, range: Range<u64>) {
        self.push(Extent { range, is_zero: true });
    }

    fn push(&mut self, extent: Extent) {
        match self.list.last_mut() {
            Some(last)
                if last.is_zero == extent.is_zero && last.range.end == extent.range.start =>
            {
                last.range.end = extent.range.end;
            }
            _ => self.list.push(extent),
        }
    }

    pub fn encode(&self) -> Result<Bytes> {
        let mut plain = Vec::with_capacity(self.data.len() + self.list.len() * 17 + 4);
        plain.put_u32(self.list.len() as u32);
        for extent in &self.list {
            plain.put_u64(extent.range.start);
            plain.put_u64(extent.range.end - extent.range.start);
            plain.put_u8(extent.is_zero.into());
        }
        plain.extend_from_slice(&self.data);
        let compressed = zstd::bulk::compress(&plain, COMPRESSION_LEVEL)
            .map_err(|error| Error::internal(format!("cannot compress changes: {error}")))?;

        let mut encoded = Vec::with_capacity(compressed.len() + self.disk.len() + 9);
        encoded.put_u8(self.disk.len() as u8);
        encoded.put_slice(self.disk.as_bytes());
        encoded.put_u64(self.end);
        encoded.put_slice(&compressed);
        Ok(encoded.into())
    }

    /// Checks everything that [`Self::apply`] relies on, except that `end` is within the disk.
    pub fn decode(encoded: &[u8]) -> Result<Self> {
        Self::parse(encoded).ok_or_else(|| violation("a damaged batch of changes"))
    }

    fn parse(mut encoded: &[u8]) -> Option<Self> {
        let name_length = encoded.try_get_u8().ok()?;
        let (name, mut rest) = encoded.split_at_checked(name_length.into())?;
        let disk = String::from_utf8(name.to_vec()).ok()?;
        let end = rest.try_get_u64().ok()?;

        let plain = zstd::bulk::decompress(rest, DECODED_BYTES_MAX).ok()?;
        let mut plain = plain.as_slice();
        let mut extents = Vec::new();
        let mut previous_end = 0;
        let mut data_length = 0;
        for _ in 0..plain.try_get_u32().ok()? {
            let start = plain.try_get_u64().ok()?;
            let length = plain.try_get_u64().ok()?;
            let is_zero = plain.try_get_u8().ok()? != 0;
            if start < previous_end || length == 0 {
                return None;
            }

            previous_end = start.checked_add(length)?;
            data_length += if is_zero { 0 } else { length };
            extents.push(Extent { range: start..previous_end, is_zero });
        }

        let is_valid = previous_end <= end && data_length == plain.len() as u64;
        is_valid.then(|| Self { disk, end, list: extents, data: plain.to_vec() })
    }

    /// Makes the disk allocate what [`Self::apply`] will write, by writing back what is there now.
    /// That also copies the blocks which it shares with a snapshot or an image.
    pub async fn reserve(&self, disk: &dyn OpenDisk) -> Result<()> {
        let mut rewrites = Vec::new();
        for Extent { range, is_zero } in &self.list {
            if !is_zero {
                rewrites.push(rewrite(disk, range.clone()));
                continue;
            }

            // Zeros need space only where they cover a part of a shared cluster, so at their ends.
            let length = BLOCK_BYTES.min(range.end - range.start);
            for start in BTreeSet::from([range.start, range.end - length]) {
                let allocated = disk.allocated(start..start + length).await?;
                rewrites.extend(allocated.into_iter().map(|range| rewrite(disk, range)));
            }
        }
        futures::stream::iter(rewrites).buffer_unordered(CONCURRENT_WRITES).try_collect().await
    }

    /// Writes the extents to a disk, and does not flush it.
    pub async fn apply(self, disk: &dyn OpenDisk) -> Result<()> {
        let mut data = Bytes::from(self.data);
        let mut writes = Vec::new();
        for Extent { range, is_zero } in self.list {
            writes.push(if is_zero {
                disk.write_zeros(range)
            } else {
                disk.write(range.start, data.split_to((range.end - range.start) as usize))
            });
        }
        futures::stream::iter(writes).buffer_unordered(CONCURRENT_WRITES).try_collect().await
    }
}

async fn rewrite(disk: &dyn OpenDisk, range: Range<u64>) -> Result<()> {
    let start = range.start;
    disk.write(start, disk.read(range).await?).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_batch_is_refused() {
        let mut batch = Extents::new("root");
        batch.push_data(8192, &[7; 4096]);
        batch.end = 12288;
        let encoded = batch.encode().unwrap();
        assert!(Extents::decode(&encoded).is_ok());

        for length in 0..encoded.len() {
            assert!(Extents::decode(&encoded[..length]).is_err(), "{length}");
        }

        batch.end = 12287;
        assert!(Extents::decode(&batch.encode().unwrap()).is_err());
        batch.push_zeros(0..4096);
        batch.end = 12288;
        assert!(Extents::decode(&batch.encode().unwrap()).is_err());
    }
}
