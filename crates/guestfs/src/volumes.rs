//! Finds the partitions and logical volumes of a disk.

use std::cell::RefCell;
use std::io::{self, Read, Seek};
use std::rc::Rc;

use lamlvm::{Lvm2, OwnedLvReader};
use novacron_model::Result;

use crate::disk::{Disk, Region};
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
    if let Some(volumes) = logical_volumes(disk) {
        return Ok(volumes);
    }
    let mut volumes = Vec::new();
    for (number, region) in partitions(disk)? {
        let is_file_system = Format::of(&region)?.is_some();
        match (!is_file_system).then(|| logical_volumes(&region)).flatten() {
            Some(logical) => volumes.extend(logical),
            None => volumes.push(Volume { name: format!("part{number}"), region: Ok(region) }),
        }
    }
    Ok(volumes)
}

fn partitions(disk: &Region) -> Result<Vec<(usize, Region)>> {
    const PROTECTIVE: u8 = 0xee;
    let mbr = mbrman::MBR::read_from(&mut disk.clone(), SECTOR).ok();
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

/// `None` unless the region is a physical volume.
fn logical_volumes(region: &Region) -> Option<Vec<Volume>> {
    let group = Lvm2::open(PhysicalVolume(region.clone())).ok()?;
    let open = |name: &str| match group.open_lv_owned_by_name(name, PhysicalVolume(region.clone()))
    {
        Ok(Some(reader)) => {
            let size = reader.len();
            Ok(Region::new(Rc::new(LogicalVolume(RefCell::new(reader))), size))
        }
        _ => Err(unsupported("the logical volume is thin, striped or on several disks")),
    };
    let volume =
        |name: &str| Volume { name: format!("{}-{name}", group.vg_name()), region: open(name) };
    Some(group.lvs().map(|logical| volume(logical.name())).collect())
}

struct PhysicalVolume(Region);

impl embedded_io::ErrorType for PhysicalVolume {
    type Error = io::Error;
}

impl embedded_io::Read for PhysicalVolume {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl embedded_io::Seek for PhysicalVolume {
    fn seek(&mut self, to: embedded_io::SeekFrom) -> io::Result<u64> {
        self.0.seek(to.into())
    }
}

struct LogicalVolume(RefCell<OwnedLvReader<PhysicalVolume>>);

impl Disk for LogicalVolume {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let reader = &mut *self.0.borrow_mut();
        embedded_io::Seek::seek(reader, embedded_io::SeekFrom::Start(offset))
            .map_err(|error| io::Error::other(format!("{error:?}")))?;
        embedded_io::Read::read_exact(reader, buffer)
            .map_err(|error| io::Error::other(format!("{error:?}")))
    }
}
