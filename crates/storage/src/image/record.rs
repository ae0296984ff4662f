//! The metadata record that a pool stores next to an image's files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use novacron_model::storage::image::{ImageFormat, ImageKind, ImageMachine};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use novacron_model::{Error, Name, Result};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::bundle::{self, Bundle};
use super::{CD, CONTAINER, ReceivedSource};
use crate::{BackingImage, DirPool, io_error};
use novacron_model::compute::guest::Boot;

const FILE: &str = "image.json";
const FORMAT: u32 = 1;

/// The unit of `st_blocks` on every file system.
const BLOCK: u64 = 512;

/// The files and metadata of a ready image, as machines and volumes need them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageFiles {
    pub kind: ImageKind,
    /// The source's format; `None` if an older version imported the image.
    pub format: Option<ImageFormat>,
    /// The disk space that the image's files use.
    pub stored: Bytes,
    /// Lower-case hex SHA-256 of the source; empty if it has yet to be computed from the unchanged
    /// source file.
    pub sha256: String,
    /// Bytes of the source as it arrived.
    pub size: Bytes,
    /// Zero where there is no disk.
    pub virtual_size: Bytes,
    /// The OS that a bundle declares; empty for a disk.
    pub os: String,
    /// The backing disk for volumes of this image; the first one if there are several.
    pub disk: Option<BackingImage>,
    /// All disks of a whole VM.
    pub disks: BTreeMap<Name, BackingImage>,
    /// The VM configuration of a whole-VM bundle.
    pub machine: Option<ImageMachine>,
    /// The ISO file, which machines use directly.
    pub iso: Option<PathBuf>,
    /// The tar file of a container image.
    pub archive: Option<PathBuf>,
    /// The disk or ISO is the unchanged source file. Not recorded by older versions.
    pub unconverted: bool,
    /// The UEFI variables and TPM state of a whole VM.
    pub firmware: Option<PathBuf>,
    pub boot: Boot,
}

impl ImageFiles {
    /// Returns the image's files if it is published in the pool.
    pub fn open(pool: &DirPool, image: Uuid) -> Result<Option<Self>> {
        // An image that counts as missing is imported again, and deleted if that fails.
        let dir = pool.image_path(image);
        if !crate::dir::files::exists(&dir)? {
            return Ok(None);
        }
        Self::read(&dir).map(Some)
    }

    /// Reads the record in an image's directory.
    pub(super) fn read(dir: &Path) -> Result<Self> {
        let path = dir.join(FILE);
        let text = fs::read(&path).map_err(io_error::at(&path, "read"))?;
        let record: Record = novacron_model::json::from_bytes(&text).map_err(|error| {
            Error::internal(format!("{} is damaged: {error}", path.display()))
                .hint("remove the image and import it again")
        })?;

        let stored = allocated_size(dir).map_err(io_error::at(dir, "read"))?;
        Ok(ImageFiles { stored, ..record.into_files(dir) })
    }
}

/// The allocated size of the files in `dir`, excluding holes.
fn allocated_size(dir: &Path) -> std::io::Result<Bytes> {
    let mut blocks = 0;
    for entry in fs::read_dir(dir)? {
        blocks += entry?.metadata()?.blocks();
    }
    Ok(Bytes(blocks * BLOCK))
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Record {
    format: u32,
    kind: ImageKind,
    #[serde(default)]
    source: Option<ImageFormat>,
    /// Replaces `source` for formats that older nodes, which receive copies, cannot read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    newer_source: Option<ImageFormat>,
    pub sha256: String,
    size: Bytes,
    virtual_size: Bytes,
    /// The disk's format. Records without it date from when qcow2 was the only format.
    #[serde(default = "qcow2")]
    disk: DiskFormat,
    /// The format of each disk of a whole VM.
    #[serde(default)]
    disks: Vec<DiskFormat>,
    #[serde(default)]
    os: String,
    #[serde(default)]
    kernel: Option<Kernel>,
    #[serde(default)]
    machine: Option<ImageMachine>,
    #[serde(default, rename = "as_it_came")]
    pub unconverted: bool,
}

fn qcow2() -> DiskFormat {
    DiskFormat::Qcow2
}

/// A disk produced by an import.
#[derive(Debug, Clone, Copy)]
pub struct Disk {
    pub format: DiskFormat,
    /// The virtual size.
    pub size: Bytes,
    /// The disk is the unchanged source file.
    pub unconverted: bool,
}

/// A disk's file in the image's folder; the disks of a whole VM have names.
pub fn disk_file(name: Option<&Name>, format: DiskFormat) -> String {
    let format = format.as_str();
    match name {
        Some(name) => format!("disk-{name}.{format}"),
        None => format!("disk.{format}"),
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Kernel {
    initrd: bool,
    cmdline: String,
}

impl Record {
    /// Creates the record of a disk image; [`Record::set_bundle`] or [`Record::set_iso`] changes
    /// the kind.
    pub fn new(received: &ReceivedSource) -> Self {
        Self {
            format: FORMAT,
            kind: ImageKind::Disk,
            source: None,
            newer_source: None,
            sha256: received.sha256.clone(),
            size: received.size,
            virtual_size: Bytes(0),
            disk: qcow2(),
            disks: Vec::new(),
            os: String::new(),
            kernel: None,
            machine: None,
            unconverted: false,
        }
    }

    pub fn set_format(&mut self, source: ImageFormat) {
        if source.predates_version_4() {
            self.source = Some(source);
        } else {
            self.newer_source = Some(source);
        }
    }

    /// Records the disks in bundle order. By default, volumes are backed by the first.
    pub fn set_disks(&mut self, disks: &[Disk]) {
        if let Some(first) = disks.first() {
            self.virtual_size = first.size;
            self.disk = first.format;
        }
        self.disks = disks.iter().map(|disk| disk.format).collect();
    }

    pub fn set_bundle(&mut self, bundle: Bundle) {
        self.kind = ImageKind::Bundle;
        self.os = bundle.os;
        let kernel = bundle.kernel;
        self.kernel =
            kernel.map(|kernel| Kernel { initrd: kernel.initrd, cmdline: kernel.cmdline });
        self.machine = bundle.machine;
    }

    pub fn set_iso(&mut self) {
        self.kind = ImageKind::Iso;
    }

    pub fn set_container(&mut self) {
        self.kind = ImageKind::Container;
        self.source = None;
        self.newer_source = Some(ImageFormat::Oci);
    }

    pub fn write(&self, dir: &Path) -> Result<()> {
        let path = dir.join(FILE);
        let text = serde_json::to_vec(self)
            .map_err(|error| Error::internal(format!("an image's record: {error}")))?;
        fs::write(&path, text).map_err(io_error::at(&path, "write"))
    }

    /// The disks of a whole VM in `dir`, in bundle order. Empty for any other image.
    fn named_disks(&self, dir: &Path) -> Vec<(Name, BackingImage)> {
        let Some(machine) = &self.machine else { return Vec::new() };

        let mut disks = Vec::new();
        for (index, disk) in machine.disks.iter().enumerate() {
            let format = self.disks.get(index).copied().unwrap_or(self.disk);
            let path = dir.join(disk_file(Some(&disk.name), format));
            disks.push((disk.name.clone(), BackingImage { path, format }));
        }
        disks
    }

    /// Turns an image's stored metadata into a description with the paths of its files in `dir`.
    /// `stored`, their disk space, is left at zero for the caller to measure.
    fn into_files(self, dir: &Path) -> ImageFiles {
        let disks = self.named_disks(dir);

        // The default disk is the backing file for volumes of this image: the first of a whole VM's
        // named disks, or else the image's only disk, which has no name.
        let is_diskless = self.virtual_size == Bytes(0);
        let default_disk = if is_diskless {
            None
        } else if let Some((_, first)) = disks.first() {
            Some(first.clone())
        } else {
            Some(BackingImage { path: dir.join(disk_file(None, self.disk)), format: self.disk })
        };

        let boot = match self.kernel {
            None => Boot::Firmware,
            Some(kernel) => Boot::Kernel {
                kernel: dir.join(bundle::KERNEL),
                initrd: kernel.initrd.then(|| dir.join(bundle::INITRD)),
                cmdline: kernel.cmdline,
            },
        };

        ImageFiles {
            kind: self.kind,
            // Formats that older nodes cannot parse are stored in a field of their own.
            format: self.source.or(self.newer_source),
            stored: Bytes(0),
            sha256: self.sha256,
            size: self.size,
            virtual_size: self.virtual_size,
            os: self.os,
            disk: default_disk,
            disks: disks.into_iter().collect(),
            machine: self.machine,
            iso: (self.kind == ImageKind::Iso).then(|| dir.join(CD)),
            archive: (self.kind == ImageKind::Container).then(|| dir.join(CONTAINER)),
            unconverted: self.unconverted,
            // The record does not say whether the bundle had a firmware file.
            firmware: Some(dir.join(bundle::FIRMWARE)).filter(|path| path.exists()),
            boot,
        }
    }
}
