//! Logical volumes. The library parses the metadata, but reads only from one physical volume.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, Read, Seek};
use std::rc::Rc;

use lamlvm::{LV, Lvm2, OwnedLvReader};

use super::{SECTOR, Volume};
use crate::disk::{Disk, Region};
use crate::file_system::unsupported;

/// The label is in one of this many sectors.
const LABEL_SECTORS: usize = 4;
/// Where the label has the offset of the physical volume's header.
const HEADER_POINTER: usize = 20;
/// Where that header has the offset of the first extent.
const DATA_POINTER: usize = 40;

pub(super) struct PhysicalVolume {
    group: Lvm2,
    region: Region,
}

impl PhysicalVolume {
    pub fn open(region: &Region) -> Option<Self> {
        let group = Lvm2::open(Stream(region.clone())).ok()?;
        Some(Self { group, region: region.clone() })
    }

    /// A logical volume, or one of its mirrors, that is entirely on this physical volume.
    fn whole_volume(&self, name: &str) -> Option<Region> {
        let reader = self.group.open_lv_owned_by_name(name, Stream(self.region.clone())).ok()??;
        let size = reader.len();
        Some(Region::new(Rc::new(LogicalVolume(RefCell::new(reader))), size))
    }

    fn extents(&self, first: u64, count: u64) -> Option<Region> {
        let mut sectors = [[0; SECTOR as usize]; LABEL_SECTORS];
        self.region.read_at(0, sectors.as_flattened_mut()).ok()?;
        let label = sectors.iter().find(|sector| sector.starts_with(b"LABELONE"))?;
        let header = u32::from_le_bytes(*label[HEADER_POINTER..].first_chunk()?) as usize;
        let data_start = u64::from_le_bytes(*label.get(header + DATA_POINTER..)?.first_chunk()?);

        let extent_size = self.group.extent_size();
        let offset = first.checked_mul(extent_size)?.checked_add(data_start)?;
        self.region.exact_part(offset, count.checked_mul(extent_size)?)
    }
}

pub(super) fn logical_volumes(physical_volumes: &[PhysicalVolume]) -> Vec<Volume> {
    let mut groups: BTreeMap<&str, Vec<&PhysicalVolume>> = BTreeMap::new();
    for physical in physical_volumes {
        groups.entry(physical.group.vg_id()).or_default().push(physical);
    }

    let mut volumes = Vec::new();
    for members in groups.values() {
        let group = &members[0].group;
        for logical in group.lvs() {
            // A hidden part, such as the origin behind a write cache, may have outdated content.
            if !logical.raw_metadata().status.iter().any(|flag| flag == "VISIBLE") {
                continue;
            }

            let region = members.iter().find_map(|member| member.whole_volume(logical.name()));
            let region = region.or_else(|| join_segments(logical, members)).ok_or_else(|| {
                unsupported("the logical volume is thin, striped or on several disks")
            });
            volumes
                .push(Volume { name: format!("{}-{}", group.vg_name(), logical.name()), region });
        }
    }
    volumes
}

/// `None` unless all segments are linear, and on these physical volumes.
fn join_segments(logical: LV<'_>, members: &[&PhysicalVolume]) -> Option<Region> {
    let mut segments: Vec<_> = logical.raw_metadata().segments.0.values().collect();
    segments.sort_by_key(|segment| segment.start_extent);

    let mut parts = Vec::new();
    let mut next_extent = 0;
    for segment in segments {
        if segment.r#type != "striped" || segment.start_extent != next_extent {
            return None;
        }

        let (name, first) = segment.stripes.as_ref()?;
        let member = members.iter().find(|member| member.group.pv_name() == name)?;
        parts.push(member.extents(*first, segment.extent_count)?);
        next_extent = next_extent.checked_add(segment.extent_count)?;
    }
    Some(Region::concat(parts))
}

/// A region in the form that the library reads.
struct Stream(Region);

impl embedded_io::ErrorType for Stream {
    type Error = io::Error;
}

impl embedded_io::Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl embedded_io::Seek for Stream {
    fn seek(&mut self, to: embedded_io::SeekFrom) -> io::Result<u64> {
        self.0.seek(to.into())
    }
}

struct LogicalVolume(RefCell<OwnedLvReader<Stream>>);

impl Disk for LogicalVolume {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let reader = &mut *self.0.borrow_mut();
        embedded_io::Seek::seek(reader, embedded_io::SeekFrom::Start(offset))
            .map_err(|error| io::Error::other(format!("{error:?}")))?;
        embedded_io::Read::read_exact(reader, buffer)
            .map_err(|error| io::Error::other(format!("{error:?}")))
    }
}
