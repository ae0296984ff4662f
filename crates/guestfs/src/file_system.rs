//! The common interface of the file systems, and how each is recognized.

mod ext4;
mod fat;
mod ntfs;
mod xfs;

use std::fmt::Display;
use std::io::{self, Write};

use novacron_model::backup::files::FileKind;
use novacron_model::{Code, Error, Result, Time};

use crate::disk::Region;

const COPY_BYTES: usize = 256 << 10;

/// The names from the root of a file system to a file.
pub(crate) type Path = [Vec<u8>];

#[derive(Debug, Clone)]
pub(crate) struct Metadata {
    pub kind: FileKind,
    pub size: u64,
    pub modified: Option<Time>,
    /// Permission bits.
    pub mode: u32,
    pub owner: (u32, u32),
    /// The target of a symbolic link.
    pub target: Option<Vec<u8>>,
    /// Why its content cannot be read.
    pub refusal: Option<&'static str>,
}

impl Metadata {
    /// With the defaults for a file system that has no Unix permissions.
    pub fn new(kind: FileKind, size: u64) -> Self {
        let mode = if kind == FileKind::Directory { 0o755 } else { 0o644 };
        Self { kind, size, modified: None, mode, owner: (0, 0), target: None, refusal: None }
    }
}

pub(crate) trait FileSystem {
    /// Does not follow a symbolic link at the end of the path.
    fn metadata(&mut self, path: &Path) -> Result<Metadata>;
    /// The names in a directory, in any order.
    fn names(&mut self, path: &Path) -> Result<Vec<Vec<u8>>>;
    fn copy(&mut self, path: &Path, to: &mut dyn Write) -> Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Ext4,
    Xfs,
    Ntfs,
    Fat,
    /// Recognized, but not read.
    Other(&'static str),
}

/// The offset and the bytes that identify each format.
const MAGICS: [(u64, &[u8], Format); 9] = [
    (0, b"LUKS\xba\xbe", Format::Other("LUKS")),
    (3, b"-FVE-FS-", Format::Other("BitLocker")),
    (0, b"XFSB", Format::Xfs),
    (3, b"NTFS    ", Format::Ntfs),
    (82, b"FAT32   ", Format::Fat),
    (54, b"FAT1", Format::Fat),
    (1080, b"\x53\xef", Format::Ext4),
    (65600, b"_BHRfS_M", Format::Other("Btrfs")),
    (4086, b"SWAPSPACE2", Format::Other("swap")),
];

impl Format {
    pub fn of(region: &Region) -> Result<Option<Self>> {
        for (offset, magic, format) in MAGICS {
            if region.has(offset, magic).map_err(unreadable)? {
                return Ok(Some(format));
            }
        }
        Ok(None)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "XFS",
            Self::Ntfs => "NTFS",
            Self::Fat => "FAT",
            Self::Other(name) => name,
        }
    }

    pub fn open(self, region: Region) -> Result<Box<dyn FileSystem>> {
        Ok(match self {
            Self::Ext4 => Box::new(ext4::open(region)?),
            Self::Xfs => Box::new(xfs::open(region)?),
            Self::Ntfs => Box::new(ntfs::open(region)?),
            Self::Fat => Box::new(fat::open(region)?),
            Self::Other(name) => return Err(unsupported(&format!("{name} cannot be browsed"))),
        })
    }
}

/// The agent adds a hint that names the backup.
pub(crate) fn unsupported(reason: &str) -> Error {
    Error::conflict(reason)
}

pub(crate) fn unreadable(error: impl Display) -> Error {
    unsupported(&format!("the file system cannot be read: {error}"))
}

pub(crate) fn not_found() -> Error {
    Error::new(Code::NotFound, "the backup has no such file or directory").at("path")
}

/// The path as Unix writes it.
fn absolute(path: &Path) -> Vec<u8> {
    [b"/".as_slice(), &path.join(&b'/')].concat()
}

/// Copies until `read` returns no more bytes.
fn copy_from(mut read: impl FnMut(&mut [u8]) -> Result<usize>, to: &mut dyn Write) -> Result<()> {
    let mut buffer = vec![0; COPY_BYTES];
    loop {
        match read(&mut buffer)? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length]).map_err(not_written)?,
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub(crate) fn not_written(error: io::Error) -> Error {
    Error::unavailable(format!("the download was interrupted: {error}"))
}
