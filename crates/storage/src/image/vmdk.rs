//! Validates single-file VMDK disks: sparse (`monolithicSparse`) and compressed streams
//! (`streamOptimized`, as in OVF packages). Parsing follows `VMware`'s "Virtual Disk Format 5.0"
//! and, where that is ambiguous, QEMU's `block/vmdk.c`: any other file that QEMU would open must be
//! detected here first.
//!
//! ```text
//!  sector 0   1            …
//!  header     descriptor   tables, grains …   [footer header, end mark]   (a stream)
//! ```

use std::fs::File;
use std::ops::Range;

use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::detect::read_at;
use super::tables::{BlockMap, little_endian};
use crate::io_error;

pub const MAGIC: [u8; 4] = *b"KDMV";
const SECTOR: u64 = 512;
/// QEMU reads this many bytes of a descriptor, always from sector 1.
const DESCRIPTOR: u64 = 20 * SECTOR;
const DESCRIPTOR_SECTORS_MAX: u64 = 2048;
/// The grain directory offset that means "see the footer".
const AT_END: u64 = u64::MAX;
/// Entries of a grain table.
const ENTRIES: u64 = 512;
const GRAIN_SECTORS_MAX: u64 = 1 << 16;
const FOOTER: u64 = 3 * SECTOR;
const FOOTER_MARKER: u32 = 3;

const CONVERT_HINT: &str = "make a standalone image: qemu-img convert -f vmdk -O qcow2 OLD NEW";

/// Returns the virtual size. Rejects disks that reference other files or are inconsistent. `length`
/// is the file size.
pub fn check(file: &File, length: u64) -> Result<Bytes> {
    check_range(file, &(0..length))
}

/// Like [`check`], for a disk that is stored in these bytes of an archive.
pub fn check_range(file: &File, range: &Range<u64>) -> Result<Bytes> {
    let file = Input { file, start: range.start };
    let length = range.end - range.start;

    let header = Header::read(file, 0)?;
    header.check_descriptor_place(length)?;
    let size = check_sparse(file, length)?;
    check_descriptor(file, &header)?;
    Ok(size)
}

/// Validates the header and tables of a sparse extent, and returns its capacity.
pub fn check_extent(file: &File, length: u64) -> Result<Bytes> {
    check_sparse(Input { file, start: 0 }, length)
}

/// The part of a file in which a disk starts.
#[derive(Clone, Copy)]
struct Input<'a> {
    file: &'a File,
    start: u64,
}

impl Input<'_> {
    fn read(self, bytes: &mut [u8], at: u64) -> Result<()> {
        let read = read_at(self.file, bytes, self.start + at);
        read.map(drop).map_err(|error| io_error::unreadable(&error))
    }
}

fn check_sparse(file: Input<'_>, length: u64) -> Result<Bytes> {
    let header = Header::read(file, 0)?;
    // With a zero capacity, QEMU would open the files that an embedded descriptor names.
    header.check(length)?;

    let effective = if header.directory == AT_END { read_footer(file, length)? } else { header };
    effective.check(length)?;
    effective.check_tables(length)?;

    if effective.data_end(file, length)?.is_none_or(|end| end > length) {
        return Err(Error::invalid("spec.source", "the VMDK disk is truncated")
            .hint("compare the file's size with the original, and copy it again"));
    }

    let size = effective.capacity.checked_mul(SECTOR);
    size.map(Bytes).ok_or_else(|| damaged_header("its size is impossible"))
}

/// The numbers of a sparse extent's header, little-endian, offsets and sizes in sectors.
#[derive(Debug, Clone, Copy)]
struct Header {
    version: u32,
    flags: u32,
    capacity: u64,
    grain: u64,
    descriptor: u64,
    descriptor_size: u64,
    entries: u32,
    spare_directory: u64,
    directory: u64,
    overhead: u64,
    compression: u16,
}

const SPARE_DIRECTORY: u32 = 1 << 1;
/// A compressed grain starts with its address and its size.
const MARKERS: u32 = 1 << 17;
const DEFLATE: u16 = 1;
const GRAIN_MARKER_BYTES: u64 = 12;
/// The entry of a grain that reads as zeros and is not stored.
const ZEROED_GRAIN: u64 = 1;

impl Header {
    /// Parses the header at offset `at`, which is zero except for the copy in a stream's footer.
    fn read(file: Input<'_>, at: u64) -> Result<Self> {
        let mut bytes = [0; 79];
        file.read(&mut bytes, at)?;
        if bytes[..4] != MAGIC {
            let what = if at == 0 { "it is not sparse" } else { "it has no footer" };
            return Err(damaged_header(what));
        }

        let u32_at = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|n| bytes[at + n]));
        let u64_at = |at: usize| little_endian(&bytes[at..at + 8]);
        Ok(Self {
            version: u32_at(4),
            flags: u32_at(8),
            capacity: u64_at(12),
            grain: u64_at(20),
            descriptor: u64_at(28),
            descriptor_size: u64_at(36),
            entries: u32_at(44),
            spare_directory: u64_at(48),
            directory: u64_at(56),
            overhead: u64_at(64),
            compression: u16::from_le_bytes([bytes[77], bytes[78]]),
        })
    }

    fn check_descriptor_place(&self, length: u64) -> Result<()> {
        if self.descriptor == 0 {
            return Err(one_part());
        }

        let end = self.descriptor_size.saturating_add(1).saturating_mul(SECTOR);
        let has_valid_size = (1..=DESCRIPTOR_SECTORS_MAX).contains(&self.descriptor_size);
        if self.descriptor != 1 || !has_valid_size || end > length {
            return Err(damaged_header("its descriptor is not where it should be"));
        }
        Ok(())
    }

    /// Checks that the header's numbers are possible for a file of `length` bytes.
    fn check(&self, length: u64) -> Result<()> {
        if !(1..=3).contains(&self.version) {
            return Err(damaged_header(&format!("version {} is unknown", self.version)));
        }
        if self.capacity == 0 {
            return Err(damaged_header("the disk is empty"));
        }

        // A grain is VMDK's unit of allocation. The sizes of the tables are computed from the grain
        // size and the entries per table, so both must be in range.
        let grain = self.grain;
        if !grain.is_power_of_two() || !(8..=GRAIN_SECTORS_MAX).contains(&grain) {
            return Err(damaged_header(&format!("grains of {grain} sectors are impossible")));
        }
        let entries = self.entries;
        if u64::from(entries) != ENTRIES {
            return Err(damaged_header(&format!("tables of {entries} entries are impossible")));
        }

        if self.compression > DEFLATE {
            return Err(damaged_header(&format!("compression {} is unknown", self.compression)));
        }

        // The overhead is the number of sectors before the first grain.
        if self.overhead > length / SECTOR {
            return Err(damaged_header("it is truncated"));
        }
        Ok(())
    }

    /// Checks that the grain directory and its spare copy are inside the file.
    fn check_tables(&self, length: u64) -> Result<()> {
        let tables = self.capacity.div_ceil(self.grain * ENTRIES);
        let is_misplaced = |sector: u64| {
            let end = sector.checked_mul(SECTOR).and_then(|at| at.checked_add(tables * 4));
            sector == 0 || end.is_none_or(|end| end > length)
        };

        let has_spare = self.flags & SPARE_DIRECTORY != 0;
        if is_misplaced(self.directory) || (has_spare && is_misplaced(self.spare_directory)) {
            return Err(damaged_header("its grain directory is not where it should be"));
        }
        Ok(())
    }

    /// The byte offset at which the last stored grain (VMDK's unit of allocation) ends; `None` if
    /// the grain tables do not fit into a file of `length` bytes.
    fn data_end(&self, file: Input<'_>, length: u64) -> Result<Option<u64>> {
        let map = BlockMap {
            directory: self.directory * SECTOR,
            tables: self.capacity.div_ceil(self.grain * ENTRIES),
            table_bytes: ENTRIES * 4,
            entry_bytes: 4,
            decode: little_endian,
            unit: SECTOR,
        };

        // Grains are stored in any order, so look for the one at the highest sector. The entry
        // `ZEROED_GRAIN` is below every real sector, so it remains only if no grain is stored.
        let mut last = (ZEROED_GRAIN, 0);
        let visit = |grain_number: u64, sector: u64| last = last.max((sector, grain_number));
        if !map.walk(length, |bytes, at| file.read(bytes, at), visit)? {
            return Ok(None);
        }
        let (sector, grain_number) = last;

        let size = if sector == ZEROED_GRAIN {
            0
        } else if self.compression == DEFLATE {
            // A compressed grain starts with a marker: its address in eight bytes, then its size in
            // four. If the disk has no markers, the size is unknown, so the result is a lower
            // bound.
            let mut marker = [0; 12];
            file.read(&mut marker, sector * SECTOR)?;
            let has_markers = self.flags & MARKERS != 0;
            let compressed_size = if has_markers { little_endian(&marker[8..]) } else { 0 };
            GRAIN_MARKER_BYTES + compressed_size
        } else {
            // The disk may end in the middle of its last grain.
            let sectors_left =
                self.capacity.saturating_sub(grain_number.saturating_mul(self.grain));
            self.grain.min(sectors_left) * SECTOR
        };
        Ok(Some(sector * SECTOR + size))
    }
}

/// Reads the footer of a stream, which overrides the header at its start.
fn read_footer(file: Input<'_>, length: u64) -> Result<Header> {
    if length < FOOTER || !length.is_multiple_of(SECTOR) {
        return Err(damaged_header("it is truncated"));
    }

    let at = length - FOOTER;
    let mut marker = [0; 16];
    file.read(&mut marker, at)?;
    if marker[8..12] != [0; 4] || marker[12..] != FOOTER_MARKER.to_le_bytes() {
        return Err(damaged_header("its footer is missing; it may be truncated"));
    }

    let footer = Header::read(file, at + SECTOR)?;
    if footer.directory == AT_END {
        return Err(damaged_header("its footer points at itself"));
    }
    Ok(footer)
}

/// Validates the embedded descriptor, which lists the disk's extents.
fn check_descriptor(file: Input<'_>, header: &Header) -> Result<()> {
    let declared_size = header.descriptor_size * SECTOR;
    let size =
        usize::try_from(declared_size.max(DESCRIPTOR)).map_err(|_| damaged_header("too large"))?;
    let mut bytes = vec![0; size];
    file.read(&mut bytes, SECTOR)?;

    // Search the whole descriptor, as QEMU does; it does not parse lines for this key.
    let lower = bytes.to_ascii_lowercase();
    if lower.windows(PARENT.len()).any(|window| window == PARENT) {
        return Err(not_standalone("names a parent disk"));
    }

    let text = bytes.split(|byte| *byte == 0).next().unwrap_or_default();
    Descriptor::parse(&String::from_utf8_lossy(text)).check(header.capacity)
}

const PARENT: &[u8] = b"parentfilenamehint";

#[derive(Debug, Default)]
struct Descriptor {
    create_type: String,
    parent: Option<String>,
    extents: Vec<ExtentLine>,
}

/// A line such as `RW 2048 SPARSE "disk.vmdk"`, without its access mode.
#[derive(Debug)]
struct ExtentLine {
    sectors: String,
    kind: String,
    /// The quoted file name, and anything after it.
    file: String,
}

impl Descriptor {
    fn parse(text: &str) -> Self {
        let mut found = Self::default();
        for line in text.lines().map(str::trim) {
            let mut fields = line.splitn(4, char::is_whitespace).map(str::to_owned);
            let mut field = || fields.next().unwrap_or_default();
            let access = field();
            let is_extent =
                ["RW", "RDONLY", "NOACCESS"].iter().any(|mode| access.eq_ignore_ascii_case(mode));

            if is_extent {
                found.extents.push(ExtentLine { sectors: field(), kind: field(), file: field() });
            } else if let Some((key, value)) = line.split_once('=') {
                let value = value.trim().trim_matches('"').to_owned();
                match key.trim().to_ascii_lowercase().as_str() {
                    "createtype" => found.create_type = value,
                    "parentcid" => found.parent = Some(value),
                    _ => (),
                }
            }
        }
        found
    }

    /// Checks that the disk is a single sparse extent of `capacity` sectors, without a parent.
    fn check(&self, capacity: u64) -> Result<()> {
        // The parent's content ID is `ffffffff` if there is no parent.
        if self.parent.as_deref().is_some_and(|parent| !parent.eq_ignore_ascii_case("ffffffff")) {
            return Err(not_standalone("names a parent disk"));
        }

        // An extent of a split disk has an empty descriptor; the real one is a separate file.
        if self.create_type.is_empty() && self.extents.is_empty() {
            return Err(one_part());
        }
        if !["monolithicSparse", "streamOptimized"].contains(&self.create_type.as_str()) {
            let kind: String =
                self.create_type.chars().filter(char::is_ascii_alphanumeric).collect();
            let what = format!("has type \"{kind}\", which keeps data in other files");
            return Err(not_standalone(&what));
        }

        let [extent] = self.extents.as_slice() else {
            return Err(not_standalone("is not a single file"));
        };
        if !extent.kind.eq_ignore_ascii_case("SPARSE") || extent.file.contains(['/', '\\']) {
            return Err(not_standalone("names other files"));
        }
        if extent.sectors.parse() != Ok(capacity) {
            return Err(damaged_header("its descriptor has a different size"));
        }
        Ok(())
    }
}

fn one_part() -> Error {
    Error::invalid("spec.source", "the image is one part of a VMDK disk")
        .hint("import the descriptor, which is the small .vmdk file that lists the parts")
}

fn not_standalone(what: &str) -> Error {
    Error::invalid("spec.source", format!("the VMDK disk {what}")).hint(CONVERT_HINT)
}

fn damaged_header(what: &str) -> Error {
    Error::invalid("spec.source", format!("the image's VMDK header is damaged: {what}"))
        .hint("check the file with `qemu-img check -f vmdk FILE` where it was made")
}
