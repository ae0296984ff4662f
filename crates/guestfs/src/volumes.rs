//! Finds the partitions and logical volumes of a disk.

mod lvm;

use novacron_model::Result;

use self::lvm::PhysicalVolume;
use crate::disk::Region;
use crate::file_system::{Format, unreadable, unsupported};

const SECTOR: u32 = 512;

/// A part of a disk that may hold a file system.
pub(crate) struct Volume {
    /// `part1`, or `VG-LV`.
    pub name: String,
    /// An error if it cannot be read from this disk.
    pub region: Result<Region>,
}

/// The volumes of a disk that is not one file system itself.
pub(crate) fn find(disk: &Region) -> Result<Vec<Volume>> {
    if let Some(physical) = PhysicalVolume::open(disk)
        && !is_partitioned(disk)?
    {
        return Ok(lvm::logical_volumes(&[physical]));
    }

    let mut volumes = Vec::new();
    let mut physical_volumes = Vec::new();
    for (number, region) in partitions(disk)? {
        let is_file_system = Format::of(&region)?.is_some();
        match (!is_file_system).then(|| PhysicalVolume::open(&region)).flatten() {
            Some(physical) => physical_volumes.push(physical),
            None => volumes.push(Volume { name: format!("part{number}"), region: Ok(region) }),
        }
    }

    volumes.extend(lvm::logical_volumes(&physical_volumes));
    Ok(volumes)
}

/// Whether a partition holds data. The disk may still have the signature of its earlier content,
/// while the boot sector of FAT or NTFS only looks like a partition table.
pub(crate) fn is_partitioned(disk: &Region) -> Result<bool> {
    // A new file system erases this, but not the backup GPT.
    if !disk.has(510, b"\x55\xaa").map_err(unreadable)? {
        return Ok(false);
    }

    for (_, region) in partitions(disk).unwrap_or_default() {
        if Format::of(&region)?.is_some() || PhysicalVolume::open(&region).is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The used partitions with their numbers, from the MBR or else from the GPT.
fn partitions(disk: &Region) -> Result<Vec<(usize, Region)>> {
    const PROTECTIVE: u8 = 0xee;

    // The boot sector of FAT may list itself as a partition, on which the library panics.
    let header = mbrman::MBRHeader::read_from(&mut disk.clone()).ok();
    let header = header.filter(|header| {
        header.iter().all(|(_, entry)| entry.is_unused() || entry.starting_lba > 0)
    });
    let mbr = header.and_then(|_| mbrman::MBR::read_from(&mut disk.clone(), SECTOR).ok());

    // A disk that was partitioned again with an MBR may keep its old backup GPT.
    let mbr = mbr.filter(|mbr| mbr.iter().all(|(_, entry)| entry.sys != PROTECTIVE));
    if let Some(mbr) = mbr {
        let bytes = |sectors: u32| u64::from(sectors) * u64::from(SECTOR);
        let used = mbr.iter().filter(|(_, entry)| entry.is_used() && !entry.is_extended());
        return Ok(used
            .map(|(number, entry)| {
                (number, disk.part(bytes(entry.starting_lba), bytes(entry.sectors)))
            })
            .collect());
    }

    let gpt = gptman::GPT::find_from(&mut disk.clone())
        .map_err(|_| unsupported("the disk has no partition table and no known file system"))?;
    let bytes = |sectors: u64| sectors.saturating_mul(gpt.sector_size);
    let used = gpt.iter().filter(|(_, entry)| entry.is_used());
    used.map(|(number, entry)| {
        let size = entry.size().map_err(unreadable)?;
        Ok((number as usize, disk.part(bytes(entry.starting_lba), bytes(size))))
    })
    .collect()
}
