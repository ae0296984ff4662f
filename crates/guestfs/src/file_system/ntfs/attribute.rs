//! Reads the value of an attribute. A fragmented one has extents in several file records, and the
//! library joins those wrongly if the first is in the file's own record.

use std::rc::Rc;

use novacron_model::Result;
use ntfs::attribute_value::NtfsAttributeValue;
use ntfs::structured_values::NtfsAttributeList;
use ntfs::{NtfsAttribute, NtfsAttributeFlags, NtfsAttributeType, NtfsFile};

use crate::disk::{Disk, Region};
use crate::file_system::unreadable;

/// An attribute with all of its extents.
pub(super) struct Attribute {
    pub flags: NtfsAttributeFlags,
    pub size: u64,
    /// The rest reads as zeros, although its clusters hold old data.
    valid_size: u64,
    runs: Vec<Region>,
    /// The sum of the runs' sizes.
    mapped_size: u64,
}

impl Attribute {
    /// Finds a file's attribute by its type and name, and collects its extents.
    pub fn find(
        file: &NtfsFile<'_>,
        disk: &Region,
        kind: NtfsAttributeType,
        name: &str,
    ) -> Result<Option<Self>> {
        let stream = &mut disk.clone();
        let Some(list) = find_in_record(file, NtfsAttributeType::AttributeList, "")? else {
            return find_in_record(file, kind, name)?
                .map(|first| Self::new(&first, disk))
                .transpose();
        };

        // The list names every extent in order, also those in the file's own record.
        let list: NtfsAttributeList<'_, '_> = list.structured_value(stream).map_err(unreadable)?;
        let mut entries = list.entries();
        let mut found: Option<Self> = None;
        while let Some(entry) = entries.next(stream).transpose().map_err(unreadable)? {
            if entry.ty().map_err(unreadable)? != kind || entry.name() != name {
                continue;
            }

            let start = entry.lowest_vcn().offset(file.ntfs()).map_err(unreadable)?;
            if u64::try_from(start) != Ok(found.as_ref().map_or(0, |found| found.mapped_size)) {
                return Err(unreadable("a part of a file is missing"));
            }

            let record = entry.to_file(file.ntfs(), stream).map_err(unreadable)?;
            let extent = entry.to_attribute(&record).map_err(unreadable)?;
            match &mut found {
                Some(found) => found.append(&extent, disk)?,
                None => found = Some(Self::new(&extent, disk)?),
            }
        }
        Ok(found)
    }

    /// Only the first extent has the flags and the sizes.
    fn new(first: &NtfsAttribute<'_, '_>, disk: &Region) -> Result<Self> {
        let mut attribute = Self {
            flags: first.flags(),
            size: first.value_length(),
            valid_size: valid_size(first, disk)?,
            runs: Vec::new(),
            mapped_size: 0,
        };
        attribute.append(first, disk)?;
        Ok(attribute)
    }

    fn append(&mut self, extent: &NtfsAttribute<'_, '_>, disk: &Region) -> Result<()> {
        match extent.value(&mut disk.clone()).map_err(unreadable)? {
            NtfsAttributeValue::Resident(value) => {
                self.push(Region::new(Rc::new(value.data().to_vec()), value.len()));
            }
            NtfsAttributeValue::NonResident(value) => {
                for run in value.data_runs() {
                    let run = run.map_err(unreadable)?;
                    let region = match run.data_position().value() {
                        Some(position) => disk.exact_part(position.get(), run.allocated_size()),
                        None => Some(Region::zeros(run.allocated_size())),
                    };
                    self.push(region.ok_or_else(|| unreadable("a file is outside its volume"))?);
                }
            }
            NtfsAttributeValue::AttributeListNonResident(_) => {
                return Err(unreadable("an attribute list is nested"));
            }
        }
        Ok(())
    }

    fn push(&mut self, run: Region) {
        self.mapped_size = self.mapped_size.saturating_add(run.size());
        self.runs.push(run);
    }

    pub fn into_value(self) -> Result<Region> {
        let written = Region::concat(self.runs).exact_part(0, self.valid_size);
        let written = written.ok_or_else(|| unreadable("a file is shorter than its size"))?;
        Ok(Region::concat([written, Region::zeros(self.size - self.valid_size)]))
    }
}

fn find_in_record<'n, 'f>(
    file: &'f NtfsFile<'n>,
    kind: NtfsAttributeType,
    name: &str,
) -> Result<Option<NtfsAttribute<'n, 'f>>> {
    for attribute in file.attributes_raw() {
        let attribute = attribute.map_err(unreadable)?;
        if attribute.ty().map_err(unreadable)? == kind
            && attribute.name().map_err(unreadable)? == name
        {
            return Ok(Some(attribute));
        }
    }
    Ok(None)
}

/// The size up to which an attribute was written. The library does not expose it.
fn valid_size(attribute: &NtfsAttribute<'_, '_>, disk: &Region) -> Result<u64> {
    const SIZES_OFFSET: u64 = 48;
    // The update sequence replaces the last two bytes of each sector.
    const INTACT_BITS: u64 = (1 << 48) - 1;

    let length = attribute.value_length();
    let Some(position) = attribute.position().value().filter(|_| !attribute.is_resident()) else {
        return Ok(length);
    };

    let mut sizes = [[0; 8]; 2];
    disk.read_at(position.get() + SIZES_OFFSET, sizes.as_flattened_mut()).map_err(unreadable)?;
    let [size, valid] = sizes.map(|bytes| u64::from_le_bytes(bytes) & INTACT_BITS);
    if size != length {
        return Err(unreadable("a file record is fragmented"));
    }
    Ok(valid.min(length))
}
