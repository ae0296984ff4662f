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
    let [capacity, first_free] = [12, 28].map(|at| little_endian(&header[at..at + 4]) * SECTOR);
    if header.starts_with(COWD_MAGIC) && first_free <= length {
        Ok(Bytes(capacity))
    } else {
        Err(damaged())
    }
}

/// Returns the capacity of a `SESPARSE` extent.
pub fn check_se_sparse(file: &File, length: u64) -> Result<Bytes> {
    let header = read(file, length, 0, SECTOR)?;
    let [capacity, directory, directory_size, tables, grains] =
        [16, 128, 136, 144, 192].map(|at| little_endian(&header[at..at + 8]));
    let directory_size = directory_size.saturating_mul(SECTOR);
    let directory = directory.saturating_mul(SECTOR);
    let directory = directory..directory.saturating_add(directory_size);
    let fits = directory_size <= SE_DIRECTORY_BYTES_MAX && directory.end <= length;
    if !header.starts_with(SE_MAGIC) || !fits {
        return Err(damaged());
    }
    let in_use = |bytes: &[u8], kind: u64| -> Vec<u64> {
        bytes.chunks(8).map(little_endian).filter(|entry| entry >> 60 == kind).collect()
    };
    // A directory that names one table many times would have it read many times.
    let mut tables_left = length / (SE_TABLE * SECTOR);
    let mut check_table = |table: u64| -> Result<()> {
        tables_left = tables_left.checked_sub(1).ok_or_else(damaged)?;
        let sector = tables.saturating_add((table & 0xffff_ffff) * SE_TABLE);
        for entry in in_use(&read(file, length, sector, SE_TABLE * SECTOR)?, SE_GRAIN_IN_USE) {
            // The low twelve bits of a grain's number are stored above its other bits.
            let grain = (entry >> 48 & 0xfff) | (entry & 0xffff_ffff_ffff) << 12;
            let end = grain.saturating_add(1).saturating_mul(SE_GRAIN).saturating_add(grains);
            if end.saturating_mul(SECTOR) > length {
                return Err(damaged());
            }
        }
        Ok(())
    };
    read_in_parts(file, directory, |part| {
        in_use(part, SE_TABLE_IN_USE).into_iter().try_for_each(&mut check_table)
    })?;
    Ok(Bytes(capacity.saturating_mul(SECTOR)))
}
