//! Recognizes an OVA whose disks can be converted without unpacking them, which saves a copy.
//!
//! That is an archive as `VMware` and `VirtualBox` write it: the descriptor, followed by single-file
//! VMDK disks. Any other archive is unpacked, which also reports its damage.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use novacron_model::storage::image::ImageFormat;
use novacron_model::storage::image::descriptor::{self, FILES_MAX};
use tar::{Archive, EntryType};

use super::ovf::{DiskSource, Ovf};
use super::vmdk;

const SECTOR: u64 = 512;
/// The manifest, its signature, and the firmware's variables.
const IGNORED: [&str; 3] = [".mf", ".cert", ".nvram"];

pub struct Ova {
    pub ovf: Ovf,
    /// The bytes of the archive that hold each disk of the descriptor. They are not checked yet.
    pub disks: Vec<Range<u64>>,
}

/// Finds the byte range of each disk in an OVA, so that `qemu-img` can convert it without unpacking
/// the archive. Returns `None` if the file is anything else, is damaged, or has a disk that cannot
/// be converted that way. Errors are dropped, because the caller then unpacks or inspects the file,
/// which reports them.
pub fn find_disks(path: &Path) -> Option<Ova> {
    let file = File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    let mut archive = Archive::new(file);

    let mut ovf = None;
    let mut ranges_by_name = BTreeMap::new();

    // In raw mode, PAX and GNU extension headers are not read into memory. They appear as entries
    // of their own type, so such an archive is left to the caller.
    for (position, entry) in archive.entries_with_seek().ok()?.raw(true).enumerate() {
        let entry = entry.ok()?;
        if position >= FILES_MAX || entry.header().entry_type() != EntryType::Regular {
            return None;
        }

        let name = String::from_utf8(entry.path_bytes().into_owned()).ok()?;
        let start = entry.raw_file_position();
        let size = entry.size();
        let end = start.checked_add(size).filter(|end| *end <= length)?;

        // An OVA starts with its descriptor. The manifest, its signature and the NVRAM file are
        // ignored, and every other entry must be a single-file VMDK.
        if position == 0 {
            ovf = Some(read_ovf(entry, size)?);
        } else if !IGNORED.iter().any(|extension| name.ends_with(extension)) {
            let mut head = Vec::new();
            entry.take(SECTOR).read_to_end(&mut head).ok()?;
            let is_disk = head.starts_with(&vmdk::MAGIC) && size.is_multiple_of(SECTOR);
            let is_duplicate = ranges_by_name.insert(name, start..end).is_some();
            if !is_disk || is_duplicate {
                return None;
            }
        }
    }
    let ovf = ovf?;

    let mut disks = Vec::new();
    for disk in ovf.disks() {
        match disk {
            // A disk that is declared raw stays raw, even if it begins like a VMDK. A blank disk
            // has no entry to convert.
            DiskSource::File(_, Some(ImageFormat::Raw)) | DiskSource::Blank(_) => return None,
            DiskSource::File(name, _) => disks.push(ranges_by_name.get(&name)?.clone()),
        }
    }
    Some(Ova { ovf, disks })
}

/// Parses an entry of `size` bytes, if it is a usable OVF descriptor.
fn read_ovf(entry: impl Read, size: u64) -> Option<Ovf> {
    let mut content = Vec::new();
    entry.take(descriptor::BYTES_MAX).read_to_end(&mut content).ok()?;
    if size > descriptor::BYTES_MAX || !descriptor::is_ovf(&content) {
        return None;
    }

    Ovf::parse(&descriptor::text_of(&content)).ok()
}
