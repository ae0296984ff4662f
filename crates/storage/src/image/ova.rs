//! Recognizes an OVA whose disks can be converted without unpacking them, which saves a copy.
//!
//! That is an archive as `VMware` and `VirtualBox` write it: the descriptor, followed by single-file
//! VMDK disks. Any other archive is unpacked, which also reports its damage.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::ops::Range;
use std::path::Path;

use novacron_model::storage::image::descriptor::{self, FILES_MAX};
use tar::{Archive, EntryType};

use novacron_model::storage::image::ImageFormat;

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

pub fn find_disks(path: &Path) -> Option<Ova> {
    let file = File::open(path).ok()?;
    let length = file.metadata().ok()?.len();
    let (mut archive, mut ovf, mut files) = (Archive::new(file), None, BTreeMap::new());
    for (position, entry) in archive.entries_with_seek().ok()?.raw(true).enumerate() {
        let entry = entry.ok().filter(|it| it.header().entry_type() == EntryType::Regular)?;
        let name = String::from_utf8(entry.path_bytes().into_owned()).ok()?;
        let (start, size) = (entry.raw_file_position(), entry.size());
        let end = start.checked_add(size).filter(|end| *end <= length && position < FILES_MAX)?;
        let mut head = Vec::new();
        if position == 0 {
            entry.take(descriptor::BYTES_MAX).read_to_end(&mut head).ok()?;
            let is_ovf = size <= descriptor::BYTES_MAX && descriptor::is_ovf(&head);
            ovf = Some(is_ovf.then(|| Ovf::parse(&descriptor::text_of(&head)))?.ok()?);
        } else if !IGNORED.iter().any(|extension| name.ends_with(extension)) {
            entry.take(SECTOR).read_to_end(&mut head).ok()?;
            let is_disk = head.starts_with(&vmdk::MAGIC) && size.is_multiple_of(SECTOR);
            if !is_disk || files.insert(name, start..end).is_some() {
                return None;
            }
        }
    }
    let ovf = ovf?;
    let disks = ovf.disks().into_iter().map(|disk| match disk {
        DiskSource::File(_, Some(ImageFormat::Raw)) | DiskSource::Blank(_) => None,
        DiskSource::File(name, _) => files.get(&name).cloned(),
    });
    let disks = disks.collect::<Option<_>>()?;
    Some(Ova { ovf, disks })
}
