//! Writing a new, empty qcow2 disk, with or without a backing file.
//!
//! ```text
//!  cluster 0      1               2               3 …
//!  header         refcount table  refcount block  L1 table, and the LUKS header if it is encrypted
//! ```

use std::fs::File;
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::FileExt;

use novacron_model::storage::cluster_size;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;

use super::{MAGIC, extension, luks};

/// Larger disks would need an L1 table of more than 4 MiB.
pub const SIZE_MAX: Bytes = Bytes(256 << 40);

const CRYPT_LUKS: u32 = 2;
const HEADER_LENGTH: u32 = 104;
const L2_ENTRY_BYTES: u64 = 8;
/// Limit of the format.
const BACKING_NAME_MAX: usize = 1023;

/// The sizes that determine the tables of a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Geometry {
    /// As the guest sees it.
    pub size: Bytes,
    pub cluster_size: Bytes,
}

impl Geometry {
    /// With QEMU's default cluster size.
    pub fn new(size: Bytes) -> Self {
        Self { size, cluster_size: cluster_size::MIN }
    }

    fn l1_entries(self) -> u64 {
        let l2_entries = self.cluster_size.0 / L2_ENTRY_BYTES;
        self.size.0.div_ceil(l2_entries * self.cluster_size.0)
    }
}

/// Writes into an empty file. `size` is a multiple of 512; a relative `backing` name is relative
/// to the file's own folder.
pub fn create(file: &File, size: Bytes, backing: Option<(&str, DiskFormat)>) -> Result<()> {
    create_with_key(file, Geometry::new(size), backing, None)
}

/// Writes an empty qcow2 disk into an empty file, without syncing. `backing` is the name and the
/// format of its backing file. With a key, the disk is encrypted, and a LUKS header follows its
/// tables.
pub fn create_with_key(
    file: &File,
    geometry: Geometry,
    backing: Option<(&str, DiskFormat)>,
    key: Option<&VolumeKey>,
) -> Result<()> {
    let Geometry { size, cluster_size: Bytes(cluster_bytes) } = geometry;
    let invalid = |message: &str| Error::new(ErrorKind::InvalidInput, message);
    if size > SIZE_MAX || !size.0.is_multiple_of(512) {
        return Err(invalid("not a size for a qcow2 disk"));
    }
    if backing.is_some_and(|(name, _)| name.len() > BACKING_NAME_MAX) {
        return Err(invalid("the backing file's path is longer than qcow2 can hold"));
    }

    // The header, the refcount table and its one block take a cluster each. The L1 table follows.
    let l1_clusters = (geometry.l1_entries() * 8).div_ceil(cluster_bytes);
    let mut cluster_count = 3 + l1_clusters;
    let tables_end = cluster_count * cluster_bytes;
    let luks_at = key.map(|_| tables_end);
    if let Some(key) = key {
        luks::format(file, tables_end, key)?;
        cluster_count += luks::LENGTH.div_ceil(cluster_bytes);
    }
    debug_assert!(
        cluster_count <= cluster_bytes / 2,
        "one block of 16-bit refcounts covers the clusters"
    );

    // Each of these clusters is referenced once.
    let refcounts =
        1_u16.to_be_bytes().repeat(usize::try_from(cluster_count).map_err(Error::other)?);
    let refcount_table_at = cluster_bytes;
    let refcount_block_at = 2 * cluster_bytes;
    file.write_all_at(&header(geometry, backing, luks_at), 0)?;
    file.write_all_at(&refcount_block_at.to_be_bytes(), refcount_table_at)?;
    file.write_all_at(&refcounts, refcount_block_at)?;

    // The L1 table of an empty disk is all zeros, so it needs no write.
    file.set_len(cluster_count * cluster_bytes)
}

/// Encodes a version 3 header, followed by its extensions and the backing file's name. `luks_at` is
/// the offset of the LUKS header, if the disk is encrypted.
fn header(
    geometry: Geometry,
    backing: Option<(&str, DiskFormat)>,
    luks_at: Option<u64>,
) -> Vec<u8> {
    let Geometry { size, cluster_size: Bytes(cluster_bytes) } = geometry;
    let crypt_method = if luks_at.is_some() { CRYPT_LUKS } else { 0 };
    let extensions = extensions(backing.map(|(_, format)| format), luks_at);
    let name = backing.map_or("", |(name, _)| name).as_bytes();
    let name_at = if name.is_empty() { 0 } else { HEADER_LENGTH as usize + extensions.len() };

    // The conversions to `u32` cannot fail: the caller has limited the name and the disk's size.
    let mut out = Vec::with_capacity(name_at + name.len());
    out.extend(MAGIC);
    out.extend(3_u32.to_be_bytes()); // version
    out.extend((name_at as u64).to_be_bytes());
    out.extend(u32::try_from(name.len()).unwrap_or(0).to_be_bytes());
    out.extend(cluster_bytes.ilog2().to_be_bytes());
    out.extend(size.0.to_be_bytes());
    out.extend(crypt_method.to_be_bytes());

    out.extend(u32::try_from(geometry.l1_entries()).unwrap_or(0).to_be_bytes());
    out.extend((3 * cluster_bytes).to_be_bytes()); // L1 table
    out.extend(cluster_bytes.to_be_bytes()); // refcount table
    out.extend(1_u32.to_be_bytes()); // its clusters
    out.extend([0; 4 + 8]); // no snapshots

    out.extend([0; 3 * 8]); // no incompatible, compatible or autoclear features
    out.extend(4_u32.to_be_bytes()); // refcounts of 2^4 bits
    out.extend(HEADER_LENGTH.to_be_bytes());

    out.extend(extensions);
    out.extend(name);
    out
}

/// Encodes the header extensions. Each has a type, a length, and data padded to eight bytes.
fn extensions(backing: Option<DiskFormat>, luks_at: Option<u64>) -> Vec<u8> {
    let mut out = Vec::new();
    if let Some(format) = backing {
        let name = format.as_str().as_bytes();
        out.extend(extension::BACKING_FORMAT.to_be_bytes());
        out.extend(u32::try_from(name.len()).unwrap_or(0).to_be_bytes());
        out.extend(name);
        out.resize(out.len().next_multiple_of(8), 0);
    }

    if let Some(offset) = luks_at {
        out.extend(extension::ENCRYPTION.to_be_bytes());
        out.extend(16_u32.to_be_bytes());
        out.extend(offset.to_be_bytes());
        out.extend(luks::LENGTH.to_be_bytes());
    }

    out.extend(extension::END.to_be_bytes());
    out.extend(0_u32.to_be_bytes());
    out
}
