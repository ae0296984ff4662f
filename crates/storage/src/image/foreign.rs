//! Validates the headers of VHD, VDI, QED, QCOW version 1 and Parallels disks before `qemu-img`
//! converts them. A disk must be standalone, and long enough for the blocks that it has allocated:
//! QEMU would read the missing ones as zeros.

use std::fs::File;

use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::detect::read_at;
use super::tables::{BlockMap, big_endian, little_endian, read_in_parts};
use crate::io_error;
use crate::qemu_img::Format;

const SECTOR: u64 = 512;
const VHD_MAGIC: &[u8] = b"conectix";
const VDI_MAGIC: &[u8] = b"\x7f\x10\xda\xbe";
/// The maximum size of a Parallels block table in bytes.
const TABLE_MAX: u64 = 256 << 20;

type Sector = [u8; 512];

/// The format that a disk's first sector identifies.
pub fn format_of(head: &Sector) -> Option<Format> {
    let magics: [(usize, &[u8], Format); 6] = [
        (0, VHD_MAGIC, Format::Vhd),
        (0x40, VDI_MAGIC, Format::Vdi),
        (0, b"QED\0", Format::Qed),
        (0, b"QFI\xfb\0\0\0\x01", Format::Qcow),
        (0, b"WithoutFreeSpace", Format::Parallels),
        (0, b"WithouFreSpacExt", Format::Parallels),
    ];

    let (_, _, format) = magics.iter().find(|(at, magic, _)| head[*at..].starts_with(magic))?;
    Some(*format)
}

/// Whether the last sector of a file is the footer of a VHD.
pub fn is_vhd_footer(tail: &Sector) -> bool {
    tail.starts_with(VHD_MAGIC)
}

/// Returns the virtual size. `header` is the first sector, or the footer of a fixed VHD. `length` is
/// the file size.
pub fn check(format: Format, header: &Sector, file: &File, length: u64) -> Result<Bytes> {
    let disk = Header { format, bytes: header, length };
    let size = match format {
        Format::Vhd => disk.check_vhd(file)?,
        Format::Vdi => disk.check_vdi()?,
        Format::Qed => disk.check_qed()?,
        Format::Qcow => disk.check_qcow(file)?,
        Format::Parallels => disk.check_parallels(file)?,
        Format::Qcow2 | Format::Raw | Format::Vmdk | Format::Vhdx => {
            return Err(Error::internal(format!("{format:?} has its own header check")));
        }
    };

    let size = size.checked_next_multiple_of(SECTOR).filter(|size| *size > 0);
    size.map(Bytes).ok_or_else(|| disk.damaged("its size is impossible"))
}

struct Header<'a> {
    format: Format,
    bytes: &'a Sector,
    length: u64,
}

impl Header<'_> {
    fn check_vhd(&self, file: &File) -> Result<u64> {
        let size = self.big_endian(48, 8);
        let disk_type = self.big_endian(60, 4);

        match disk_type {
            // Fixed: the data, then the footer.
            2 => self.require_length(size.saturating_add(SECTOR))?,
            // Dynamic: the footer is repeated at the end of the file.
            3 => {
                let mut tail = [0; 512];
                let read = read_at(file, &mut tail, self.length.saturating_sub(SECTOR));
                read.map_err(|error| io_error::unreadable(&error))?;

                self.require_length(4 * SECTOR)?;
                if !is_vhd_footer(&tail) {
                    return Err(self.damaged("it is truncated"));
                }
            }
            // Differencing.
            4 => return Err(self.not_standalone("names a parent disk")),
            _ => return Err(self.damaged("its type is unknown")),
        }
        Ok(size)
    }

    fn check_vdi(&self) -> Result<u64> {
        // Type 1 is a dynamic disk, and type 2 a fixed one.
        let is_base = matches!(self.little_endian(0x4c, 4), 1 | 2);
        let link_uuid = &self.bytes[0x1a8..0x1b8];
        let parent_uuid = &self.bytes[0x1b8..0x1c8];
        if !is_base || link_uuid != [0; 16] || parent_uuid != [0; 16] {
            return Err(self.not_standalone("names a parent disk"));
        }

        let data_offset = self.little_endian(0x158, 4);
        let size = self.little_endian(0x170, 8);
        let block_size = self.little_endian(0x178, 4);
        let allocated_blocks = self.little_endian(0x184, 4);
        self.require_length(data_offset.saturating_add(block_size * allocated_blocks))?;
        Ok(size)
    }

    fn check_qed(&self) -> Result<u64> {
        let has_backing_file = self.little_endian(16, 8) & 1 != 0;
        if has_backing_file {
            return Err(self.not_standalone("names a backing file"));
        }
        Ok(self.little_endian(48, 8))
    }

    /// Checks that a QCOW version 1 disk is standalone and has all its clusters, and returns its
    /// virtual size.
    fn check_qcow(&self, file: &File) -> Result<u64> {
        let backing_name_offset = self.big_endian(8, 8);
        let backing_name_length = self.big_endian(16, 4);
        if backing_name_offset != 0 || backing_name_length != 0 {
            return Err(self.not_standalone("names a backing file"));
        }
        let crypt_method = self.big_endian(36, 4);
        if crypt_method != 0 {
            return Err(self.not_standalone("is encrypted"));
        }

        let size = self.big_endian(24, 8);
        let cluster_bits = self.bytes[32];
        let table_bits = self.bytes[33];

        // QEMU accepts clusters and L2 tables of 512 bytes to 64 KiB. A table entry has 8 bytes.
        if !(9..=16).contains(&cluster_bits) || !(6..=13).contains(&table_bits) {
            return Err(self.damaged("its cluster size is impossible"));
        }

        // The map's directory is the L1 table, which holds the byte offsets of the L2 tables.
        let cluster_size = 1_u64 << cluster_bits;
        let map = BlockMap {
            directory: self.big_endian(40, 8),
            tables: size.div_ceil(cluster_size << table_bits),
            table_bytes: 8 << table_bits,
            entry_bytes: 8,
            decode: big_endian,
            unit: 1,
        };

        // The entry of a compressed cluster has the top bit set, and its size above its offset.
        let offset_bits = 63 - cluster_bits;
        let end_of = |entry: u64| match entry >> 63 {
            0 => entry + cluster_size,
            _ => entry % (1 << offset_bits) + (entry >> offset_bits) % cluster_size,
        };

        // QEMU would read the missing clusters of a truncated file as zeros, without an error.
        let read = |bytes: &mut [u8], at: u64| {
            read_at(file, bytes, at).map_err(|error| io_error::unreadable(&error))
        };
        let mut data_end = 0;
        let tables_fit_file =
            map.walk(self.length, read, |_, entry| data_end = data_end.max(end_of(entry)))?;
        if !tables_fit_file {
            return Err(self.damaged("it is truncated"));
        }
        self.require_length(data_end)?;
        Ok(size)
    }

    /// Checks that a Parallels disk has all its clusters, and returns its virtual size.
    fn check_parallels(&self, file: &File) -> Result<u64> {
        // The newer variant counts offsets in clusters and has a 64-bit size.
        let is_extended = self.bytes.starts_with(b"WithouFreSpacExt");
        let cluster_sectors = self.little_endian(28, 4);

        // The block table follows the header's 64 bytes.
        let table_size = self.little_endian(32, 4) * 4;
        self.require_length(64 + table_size)?;
        if table_size > TABLE_MAX {
            return Err(self.damaged("its table is too large"));
        }

        // The file must reach the end of the cluster that is stored last. An entry of 0 stands for
        // an unallocated cluster.
        let mut highest_offset = 0;
        read_in_parts(file, 64..64 + table_size, |part| {
            let offsets = part.as_chunks::<4>().0.iter().map(|entry| u32::from_le_bytes(*entry));
            highest_offset = offsets.fold(highest_offset, u32::max);
            Ok(())
        })?;
        if highest_offset > 0 {
            let unit_sectors = if is_extended { cluster_sectors } else { 1 };
            let end_sector =
                (u64::from(highest_offset) * unit_sectors).saturating_add(cluster_sectors);
            self.require_length(end_sector.saturating_mul(SECTOR))?;
        }

        let sectors = self.little_endian(36, if is_extended { 8 } else { 4 });
        Ok(sectors.saturating_mul(SECTOR))
    }

    fn big_endian(&self, at: usize, size: usize) -> u64 {
        big_endian(&self.bytes[at..at + size])
    }

    fn little_endian(&self, at: usize, size: usize) -> u64 {
        little_endian(&self.bytes[at..at + size])
    }

    fn require_length(&self, needed: u64) -> Result<()> {
        if self.length < needed { Err(self.damaged("it is truncated")) } else { Ok(()) }
    }

    fn name(&self) -> String {
        format!("{:?}", self.format).to_ascii_uppercase()
    }

    fn damaged(&self, what: &str) -> Error {
        Error::invalid("spec.source", format!("the {} disk is damaged: {what}", self.name()))
            .hint("compare the file with the original")
    }

    fn not_standalone(&self, what: &str) -> Error {
        Error::invalid("spec.source", format!("the {} disk {what}", self.name()))
            .hint("clone or export it as a standalone disk with the hypervisor that made it")
    }
}
