//! Replays an ext4 journal (JBD2) in memory. The format is described in the kernel's
//! `Documentation/filesystems/ext4/journal.rst`.
//!
//! The library's own replay is not used: it ignores revoke records and the wrap at the end of the
//! journal, and so returns wrong data for a guest that was running.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::num::NonZeroU32;
use std::ops::Range;
use std::rc::Rc;

use ext4plus::Ext4;
use ext4plus::file::File;
use ext4plus::inode::Inode;
use novacron_model::Result;

use super::CRC32C;
use crate::disk::{Disk, Region};
use crate::file_system::{unreadable, unsupported};

const MAGIC: u32 = 0xC03B_3998;

// Types of blocks.
const DESCRIPTOR: u32 = 1;
const COMMIT: u32 = 2;
const SUPERBLOCK_V2: u32 = 4;
const REVOKE: u32 = 5;

// Incompatible features.
const HAS_REVOKES: u32 = 0x1;
const IS_64_BIT: u32 = 0x2;
const CHECKSUM_V2: u32 = 0x8;
const CHECKSUM_V3: u32 = 0x10;
const FAST_COMMITS: u32 = 0x20;
const KNOWN: u32 = HAS_REVOKES | IS_64_BIT | CHECKSUM_V2 | CHECKSUM_V3 | FAST_COMMITS;
const DEFAULT_FAST_COMMIT_BLOCKS: u32 = 256;

// Flags of a tag.
const ESCAPED: u32 = 0x1;
const SAME_UUID: u32 = 0x2;
const LAST_TAG: u32 = 0x8;

const HEADER_BYTES: usize = 12;
const UUID_BYTES: usize = 16;

/// The big-endian word at `offset`, or 0 beyond the end.
fn word(block: &[u8], offset: usize) -> u32 {
    block.get(offset..).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u32::from_be_bytes(*bytes))
}

/// Where the journal holds a block of the file system.
#[derive(Clone, Copy)]
struct Entry {
    position: u32,
    /// The block starts with the magic number, which was replaced by zeros.
    is_escaped: bool,
}

/// The journal's file.
struct Blocks {
    file: RefCell<File>,
    size: usize,
}

impl Blocks {
    fn read(&self, position: u32) -> io::Result<Vec<u8>> {
        let mut block = vec![0; self.size];
        let mut filled = 0;
        while filled < block.len() {
            let offset = u64::from(position) * self.size as u64 + filled as u64;
            match self.file.borrow_mut().read_bytes_at(&mut block[filled..], offset) {
                Ok(0) => return Err(io::Error::other("the journal is truncated")),
                Ok(length) => filled += length,
                Err(error) => return Err(io::Error::other(error.to_string())),
            }
        }
        Ok(block)
    }
}

/// The journal's superblock.
struct Layout {
    /// The ring of blocks that holds transactions.
    ring: Range<u32>,
    /// The block and the number of the first transaction. The block is 0 if there is none.
    start: (u32, u32),
    features: u32,
    uuid: Vec<u8>,
}

impl Layout {
    fn parse(block: &[u8]) -> Result<Self> {
        if word(block, 0) != MAGIC || word(block, 0xC) as usize != block.len() {
            return Err(unreadable("its journal is damaged"));
        }

        let features = if word(block, 4) == SUPERBLOCK_V2 { word(block, 0x28) } else { 0 };
        if features & !KNOWN != 0 {
            return Err(unsupported("the file system's journal has an unsupported feature"));
        }

        let fast_commit_blocks = match word(block, 0x54) {
            _ if features & FAST_COMMITS == 0 => 0,
            0 => DEFAULT_FAST_COMMIT_BLOCKS,
            count => count,
        };
        Ok(Self {
            ring: word(block, 0x14)..word(block, 0x10).saturating_sub(fast_commit_blocks),
            start: (word(block, 0x1C), word(block, 0x18)),
            features,
            uuid: block[0x30..][..UUID_BYTES].to_vec(),
        })
    }

    fn has(&self, features: u32) -> bool {
        self.features & features != 0
    }

    /// The block numbers and flags in a descriptor block.
    fn tags(&self, block: &[u8]) -> Vec<(u64, u32)> {
        let is_wide = self.has(IS_64_BIT);
        let size = if self.has(CHECKSUM_V3) {
            16
        } else {
            8 + 4 * usize::from(is_wide) + 2 * usize::from(self.has(CHECKSUM_V2))
        };
        let end = block.len() - 4 * usize::from(self.has(CHECKSUM_V2 | CHECKSUM_V3));

        let mut tags = Vec::new();
        let mut offset = HEADER_BYTES;
        while offset + size <= end {
            let high = if is_wide { word(block, offset + 8) } else { 0 };
            let flags = word(block, offset + 4) & 0xFFFF;
            tags.push((u64::from(high) << 32 | u64::from(word(block, offset)), flags));
            if flags & LAST_TAG != 0 {
                break;
            }
            offset += size + if flags & SAME_UUID == 0 { UUID_BYTES } else { 0 };
        }
        tags
    }

    /// The block numbers in a revoke block.
    fn revoked(&self, block: &[u8]) -> Vec<u64> {
        let used = block.get(HEADER_BYTES + 4..word(block, HEADER_BYTES) as usize);
        let records =
            used.unwrap_or_default().chunks_exact(if self.has(IS_64_BIT) { 8 } else { 4 });
        let number = |record: &[u8]| record.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        records.map(number).collect()
    }

    fn is_valid_commit(&self, block: &[u8]) -> bool {
        let mut digest = CRC32C.digest();
        for part in [self.uuid.as_slice(), &block[..16], &[0; 4], &block[20..]] {
            digest.update(part);
        }
        !self.has(CHECKSUM_V2 | CHECKSUM_V3) || !digest.finalize() == word(block, 16)
    }
}

/// The newest committed copy of each block that was not revoked since.
fn scan(blocks: &Blocks, layout: &Layout) -> io::Result<HashMap<u64, Entry>> {
    let (first, mut sequence) = layout.start;
    let mut committed = HashMap::new();
    if !layout.ring.contains(&first) {
        return Ok(committed);
    }

    let mut positions = (first..layout.ring.end).chain(layout.ring.start..first);
    // A transaction takes effect only with a valid commit block.
    let mut written = Vec::new();
    let mut revoked = Vec::new();
    while let Some(position) = positions.next() {
        let block = blocks.read(position)?;
        if (word(&block, 0), word(&block, 8)) != (MAGIC, sequence) {
            break;
        }

        match word(&block, 4) {
            DESCRIPTOR => {
                for ((number, flags), position) in
                    layout.tags(&block).into_iter().zip(&mut positions)
                {
                    written.push((number, Entry { position, is_escaped: flags & ESCAPED != 0 }));
                }
            }
            REVOKE => revoked.append(&mut layout.revoked(&block)),
            COMMIT if layout.is_valid_commit(&block) => {
                committed.extend(written.drain(..));
                for number in revoked.drain(..) {
                    committed.remove(&number);
                }
                sequence = sequence.wrapping_add(1);
            }
            _ => break,
        }
    }
    Ok(committed)
}

/// A file system as it is after its journal was replayed.
struct Replayed {
    region: Region,
    journal: Blocks,
    entries: HashMap<u64, Entry>,
}

impl Disk for Replayed {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.region.read_at(offset, buffer)?;

        let size = self.journal.size as u64;
        let end = offset + buffer.len() as u64;
        for number in offset / size..end.div_ceil(size) {
            let Some(entry) = self.entries.get(&number) else { continue };
            let mut block = self.journal.read(entry.position)?;
            if entry.is_escaped {
                block[..4].copy_from_slice(&MAGIC.to_be_bytes());
            }

            // The buffer may start or end inside the block.
            let start = number * size;
            let distance = |from: u64, to: u64| usize::try_from(to.saturating_sub(from));
            let source = &block[distance(start, offset).map_err(io::Error::other)?..];
            let target = &mut buffer[distance(offset, start).map_err(io::Error::other)?..];
            let length = source.len().min(target.len());
            target[..length].copy_from_slice(&source[..length]);
        }
        Ok(())
    }
}

/// `stale` is the file system in `region`, opened without its journal.
pub(super) fn replay(
    region: Region,
    stale: &Ext4,
    inode: NonZeroU32,
    block_size: usize,
) -> Result<Region> {
    let inode = Inode::read(stale, inode).map_err(unreadable)?;
    let file = File::open_inode(stale, inode).map_err(unreadable)?;
    let journal = Blocks { file: file.into(), size: block_size };

    let layout = Layout::parse(&journal.read(0).map_err(unreadable)?)?;
    let entries = scan(&journal, &layout).map_err(unreadable)?;

    let size = region.size();
    Ok(Region::new(Rc::new(Replayed { region, journal, entries }), size))
}

#[cfg(test)]
mod fuzz {
    use novacron_fuzz::Fuzzer;

    use super::*;

    /// The journal's superblock, and one block that is read as each type.
    fn sample(features: u32) -> Vec<u8> {
        let mut words = [0; 512];
        words[..6].copy_from_slice(&[MAGIC, SUPERBLOCK_V2, 0, 1024, 64, 1]);
        words[10] = features;
        words[256..260].copy_from_slice(&[MAGIC, DESCRIPTOR, 1, 32]);
        words.map(u32::to_be_bytes).concat()
    }

    #[test]
    fn damaged_journal_blocks_are_read_or_refused() {
        let fuzzer = Fuzzer { cases: 5000, input_max: 2048, memory_max: 1 << 20 };
        fuzzer.run(&[0, CHECKSUM_V2, KNOWN].map(sample), |input| {
            let mut blocks = input.to_vec();
            blocks.resize(2048, 0);
            let (superblock, block) = blocks.split_at(1024);
            let Ok(layout) = Layout::parse(superblock) else { return false };

            layout.is_valid_commit(block);
            layout.revoked(block);
            !layout.tags(block).is_empty()
        });
    }
}
