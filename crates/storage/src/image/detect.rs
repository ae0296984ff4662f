//! Detects an image's format from its first bytes, without external programs.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use novacron_model::storage::image::{ImageFormat, descriptor};
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};

use super::compression::Compression;
use super::{foreign, iso, vhdx, vmdk};
use crate::io_error;
use crate::qcow2::{self, Feature, Header};
use crate::qemu_img::Format;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Detected {
    Qcow2(Header),
    /// Any unrecognized content; holds the size rounded up to whole sectors.
    Raw(Bytes),
    /// A single-file VMDK; holds the virtual size.
    Vmdk(Bytes),
    /// Holds the virtual size.
    Vhdx(Bytes),
    /// A disk of another hypervisor, and its virtual size.
    Foreign(Format, Bytes),
    /// A text file that lists the extents of a VMDK disk, or a single-file VMDK with a parent.
    VmdkDescriptor,
    /// An XML file that describes a VM and lists its disks.
    Ovf,
    /// A CD or DVD.
    Iso,
    /// A tar archive.
    Bundle,
    /// A Proxmox backup archive.
    Vma,
}

impl Detected {
    pub fn format(&self) -> ImageFormat {
        match self {
            Self::Qcow2(_) => ImageFormat::Qcow2,
            Self::Raw(_) => ImageFormat::Raw,
            Self::Vmdk(_) | Self::VmdkDescriptor => ImageFormat::Vmdk,
            Self::Foreign(format, _) => match format {
                Format::Qcow2 => ImageFormat::Qcow2,
                Format::Raw => ImageFormat::Raw,
                Format::Vmdk => ImageFormat::Vmdk,
                Format::Vhdx => ImageFormat::Vhdx,
                Format::Vhd => ImageFormat::Vhd,
                Format::Vdi => ImageFormat::Vdi,
                Format::Qed => ImageFormat::Qed,
                Format::Qcow => ImageFormat::Qcow,
                Format::Parallels => ImageFormat::Parallels,
            },
            Self::Ovf => ImageFormat::Ova,
            Self::Vhdx(_) => ImageFormat::Vhdx,
            Self::Iso => ImageFormat::Iso,
            Self::Bundle | Self::Vma => ImageFormat::Bundle,
        }
    }
}

/// Internal snapshots are dropped on import; more than this many suggest an attack or a mistake.
const SNAPSHOTS_MAX: u32 = 100;
const SECTOR: u64 = 512;

/// Unsupported disk formats: offset, magic, name, QEMU's name.
const UNSUPPORTED: [(usize, &[u8], &str, &str); 4] = [
    (0, b"COWD", "VMDK version 3", "vmdk"),
    (0, b"LUKS\xba\xbe", "LUKS", "luks"),
    (0, b"Bochs Virtual HD Image", "Bochs", "bochs"),
    (0, b"#!/bin/sh\n#V2.0 Format", "cloop", "cloop"),
];

/// Unsupported compression: magic, name, the program that unpacks.
const COMPRESSED: [(&[u8], &str, &str); 5] = [
    (b"\x04\x22\x4d\x18", "lz4", "unlz4"),
    (b"\x89LZO\0", "lzop", "lzop -d"),
    (b"PK\x03\x04", "zip", "unzip"),
    (b"7z\xbc\xaf\x27\x1c", "7-Zip", "7z x"),
    (b"Rar!\x1a\x07", "RAR", "unrar x"),
];

/// Files that hold a disk or a part of one, but are none: magic, what it is, what to do.
const NOT_DISKS: [(&[u8], &str, &str); 8] = [
    (b"\xbe\xba\xfe\xca\0\0\0\0", "a VMware snapshot (seSparse)", CONSOLIDATE),
    (b"MSWIM\0\0\0", "a Windows image (WIM)", "apply it to a disk, and import that disk"),
    (b"\0\0\0\0\0\0\0\0\xac\xcb\xba\xf5\x02\0\0\0", "a ZFS send stream", RESTORE_FIRST),
    (b"btrfs-stream\0", "a Btrfs send stream", RESTORE_FIRST),
    (b"rbd diff v", "a Ceph RBD diff", RESTORE_FIRST),
    (b"rbd image v2\n", "a Ceph RBD export of format 2", "export it with --export-format 1"),
    (b"partclone-image", "a Partclone image", RESTORE_FIRST),
    (b"LibvirtQemudSave", "the saved memory of a libvirt domain", "import the domain's disk"),
];
const CONSOLIDATE: &str = "import its descriptor, which is the small .vmdk file that names it";
const RESTORE_FIRST: &str = "restore it with the program that made it, and import the disk";

/// Whether a file's name says that it is a raw disk, which may be compressed.
pub fn is_named_raw(name: &str) -> bool {
    ImageFormat::of_file_name(name).is_some_and(ImageFormat::is_raw)
}

/// Like [`detect`], but does not look into a disk that is known to be raw: its guest may have
/// written anything there.
pub fn detect_unless_raw(path: &Path, is_raw: bool) -> Result<Detected> {
    if !is_raw {
        return detect(path);
    }

    let length = std::fs::metadata(path).map_err(io_error::at(path, "read"))?.len();
    Ok(Detected::Raw(Bytes(length.next_multiple_of(SECTOR))))
}

/// Detects the format of a file, and validates the header of a disk. A known but unsupported format
/// is rejected with an error that names it. Anything unrecognized counts as a raw disk, and any tar
/// archive as a bundle.
pub fn detect(path: &Path) -> Result<Detected> {
    let file = File::open(path).map_err(io_error::at(path, "read"))?;
    let length = file.metadata().map_err(io_error::at(path, "read"))?.len();
    let mut head = [0; 512];
    read_at(&file, &mut head, 0).map_err(io_error::at(path, "read"))?;

    // The foreign formats are VHD, VDI, QED, Parallels and QCOW version 1. They are checked first,
    // because QCOW version 1 has the same magic as qcow2.
    if let Some(format) = foreign::format_of(&head) {
        return Ok(Detected::Foreign(format, foreign::check(format, &head, &file, length)?));
    }
    if head.starts_with(&qcow2::MAGIC) {
        return check_qcow2(&file);
    }
    if is_tar(&head) {
        return Ok(Detected::Bundle);
    }
    if head.starts_with(novacron_import::vma::MAGIC) {
        return Ok(Detected::Vma);
    }
    if head.starts_with(&vmdk::MAGIC) {
        // A VMDK with a parent is a snapshot. It needs other files, as a descriptor does, so it is
        // reported as one. `extents::prepare` then validates the whole chain.
        let parent = descriptor::vmdk_parent(&super::file_set::read_head(path)?)?;
        if parent.is_some() {
            return Ok(Detected::VmdkDescriptor);
        }
        return vmdk::check(&file, length).map(Detected::Vmdk);
    }
    if head.starts_with(vhdx::MAGIC) {
        return vhdx::check(&file, length).map(Detected::Vhdx);
    }

    // Descriptors are text, and have no magic at a fixed offset.
    if descriptor::is_vmdk(&head) {
        return Ok(Detected::VmdkDescriptor);
    }
    let mut text = [0; 4096];
    read_at(&file, &mut text, 0).map_err(io_error::at(path, "read"))?;
    if descriptor::is_ovf(&text) {
        return Ok(Detected::Ovf);
    }

    refuse_unsupported(&head)?;

    // The first 32 KiB of an ISO may hold anything, so check it after the other formats.
    if iso::is_iso(&file).map_err(io_error::at(path, "read"))? {
        iso::check(&file, length)?;
        return Ok(Detected::Iso);
    }

    // A fixed VHD and a DMG are marked only in their last sector.
    let mut tail = [0; 512];
    if length > SECTOR {
        read_at(&file, &mut tail, length - SECTOR).map_err(io_error::at(path, "read"))?;
    }
    if foreign::is_vhd_footer(&tail) {
        let size = foreign::check(Format::Vhd, &tail, &file, length)?;
        return Ok(Detected::Foreign(Format::Vhd, size));
    }
    if tail.starts_with(b"koly") {
        return Err(unsupported("DMG", "dmg"));
    }

    Ok(Detected::Raw(Bytes(length.next_multiple_of(SECTOR))))
}

/// Whether an image with this first sector will probably be kept unchanged.
pub fn is_kept_unconverted(head: &[u8; 512]) -> bool {
    let is_converted = head.starts_with(&vmdk::MAGIC) || head.starts_with(vhdx::MAGIC);
    let is_packed = Compression::of(head).is_some() || foreign::format_of(head).is_some();
    !is_converted && !is_packed && !is_tar(head)
}

fn is_tar(head: &[u8; 512]) -> bool {
    head[257..].starts_with(b"ustar")
}

/// Accepts a qcow2 image that is standalone, unencrypted and not marked as corrupt. The image is
/// untrusted: through a backing file or a data file, it could make QEMU read any file of the host.
fn check_qcow2(file: &File) -> Result<Detected> {
    let header = Header::read(file)?;

    for feature in &header.features {
        let what = match feature {
            Feature::BackingFile => "names a backing file",
            Feature::DataFile => "names an external data file",
            Feature::Encryption => "is encrypted",
            // Dirty bitmaps name no other file, and the import's conversion drops them.
            Feature::Bitmaps => continue,
        };
        return Err(Error::invalid("spec.source", format!("the image {what}"))
            .hint("make a standalone image: qemu-img convert -O qcow2 OLD NEW"));
    }

    if header.corrupt {
        return Err(Error::invalid("spec.source", "the image is marked as corrupt")
            .hint("repair it with `qemu-img check -r all FILE` where it was made"));
    }

    // Internal snapshots are accepted, and the conversion drops them. Only an implausible number is
    // refused, because it suggests a crafted or damaged header.
    if header.snapshots > SNAPSHOTS_MAX {
        let message = format!("the image has {} snapshots inside", header.snapshots);
        return Err(Error::invalid("spec.source", message)
            .hint("make one without: qemu-img convert -O qcow2 OLD NEW"));
    }
    Ok(Detected::Qcow2(header))
}

/// Rejects known kinds of files that would otherwise be imported as raw disks.
fn refuse_unsupported(head: &[u8; 512]) -> Result<()> {
    for (at, magic, name, qemu_name) in UNSUPPORTED {
        if head[at..].starts_with(magic) {
            return Err(unsupported(name, qemu_name));
        }
    }

    if let Some((_, what, hint)) = NOT_DISKS.iter().find(|(magic, ..)| head.starts_with(magic)) {
        let message = format!("the file is {what}, not a disk image");
        return Err(Error::invalid("spec.source", message).hint(*hint));
    }

    // `Compression` has the formats that the import can decompress, and `COMPRESSED` the others.
    if let Some(compression) = Compression::of(head) {
        let message = format!("the image is still compressed with {}", compression.name());
        return Err(Error::invalid("spec.source", message)
            .hint("only one layer of compression is removed; decompress the file once yourself"));
    }
    for (magic, name, program) in COMPRESSED {
        if head.starts_with(magic) {
            return Err(Error::new(Code::Invalid, format!("the image is compressed with {name}"))
                .at("spec.source")
                .hint(format!("unpack it first: {program} FILE")));
        }
    }

    let text = head.trim_ascii_start();
    if [b"<!".as_slice(), b"<htm", b"<HTM", b"<?xml"].iter().any(|tag| text.starts_with(tag)) {
        return Err(Error::invalid("spec.source", "the image is a web page")
            .hint("the link leads to a page about the image, not to the image"));
    }
    Ok(())
}

fn unsupported(name: &str, qemu_name: &str) -> Error {
    Error::invalid("spec.source", format!("the image is a {name} disk, which is not supported"))
        .hint(format!("convert it first: qemu-img convert -f {qemu_name} -O qcow2 OLD NEW"))
}

/// Reads from offset `at`. The part of `buffer` beyond the end of the file stays unchanged.
pub(super) fn read_at(file: &File, buffer: &mut [u8], at: u64) -> io::Result<()> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], at + done as u64)? {
            0 => break,
            n => done += n,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
