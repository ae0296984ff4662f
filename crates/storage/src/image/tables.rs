//! Finds where the data of a disk with a two-level block map ends. QEMU reads a block beyond the
//! end of the file as zeros, so a disk that was cut off would otherwise convert without an error.

use std::fs::File;
use std::ops::Range;

use novacron_model::Result;

use super::detect::read_at;
use crate::io_error;

/// Directory entries that are read at once.
const BATCH: u64 = 8192;
/// A multiple of the size of every entry.
const PART_BYTES: u64 = 64 << 10;

/// A directory of tables, whose entries locate the blocks of a disk.
pub struct BlockMap {
    /// The offset of the directory in the file.
    pub directory: u64,
    pub tables: u64,
    pub table_bytes: u64,
    /// The size of an entry of the directory or of a table.
    pub entry_bytes: usize,
    /// Decodes an entry.
    pub decode: fn(&[u8]) -> u64,
    /// The offsets in the directory count units of this many bytes.
    pub unit: u64,
}

impl BlockMap {
    /// Walks a two-level block map, in which a directory points to tables and their entries to
    /// blocks. Calls `visit` with the number and the entry of each allocated block. `read` fills a
    /// buffer from a file offset. Returns `false` if the tables do not fit into a file of `length`
    /// bytes, which also bounds the work.
    pub fn walk(
        &self,
        length: u64,
        read: impl Fn(&mut [u8], u64) -> Result<()>,
        mut visit: impl FnMut(u64, u64),
    ) -> Result<bool> {
        let entry_bytes = self.entry_bytes as u64;
        let fits = |at: u64, size: u64| at.checked_add(size).is_some_and(|end| end <= length);
        if !fits(self.directory, self.tables.saturating_mul(entry_bytes)) {
            return Ok(false);
        }

        // A directory may name one table many times. Read no more tables than the file can hold.
        let mut tables_left = length / self.table_bytes;
        let mut table = buffer(self.table_bytes);
        for batch in 0..self.tables.div_ceil(BATCH) {
            let first_table = batch * BATCH;
            let mut directory = buffer(BATCH.min(self.tables - first_table) * entry_bytes);
            read(&mut directory, self.directory + first_table * entry_bytes)?;

            for (table_number, entry) in self.allocated(&directory, first_table) {
                let at = entry.saturating_mul(self.unit);
                if tables_left == 0 || !fits(at, self.table_bytes) {
                    return Ok(false);
                }
                tables_left -= 1;

                read(&mut table, at)?;
                let first_block = table_number * (self.table_bytes / entry_bytes);
                for (block, entry) in self.allocated(&table, first_block) {
                    visit(block, entry);
                }
            }
        }
        Ok(true)
    }

    /// The non-zero entries, numbered from `first`.
    fn allocated(&self, entries: &[u8], first: u64) -> impl Iterator<Item = (u64, u64)> {
        let entries = entries.chunks_exact(self.entry_bytes).map(self.decode);
        (first..).zip(entries).filter(|(_, entry)| *entry != 0)
    }
}

/// Calls `visit` with each part of the table in `range`, which may be too large to read at once.
pub fn read_in_parts(
    file: &File,
    range: Range<u64>,
    mut visit: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let mut at = range.start;
    while at < range.end {
        let mut part = buffer(PART_BYTES.min(range.end - at));
        read_at(file, &mut part, at).map_err(|error| io_error::unreadable(&error))?;
        visit(&part)?;
        at += PART_BYTES;
    }
    Ok(())
}

fn buffer(bytes: u64) -> Vec<u8> {
    vec![0; usize::try_from(bytes).unwrap_or_default()]
}

pub fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}

pub fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |value, byte| (value << 8) | u64::from(*byte))
}
