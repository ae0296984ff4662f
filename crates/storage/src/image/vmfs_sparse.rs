//! Validates the extents in which ESXi keeps the changes since a snapshot: `vmfsSparse` on VMFS 5,
//! and `seSparse` on VMFS 6. The layouts are those of QEMU's `block/vmdk.c`, which would read the
//! missing part of a truncated file as zeros.

use std::fs::File;

use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::detect::read_at;
use super::tables::{little_endian, read_in_parts};
use crate::io_error;

const SECTOR: u64 = 512;
const COWD_MAGIC: &[u8] = b"COWD";
const SE_MAGIC: &[u8] = b"\xbe\xba\xfe\xca\0\0\0\0";
/// In sectors. QEMU accepts no other sizes.
const SE_GRAIN: u64 = 8;
const SE_TABLE: u64 = 64;
const SE_DIRECTORY_BYTES_MAX: u64 = 256 << 20;
/// The top four bits of an entry give its kind.
const SE_TABLE_IN_USE: u64 = 1;
const SE_GRAIN_IN_USE: u64 = 3;

fn damaged() -> Error {
    Error::invalid("spec.source", "the changes of a VMDK snapshot are damaged or truncated")
        .hint("compare the snapshot's files with the originals, and copy them again")
}

/// Reads `size` bytes from `sector`, which must all be within the file's `length`.
fn read(file: &File, length: u64, sector: u64, size: u64) -> Result<Vec<u8>> {
    let start = sector.saturating_mul(SECTOR);
    if start.saturating_add(size) > length {
        return Err(damaged());
    }

    let mut bytes = vec![0; usize::try_from(size).map_err(|_| damaged())?];
    read_at(file, &mut bytes, start).map_err(|error| io_error::unreadable(&error))?;
    Ok(bytes)
}

/// Returns the capacity of a `VMFSSPARSE` extent.
pub fn check_cowd(file: &File, length: u64) -> Result<Bytes> {
    let header = read(file, length, 0, SECTOR)?;
    let capacity = little_endian(&header[12..16]) * SECTOR;
    let first_free = little_endian(&header[28..32]) * SECTOR;

    if header.starts_with(COWD_MAGIC) && first_free <= length {
        Ok(Bytes(capacity))
    } else {
        Err(damaged())
    }
}

/// Checks that a `SESPARSE` extent has all the grains that it maps, and returns its capacity.
pub fn check_se_sparse(file: &File, length: u64) -> Result<Bytes> {
    // The header counts in sectors.
    let header = read(file, length, 0, SECTOR)?;
    let field = |at: usize| little_endian(&header[at..at + 8]);
    let capacity = field(16).saturating_mul(SECTOR);
    let directory_start = field(128).saturating_mul(SECTOR);
    let directory_size = field(136).saturating_mul(SECTOR);
    let tables_sector = field(144);
    let grains_sector = field(192);

    let directory = directory_start..directory_start.saturating_add(directory_size);
    let fits = directory_size <= SE_DIRECTORY_BYTES_MAX && directory.end <= length;
    if !header.starts_with(SE_MAGIC) || !fits {
        return Err(damaged());
    }

    // A directory may name one table many times. Read no more tables than the file can hold.
    let mut tables_left = length / (SE_TABLE * SECTOR);
    read_in_parts(file, directory, |part| {
        for entry in entries_of_kind(part, SE_TABLE_IN_USE) {
            tables_left = tables_left.checked_sub(1).ok_or_else(damaged)?;

            let table_number = entry & 0xffff_ffff;
            let sector = tables_sector.saturating_add(table_number * SE_TABLE);
            let table = read(file, length, sector, SE_TABLE * SECTOR)?;
            check_grain_table(&table, grains_sector, length)?;
        }
        Ok(())
    })?;

    Ok(Bytes(capacity))
}

/// Checks that each grain of a `SESPARSE` table ends within the file's `length`.
fn check_grain_table(table: &[u8], grains_sector: u64, length: u64) -> Result<()> {
    for entry in entries_of_kind(table, SE_GRAIN_IN_USE) {
        // The low twelve bits of a grain's number are stored above its other bits.
        let grain = ((entry >> 48) & 0xfff) | ((entry & 0xffff_ffff_ffff) << 12);
        let end = grain.saturating_add(1).saturating_mul(SE_GRAIN).saturating_add(grains_sector);
        if end.saturating_mul(SECTOR) > length {
            return Err(damaged());
        }
    }
    Ok(())
}

fn entries_of_kind(bytes: &[u8], kind: u64) -> impl Iterator<Item = u64> {
    bytes.chunks(8).map(little_endian).filter(move |entry| entry >> 60 == kind)
}
