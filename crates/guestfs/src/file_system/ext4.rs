//! ext2, ext3 and ext4.

mod journal;

use std::io::Write;
use std::num::NonZeroU32;

use crc::{CRC_32_ISCSI, Crc};
use ext4plus::error::Ext4Error;
use ext4plus::{Ext4, Ext4Read};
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
const CHECKSUM: usize = 0x3FC;

const NEEDS_RECOVERY: u8 = 0x4;
/// Blocks have from 1 to 64 KiB.
const LOG_BLOCK_SIZE_MAX: u32 = 6;

pub(super) fn open(region: Region) -> Result<Ext4> {
    let load = |region| Ext4::load(Box::new(region)).map_err(failed);
    let mut superblock: Superblock = [0; _];
    region.read_at(SUPERBLOCK_OFFSET, &mut superblock).map_err(unreadable)?;
    let stale = load(region.clone())?;
    if superblock[INCOMPATIBLE_FEATURES] & NEEDS_RECOVERY == 0 {
        return Ok(stale);
    }
    let word = |offset: usize| u32::from_le_bytes(superblock.as_chunks().0[offset / 4]);
    let inode = NonZeroU32::new(word(JOURNAL_INODE));
    let inode =
        inode.ok_or_else(|| unsupported("the file system's journal is on another device"))?;
    let block_size = 1024 << word(LOG_BLOCK_SIZE).min(LOG_BLOCK_SIZE_MAX);
    load(journal::replay(region, &stale, inode, block_size)?)
}

/// Keeps the library from replaying the journal.
fn mark_clean(superblock: &mut Superblock) {
    let checksum = |block: &Superblock| (!CRC32C.checksum(&block[..CHECKSUM])).to_le_bytes();
    let was_valid = superblock[CHECKSUM..] == checksum(superblock);
    superblock[INCOMPATIBLE_FEATURES] &= !NEEDS_RECOVERY;
    if was_valid {
        let new = checksum(superblock);
        superblock[CHECKSUM..].copy_from_slice(&new);
    }
}

impl Ext4Read for Region {
    fn read(
        &self,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.read_at(offset, buffer)?;
        if offset == SUPERBLOCK_OFFSET
            && let Ok(superblock) = buffer.try_into()
        {
            mark_clean(superblock);
        }
        Ok(())
    }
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
