//! ext2, ext3 and ext4.

mod journal;
mod reader;

use std::io::Write;
use std::num::NonZeroU32;

use crc::{CRC_32_ISCSI, Crc};
use ext4plus::Ext4;
use ext4plus::error::Ext4Error;
use novacron_model::backup::files::FileKind;
use novacron_model::{Error, Result, Time};

use super::{FileSystem, Metadata, Path, absolute, copy_from, not_found, unreadable, unsupported};
use crate::disk::{Disk, Region};

/// ext4 stores the complement of this checksum.
static CRC32C: Crc<u32> = Crc::<u32>::new(&CRC_32_ISCSI);

const SUPERBLOCK_OFFSET: u64 = 1024;
type Superblock = [u8; 1024];

// Offsets in the superblock.
const LOG_BLOCK_SIZE: usize = 0x18;
const INCOMPATIBLE_FEATURES: usize = 0x60;
const JOURNAL_INODE: usize = 0xE0;

const NEEDS_RECOVERY: u32 = 0x4;
/// Blocks have from 1 to 64 KiB.
const LOG_BLOCK_SIZE_MAX: u32 = 6;

pub(super) fn open(region: Region) -> Result<Ext4> {
    let superblock = read_superblock(&region)?;
    let stale = reader::load(region.clone())?;
    if word(&superblock, INCOMPATIBLE_FEATURES) & NEEDS_RECOVERY == 0 {
        return Ok(stale);
    }

    let inode = NonZeroU32::new(word(&superblock, JOURNAL_INODE));
    let inode =
        inode.ok_or_else(|| unsupported("the file system's journal is on another device"))?;
    reader::load(journal::replay(region, &stale, inode, block_size(&superblock) as usize)?)
}

fn read_superblock(region: &Region) -> Result<Superblock> {
    let mut superblock = [0; _];
    region.read_at(SUPERBLOCK_OFFSET, &mut superblock).map_err(unreadable)?;
    Ok(superblock)
}

fn word(superblock: &Superblock, offset: usize) -> u32 {
    u32::from_le_bytes(superblock.as_chunks().0[offset / 4])
}

fn block_size(superblock: &Superblock) -> u32 {
    1024 << word(superblock, LOG_BLOCK_SIZE).min(LOG_BLOCK_SIZE_MAX)
}

fn failed(error: Ext4Error) -> Error {
    match error {
        Ext4Error::NotFound | Ext4Error::NotADirectory | Ext4Error::MalformedPath => not_found(),
        error => unreadable(error),
    }
}

impl FileSystem for Ext4 {
    fn metadata(&mut self, path: &Path) -> Result<Metadata> {
        let path = absolute(path);
        let found = self.symlink_metadata(path.as_slice()).map_err(failed)?;
        let kind = match found.file_type() {
            kind if kind.is_dir() => FileKind::Directory,
            kind if kind.is_symlink() => FileKind::Symlink,
            kind if kind.is_regular_file() => FileKind::File,
            _ => FileKind::Other,
        };

        let target = (kind == FileKind::Symlink).then(|| self.read_link(path.as_slice()));
        Ok(Metadata {
            modified: i64::try_from(found.mtime.as_millis()).ok().map(Time),
            mode: found.mode().into(),
            owner: (found.uid(), found.gid()),
            target: target.transpose().map_err(failed)?.map(|target| target.as_ref().to_vec()),
            ..Metadata::new(kind, found.len())
        })
    }

    fn names(&mut self, path: &Path) -> Result<Vec<Vec<u8>>> {
        let entries = self.read_dir(absolute(path).as_slice()).map_err(failed)?;
        entries.map(|entry| Ok(entry.map_err(failed)?.file_name().as_ref().to_vec())).collect()
    }

    fn copy(&mut self, path: &Path, to: &mut dyn Write) -> Result<()> {
        let mut file = self.open(absolute(path).as_slice()).map_err(failed)?;
        copy_from(|buffer| file.read_bytes(buffer).map_err(failed), to)
    }
}
