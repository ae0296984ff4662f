//! The location of a disk's data on a node. Volume stores return it, and drivers open it.

use std::fmt;
use std::path::{Path, PathBuf};

use super::encryption::VolumeKey;
use super::volume::DiskFormat;
use crate::error::{Error, Result};

/// Where a disk's bytes are stored. A volume keeps its source while a guest uses it, so the source
/// also identifies the disk in that guest. All paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DiskSource {
    /// A regular file.
    File(PathBuf),
    /// A block device, such as a logical volume.
    Block(PathBuf),
    Rbd(RbdImage),
    /// The default export of the NBD server on this Unix socket.
    Nbd(PathBuf),
}

/// An image in a Ceph cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RbdImage {
    pub pool: String,
    pub image: String,
    /// The `ceph.conf` that names the monitors and the keyring.
    pub config: PathBuf,
    /// The Ceph user, without `client.`.
    pub user: String,
}

impl DiskSource {
    /// The path of a source that this host can open: a file or a block device.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File(path) | Self::Block(path) => Some(path),
            Self::Rbd(_) | Self::Nbd(_) => None,
        }
    }

    /// Like [`Self::path`], for operations that support no other source.
    pub fn require_path(&self) -> Result<&Path> {
        let unsupported =
            || Error::unsupported(format!("disk {self} is not a file or a block device"));
        self.path().ok_or_else(unsupported)
    }
}

impl fmt::Display for DiskSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) | Self::Block(path) => write!(f, "{}", path.display()),
            Self::Rbd(RbdImage { pool, image, .. }) => write!(f, "rbd:{pool}/{image}"),
            Self::Nbd(socket) => write!(f, "nbd:unix:{}", socket.display()),
        }
    }
}

/// A disk and its backing image, whether or not a guest has it open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskLayers {
    pub source: DiskSource,
    pub format: DiskFormat,
    pub backing: Option<(DiskSource, DiskFormat)>,
    /// Present if the disk is encrypted. Its backing image never is.
    pub key: Option<VolumeKey>,
}

/// For the file `POOL/volumes/UID.FORMAT`, the directory in which a node creates the claim
/// `VM.EPOCH` before it opens the file. It exists only in a shared pool.
pub fn claims_dir(volume_file: &Path) -> Option<PathBuf> {
    let volumes = volume_file.parent().filter(|dir| dir.ends_with("volumes"))?;
    Some(volumes.with_file_name("epochs").join(volume_file.file_stem()?))
}
