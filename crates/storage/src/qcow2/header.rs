//! Parses and validates an untrusted qcow2 header.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::super::io_error;
use super::snapshot_size::u32_at;
use super::{extension, field};

pub const MAGIC: [u8; 4] = *b"QFI\xfb";

/// Length of a version 2 header, and of what both versions have in common.
const V2_HEADER_BYTES: usize = 72;
/// Length of a version 3 header without its optional fields.
const V3_HEADER_BYTES: u32 = 104;
/// QEMU's limits (`block/qcow2.h`): a 32 MiB L1 table, an 8 MiB refcount table.
pub(super) const L1_BYTES_MAX: u64 = 32 << 20;
const REFCOUNT_TABLE_BYTES_MAX: u64 = 8 << 20;
pub(super) const SNAPSHOTS_MAX: u32 = 65_536;

const DIRTY: u64 = 1 << 0;
const CORRUPT: u64 = 1 << 1;
const DATA_FILE: u64 = 1 << 2;
const COMPRESSION: u64 = 1 << 3;
pub(super) const EXTENDED_L2: u64 = 1 << 4;

/// The relevant fields of a header that was checked for consistency with itself and the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    pub version: u32,
    pub virtual_size: Bytes,
    pub cluster_size: Bytes,
    /// It has extended L2 entries, as the large volumes of release 0.4.0 do.
    pub has_subclusters: bool,
    /// It was not closed properly; its reference counts may be wrong.
    pub dirty: bool,
    /// QEMU has found its tables damaged.
    pub corrupt: bool,
    pub snapshots: u32,
    /// Features beyond an ordinary disk. An image may have none of them.
    pub features: Vec<Feature>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// The header names a backing file.
    BackingFile,
    /// The header names an external data file.
    DataFile,
    Encryption,
    /// Dirty bitmaps; harmless.
    Bitmaps,
}

impl Header {
    /// Reads the header. Rejects one that QEMU would not accept or that points outside the file.
    pub fn read(file: &File) -> Result<Self> {
        let length = super::device::length(file).map_err(|error| io_error::unreadable(&error))?;
        let mut bytes = [0; V3_HEADER_BYTES as usize];
        let bytes_read =
            read_up_to(file, &mut bytes, 0).map_err(|error| io_error::unreadable(&error))?;
        if bytes_read < V2_HEADER_BYTES || bytes[..4] != MAGIC {
            return Err(damaged_header("it is too short for one"));
        }

        let fields = Fields(&bytes);
        let version = fields.u32(field::VERSION);
        if !(2..=3).contains(&version) {
            return Err(damaged_header(&format!("version {version} is unknown")));
        }
        if version == 3 && bytes_read < bytes.len() {
            return Err(damaged_header("it is too short for version 3"));
        }
        fields.check_layout(version, length)?;

        let incompatible = fields.incompatible_features();
        let unknown = incompatible & !(DIRTY | CORRUPT | DATA_FILE | COMPRESSION | EXTENDED_L2);
        if unknown != 0 {
            return Err(damaged_header(&format!("feature bits {unknown:#x} are unknown")));
        }

        // A feature may show in the fixed fields, or in the header extensions that follow them.
        let cluster_size = 1_u64 << fields.u32(field::CLUSTER_BITS);
        let header_end = if version == 3 {
            u64::from(fields.u32(field::HEADER_LENGTH))
        } else {
            V2_HEADER_BYTES as u64
        };
        let mut features = fields.features();
        scan_extensions(file, header_end, cluster_size, &mut features)?;

        Ok(Self {
            version,
            virtual_size: Bytes(fields.u64(field::SIZE)),
            cluster_size: Bytes(cluster_size),
            has_subclusters: incompatible & EXTENDED_L2 != 0,
            dirty: incompatible & DIRTY != 0,
            corrupt: incompatible & CORRUPT != 0,
            snapshots: fields.u32(field::NB_SNAPSHOTS),
            features,
        })
    }

    /// Whether this is an ordinary disk that can be used without conversion.
    pub fn is_plain(&self) -> bool {
        !self.dirty && !self.corrupt && self.snapshots == 0 && self.features.is_empty()
    }
}

/// Rejects a volume whose header would make root open another file: an external data file, or a
/// backing file. An attacker who controls a guest's QEMU can write such a header. A missing file
/// passes; the program that opens it reports the error.
///
/// With `may_name_backing_file`, any backing file passes. The caller must then override the name
/// with that of the volume's base image, or keep QEMU from opening it.
pub fn check_external_files(
    (path, format): (&Path, DiskFormat),
    may_name_backing_file: bool,
) -> Result<()> {
    if format != DiskFormat::Qcow2 {
        return Ok(());
    }

    let mut bytes = [0; V3_HEADER_BYTES as usize];
    if let Err(error) = File::open(path).and_then(|file| read_up_to(&file, &mut bytes, 0))
        && error.kind() != io::ErrorKind::NotFound
    {
        // A failed read must not pass: QEMU's own read of the unchecked header might succeed.
        let message = format!("cannot read {}: {error}", path.display());
        return Err(Error::unavailable(message).with_source(error));
    }

    // A missing file has left the buffer zeroed. QEMU does not open a file without the magic as
    // qcow2.
    if bytes[..4] != MAGIC {
        return Ok(());
    }

    let features = Fields(&bytes).features();
    let names_data_file = features.contains(&Feature::DataFile);
    let names_backing_file = features.contains(&Feature::BackingFile);
    if names_data_file || (names_backing_file && !may_name_backing_file) {
        let message = format!("{} names another file that it was not created with", path.display());
        return Err(Error::conflict(message)
            .hint("its guest may have compromised QEMU; do not use the volume"));
    }
    Ok(())
}

/// The header's numbers by their offset; all big-endian.
struct Fields<'a>(&'a [u8; V3_HEADER_BYTES as usize]);

impl Fields<'_> {
    fn u32(&self, at: usize) -> u32 {
        let mut bytes = [0; 4];
        bytes.copy_from_slice(&self.0[at..at + 4]);
        u32::from_be_bytes(bytes)
    }

    fn u64(&self, at: usize) -> u64 {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.0[at..at + 8]);
        u64::from_be_bytes(bytes)
    }

    /// Version 2 has no feature bits.
    fn incompatible_features(&self) -> u64 {
        if self.u32(field::VERSION) > 2 { self.u64(field::INCOMPATIBLE_FEATURES) } else { 0 }
    }

    /// Checks that the sizes are possible, and that the tables lie in a file of `length` bytes.
    /// QEMU supports clusters of 512 bytes to 2 MiB, and refcounts of up to 64 bits (order 6).
    fn check_layout(&self, version: u32, length: u64) -> Result<()> {
        let cluster_bits = self.u32(field::CLUSTER_BITS);
        if !(9..=21).contains(&cluster_bits) {
            return Err(damaged_header(&format!(
                "clusters of 2^{cluster_bits} bytes are impossible"
            )));
        }
        let cluster_size = 1_u64 << cluster_bits;

        // Version 2 has no length field, so it gets a value that passes: the minimum of version 3.
        let header_length =
            if version == 3 { self.u32(field::HEADER_LENGTH) } else { V3_HEADER_BYTES };
        if !(V3_HEADER_BYTES..=4096).contains(&header_length)
            || u64::from(header_length) > cluster_size
        {
            return Err(damaged_header(&format!("its length of {header_length} is invalid")));
        }
        if version == 3 && self.u32(field::REFCOUNT_ORDER) > 6 {
            return Err(damaged_header("its reference counts are too wide"));
        }

        let virtual_size = self.u64(field::SIZE);
        if virtual_size == 0 {
            return Err(damaged_header("the disk is empty"));
        }
        if self.u32(field::NB_SNAPSHOTS) > SNAPSHOTS_MAX {
            return Err(damaged_header("it has too many snapshots"));
        }

        // Each L1 entry maps one cluster of L2 entries, and each of those maps one cluster of data.
        let l1_entries = u64::from(self.u32(field::L1_SIZE));
        let has_subclusters = self.incompatible_features() & EXTENDED_L2 != 0;
        let l2_entry_bytes = if has_subclusters { 16 } else { 8 };
        let covered =
            l1_entries.saturating_mul(cluster_size / l2_entry_bytes).saturating_mul(cluster_size);
        if covered < virtual_size {
            return Err(damaged_header("its L1 table is too small for the disk"));
        }

        let at = self.u64(field::L1_TABLE_OFFSET);
        check_table("L1 table", at, l1_entries * 8, L1_BYTES_MAX, cluster_size, length)?;

        let at = self.u64(field::REFCOUNT_TABLE_OFFSET);
        let refcount_bytes = u64::from(self.u32(field::REFCOUNT_TABLE_CLUSTERS)) * cluster_size;
        check_table(
            "refcount table",
            at,
            refcount_bytes,
            REFCOUNT_TABLE_BYTES_MAX,
            cluster_size,
            length,
        )
    }

    /// The features that the fixed fields show.
    fn features(&self) -> Vec<Feature> {
        let mut found = Vec::new();
        if self.u64(field::BACKING_FILE_OFFSET) != 0 || self.u32(field::BACKING_FILE_SIZE) != 0 {
            found.push(Feature::BackingFile);
        }
        if self.incompatible_features() & DATA_FILE != 0 {
            found.push(Feature::DataFile);
        }
        if self.u32(field::CRYPT_METHOD) != 0 {
            found.push(Feature::Encryption);
        }
        found
    }
}

fn check_table(name: &str, at: u64, bytes: u64, max: u64, cluster: u64, length: u64) -> Result<()> {
    let has_valid_size = (1..=max).contains(&bytes);
    let is_aligned = at != 0 && at.is_multiple_of(cluster);
    let is_inside_file = at.checked_add(bytes).is_some_and(|end| end <= length);
    if !has_valid_size || !is_aligned || !is_inside_file {
        return Err(damaged_header(&format!("its {name} is not where it should be")));
    }
    Ok(())
}

/// Adds the features that the header extensions from offset `at` show to `found`, and skips all
/// other extensions. The list ends with an end marker, with the file, or with the first cluster.
fn scan_extensions(
    file: &File,
    mut at: u64,
    cluster_size: u64,
    found: &mut Vec<Feature>,
) -> Result<()> {
    while at + 8 <= cluster_size {
        let mut bytes = [0; 8];
        if read_up_to(file, &mut bytes, at).map_err(|error| io_error::unreadable(&error))? < 8 {
            break;
        }

        // An extension has a type, a length, and data that is padded to eight bytes.
        let kind = u32_at(&bytes, 0);
        let length = u64::from(u32_at(&bytes, 4));
        let feature = match kind {
            extension::END => break,
            extension::DATA_FILE => Some(Feature::DataFile),
            extension::ENCRYPTION => Some(Feature::Encryption),
            extension::BITMAPS => Some(Feature::Bitmaps),
            _ => None,
        };
        if let Some(feature) = feature
            && !found.contains(&feature)
        {
            found.push(feature);
        }

        at += 8 + length.next_multiple_of(8);
        if at > cluster_size {
            return Err(damaged_header("its extensions leave the first cluster"));
        }
    }
    Ok(())
}

fn read_up_to(file: &File, buffer: &mut [u8], at: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match file.read_at(&mut buffer[done..], at + done as u64)? {
            0 => break,
            n => done += n,
        }
    }
    Ok(done)
}

fn damaged_header(what: &str) -> Error {
    Error::invalid("spec.source", format!("the image's qcow2 header is damaged: {what}"))
        .hint("check the file with `qemu-img check FILE` where it was made")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_header_does_not_pass_the_check() {
        let directory = tempfile::tempdir().unwrap();
        let check = |path: &Path| check_external_files((path, DiskFormat::Qcow2), true);

        check(&directory.path().join("missing")).unwrap();
        check(directory.path()).unwrap_err();
    }
}
