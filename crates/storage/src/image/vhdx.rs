//! Validates VHDX disks ("Virtual Hard Disk v2", [MS-VHDX]), only as far as needed to show that a
//! disk is complete, standalone and of a plausible size.
//!
//! ```text
//!  0         64 KiB    128 KiB   192 KiB        1 MiB …
//!  "vhdxfile" header 1  header 2  region table   log, metadata, block table, blocks
//! ```

use std::fs::File;

use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::detect::read_at;
use super::tables::little_endian;
use crate::io_error;

pub const MAGIC: &[u8] = b"vhdxfile";

const HEADERS: [u64; 2] = [64 << 10, 128 << 10];
const REGIONS: u64 = 192 << 10;
const REGIONS_MAX: u32 = 2047;
const ITEMS_MAX: u16 = 2047;
const ENTRY: u64 = 32;
/// Regions start after the first MiB and are aligned to 1 MiB.
const ALIGNMENT: u64 = 1 << 20;
/// Metadata items are stored after the metadata region's table, which has this size.
const METADATA_TABLE: u32 = 64 << 10;
const SIZE_MAX: u64 = 64 << 40;
const BLOCK_MAX: u32 = 256 << 20;

/// GUIDs of regions and metadata items, in their on-disk byte order.
mod guid {
    const fn on_disk(text: u128) -> [u8; 16] {
        // The first three groups are little-endian.
        let b = text.to_be_bytes();
        [
            b[3], b[2], b[1], b[0], b[5], b[4], b[7], b[6], b[8], b[9], b[10], b[11], b[12], b[13],
            b[14], b[15],
        ]
    }

    pub const BLOCKS: [u8; 16] = on_disk(0x2DC2_7766_F623_4200_9D64_115E_9BFD_4A08);
    pub const METADATA: [u8; 16] = on_disk(0x8B7C_A206_4790_4B9A_B8FE_575F_050F_886E);
    pub const PARAMETERS: [u8; 16] = on_disk(0xCAA1_6737_FA36_4D43_B3B6_33F0_AA44_E76B);
    pub const SIZE: [u8; 16] = on_disk(0x2FA5_4224_CD1B_4876_B211_5DBE_D83B_F4B8);
    pub const SECTOR: [u8; 16] = on_disk(0x8141_BF1D_A96F_4709_BA47_F233_A8FA_AB5F);
    pub const PARENT: [u8; 16] = on_disk(0xA8D3_5F2D_B30B_454D_ABF7_D3D8_4834_AB0C);
}

const HAS_PARENT: u32 = 1 << 1;

/// Returns the virtual size. Rejects differencing disks and inconsistent headers. `length` is the
/// file size.
pub fn check(file: &File, length: u64) -> Result<Bytes> {
    let reader = Reader { file, length };
    reader.check_headers()?;

    let metadata = reader.region(&guid::METADATA, "metadata")?;
    let block_table = reader.region(&guid::BLOCKS, "block table")?;
    if reader.bytes::<8>(metadata.at)? != *b"metadata" {
        return Err(damaged_header("its metadata is not where it should be"));
    }

    // QEMU must not open a parent. Either a locator or a flag marks a differencing disk.
    if reader.item(&metadata, &guid::PARENT)?.is_some() {
        return Err(has_parent());
    }
    let parameters = reader.required_item(&metadata, &guid::PARAMETERS)?;
    let block_size = reader.u32(parameters)?;
    let flags = reader.u32(parameters + 4)?;
    if flags & HAS_PARENT != 0 {
        return Err(has_parent());
    }

    let sector_size = reader.u32(reader.required_item(&metadata, &guid::SECTOR)?)?;
    let size_at = reader.required_item(&metadata, &guid::SIZE)?;
    let size = u64::from_le_bytes(reader.bytes(size_at)?);
    check_geometry(size, block_size, sector_size, &block_table)?;
    Ok(Bytes(size))
}

fn check_geometry(size: u64, block: u32, sector: u32, blocks: &Region) -> Result<()> {
    if !block.is_power_of_two() || !(1 << 20..=BLOCK_MAX).contains(&block) {
        return Err(damaged_header(&format!("blocks of {block} bytes are impossible")));
    }
    if ![512, 4096].contains(&sector) {
        return Err(damaged_header(&format!("sectors of {sector} bytes are impossible")));
    }
    if size == 0 || size > SIZE_MAX || !size.is_multiple_of(u64::from(sector)) {
        return Err(damaged_header("its size is impossible"));
    }

    // One entry per block, plus one bitmap entry after every `ratio` blocks.
    let count = size.div_ceil(u64::from(block));
    let ratio = (u64::from(sector) << 23) / u64::from(block);
    let entries = count + (count - 1) / ratio;
    if entries * 8 > blocks.length {
        return Err(damaged_header("its block table is too small for the disk"));
    }
    Ok(())
}

struct Region {
    at: u64,
    length: u64,
}

struct Reader<'a> {
    file: &'a File,
    length: u64,
}

impl Reader<'_> {
    fn bytes<const N: usize>(&self, at: u64) -> Result<[u8; N]> {
        if at.checked_add(N as u64).is_none_or(|end| end > self.length) {
            return Err(damaged_header("it is truncated"));
        }

        let mut bytes = [0; N];
        read_at(self.file, &mut bytes, at).map_err(|error| io_error::unreadable(&error))?;
        Ok(bytes)
    }

    fn u32(&self, at: u64) -> Result<u32> {
        self.bytes(at).map(u32::from_le_bytes)
    }

    /// Checks the more recent of the two headers. If it names a log, the log needs to be replayed.
    fn check_headers(&self) -> Result<()> {
        let mut newest = None;
        for at in HEADERS {
            let head = self.bytes::<80>(at)?;
            let sequence = little_endian(&head[8..16]);
            if head[..4] == *b"head" && newest.is_none_or(|(other, _)| other < sequence) {
                newest = Some((sequence, head));
            }
        }
        let (_, head) = newest.ok_or_else(|| damaged_header("it has no header"))?;

        let version = little_endian(&head[66..68]);
        if version != 1 {
            return Err(damaged_header("its version is unknown"));
        }

        let has_log = head[48..64] != [0; 16];
        if has_log {
            return Err(Error::invalid("spec.source", "the VHDX disk was not closed properly")
                .hint("shut its VM down, or repair it: qemu-img check -f vhdx -r all FILE"));
        }
        Ok(())
    }

    /// Finds the region with the GUID `id`, and checks its place in the file. `name` is for errors.
    fn region(&self, id: &[u8; 16], name: &str) -> Result<Region> {
        let misplaced = || damaged_header(&format!("its {name} is not where it should be"));
        if self.bytes::<4>(REGIONS)? != *b"regi" {
            return Err(damaged_header("it has no region table"));
        }
        let count = self.u32(REGIONS + 8)?;
        if count > REGIONS_MAX {
            return Err(damaged_header("it has too many regions"));
        }

        // The entries follow the table's header of 16 bytes.
        for index in 0..u64::from(count) {
            let entry = self.bytes::<32>(REGIONS + 16 + index * ENTRY)?;
            if entry[..16] != *id {
                continue;
            }

            let at = little_endian(&entry[16..24]);
            let length = little_endian(&entry[24..28]);
            let is_aligned = at >= ALIGNMENT && at.is_multiple_of(ALIGNMENT);
            let is_inside_file = at.checked_add(length).is_some_and(|end| end <= self.length);
            if length == 0 || !is_aligned || !is_inside_file {
                return Err(misplaced());
            }
            return Ok(Region { at, length });
        }

        Err(misplaced())
    }

    /// Returns the file offset of a metadata item.
    fn item(&self, metadata: &Region, id: &[u8; 16]) -> Result<Option<u64>> {
        let count = u16::from_le_bytes(self.bytes(metadata.at + 10)?);
        if count > ITEMS_MAX {
            return Err(damaged_header("it has too much metadata"));
        }

        for index in 0..u64::from(count) {
            let entry = self.bytes::<32>(metadata.at + ENTRY + index * ENTRY)?;
            if entry[..16] != *id {
                continue;
            }

            let offset = u32::from_le_bytes([0, 1, 2, 3].map(|n| entry[16 + n]));
            if offset < METADATA_TABLE || u64::from(offset) >= metadata.length {
                return Err(damaged_header("a metadata item is outside its region"));
            }
            return Ok(Some(metadata.at + u64::from(offset)));
        }
        Ok(None)
    }

    fn required_item(&self, metadata: &Region, id: &[u8; 16]) -> Result<u64> {
        self.item(metadata, id)?.ok_or_else(|| damaged_header("its metadata is incomplete"))
    }
}

fn has_parent() -> Error {
    Error::invalid("spec.source", "the VHDX disk names a parent disk")
        .hint("merge it with its parents where it was made, and import the result")
}

fn damaged_header(what: &str) -> Error {
    Error::invalid("spec.source", format!("the image's VHDX header is damaged: {what}"))
        .hint("check the file with `qemu-img check -f vhdx FILE` where it was made")
}
