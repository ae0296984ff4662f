//! Presents a file system to the library in a form that it accepts: without the features that do
//! not affect reading, and with its group descriptors in one table.

use std::cell::Cell;
use std::rc::Rc;

use ext4plus::{Ext4, Ext4Read};
use novacron_model::Result;

use super::{
    CRC32C, INCOMPATIBLE_FEATURES, NEEDS_RECOVERY, SUPERBLOCK_OFFSET, Superblock, block_size,
    failed, read_superblock, word,
};
use crate::disk::{Disk, Region};
use crate::file_system::unsupported;

// Offsets in the superblock.
const FIRST_DATA_BLOCK: usize = 0x14;
const BLOCKS_PER_GROUP: usize = 0x20;
const COMPATIBLE_FEATURES: usize = 0x5C;
const READ_ONLY_FEATURES: usize = 0x64;
/// The upper half of this word.
const DESCRIPTOR_SIZE: usize = 0xFC;
const FIRST_META_BG: usize = 0x104;
const BACKUP_GROUPS: [usize; 2] = [0x24C, 0x250];
const CHECKSUM: usize = 0x3FC;

const SPARSE_SUPER: u32 = 0x1;
const SPARSE_SUPER2: u32 = 0x200;
const META_BG: u32 = 0x10;
const BITS_64: u32 = 0x80;
const EA_INODE: u32 = 0x400;
/// Without `NEEDS_RECOVERY`, the library does not replay the journal.
const HIDDEN: u32 = NEEDS_RECOVERY | META_BG | EA_INODE;
const REFUSED: [(u32, &str); 4] =
    [(0x1000, "dirdata"), (0x4000, "large_dir"), (0x8000, "inline_data"), (0x2_0000, "casefold")];

pub(super) fn load(region: Region) -> Result<Ext4> {
    let superblock = read_superblock(&region)?;
    let features = word(&superblock, INCOMPATIBLE_FEATURES);
    if let Some((_, name)) = REFUSED.iter().find(|(flag, _)| features & flag != 0) {
        return Err(unsupported(&format!("ext4 with the feature {name} cannot be browsed")));
    }

    let maps_descriptors = Rc::new(Cell::new(features & META_BG != 0));
    let reader = Reader { region, superblock, maps_descriptors: Rc::clone(&maps_descriptors) };
    let loaded = Ext4::load(Box::new(reader)).map_err(failed);
    maps_descriptors.set(false);
    loaded
}

struct Reader {
    region: Region,
    superblock: Superblock,
    /// Set while the library loads the descriptors, because files may own the table's blocks.
    maps_descriptors: Rc<Cell<bool>>,
}

impl Ext4Read for Reader {
    fn read(
        &self,
        offset: u64,
        buffer: &mut [u8],
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let is_descriptor =
            self.maps_descriptors.get() && buffer.len() as u64 == self.descriptor_size();
        let mapped = is_descriptor.then(|| self.descriptor_offset(offset)).flatten();
        self.region.read_at(mapped.unwrap_or(offset), buffer)?;

        if offset == SUPERBLOCK_OFFSET
            && let Ok(superblock) = buffer.try_into()
        {
            hide_features(superblock);
        }
        Ok(())
    }
}

impl Reader {
    fn descriptor_size(&self) -> u64 {
        let is_wide = word(&self.superblock, INCOMPATIBLE_FEATURES) & BITS_64 != 0;
        if is_wide { u64::from(word(&self.superblock, DESCRIPTOR_SIZE) >> 16) } else { 32 }
    }

    /// With `meta_bg`, which the kernel turns on when a file system outgrows its table, each further
    /// block of the table is in the first group that it describes. `None` for the other blocks.
    fn descriptor_offset(&self, in_table: u64) -> Option<u64> {
        let field = |offset| u64::from(word(&self.superblock, offset));
        let has = |offset, flag| word(&self.superblock, offset) & flag != 0;

        let block_size = u64::from(block_size(&self.superblock));
        let index = (in_table / block_size).checked_sub(SUPERBLOCK_OFFSET / block_size + 1)?;
        if index < field(FIRST_META_BG).max(1) {
            return None;
        }

        let group = index.checked_mul(block_size.checked_div(self.descriptor_size())?)?;
        // `sparse_super` keeps copies only in odd groups, and this one is even.
        let has_superblock = if has(COMPATIBLE_FEATURES, SPARSE_SUPER2) {
            BACKUP_GROUPS.map(field).contains(&group)
        } else {
            !has(READ_ONLY_FEATURES, SPARSE_SUPER)
        };

        let skipped = field(FIRST_DATA_BLOCK) + u64::from(has_superblock);
        let block = group.checked_mul(field(BLOCKS_PER_GROUP))?.checked_add(skipped)?;
        Some(block.checked_mul(block_size)? + in_table % block_size)
    }
}

fn hide_features(superblock: &mut Superblock) {
    let checksum = |block: &Superblock| (!CRC32C.checksum(&block[..CHECKSUM])).to_le_bytes();
    let was_valid = superblock[CHECKSUM..] == checksum(superblock);

    let features = word(superblock, INCOMPATIBLE_FEATURES) & !HIDDEN;
    superblock[INCOMPATIBLE_FEATURES..][..4].copy_from_slice(&features.to_le_bytes());

    // A damaged superblock must not get a valid checksum.
    if was_valid {
        let new = checksum(superblock);
        superblock[CHECKSUM..].copy_from_slice(&new);
    }
}
