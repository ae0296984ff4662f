//! What the storage itself says about a disk, and the comparison of a copy with its original.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result};
use uuid::Uuid;

use crate::dir::blocking;
use crate::io_error;
use crate::qcow2::{self, Feature, Header, device, luks};

/// The properties of a disk that a copy must keep. They may differ from the volume's spec, for
/// example after a state restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskInfo {
    /// As the guest sees it.
    pub size: Bytes,
    pub snapshots: BTreeSet<Uuid>,
    pub is_encrypted: bool,
    /// The key that was given for the inspection opens the disk.
    pub accepts_key: bool,
}

impl DiskInfo {
    /// Inspects a file or a device, also while a guest writes to it.
    pub async fn read(path: &Path, format: DiskFormat, key: Option<&VolumeKey>) -> Result<Self> {
        let path = path.to_owned();
        let key = key.cloned();
        blocking(move || Self::read_blocking(&path, format, key.as_ref())).await
    }

    fn read_blocking(path: &Path, format: DiskFormat, key: Option<&VolumeKey>) -> Result<Self> {
        let file = device::open(path).map_err(io_error::at(path, "open"))?;
        if format == DiskFormat::Raw {
            let length = device::length(&file).map_err(io_error::at(path, "read"))?;
            return Ok(Self { size: Bytes(length), ..Self::default() });
        }

        let header = Header::read(&file)?;
        let names = qcow2::snapshot_names(&file).map_err(io_error::at(path, "read"))?;
        let snapshots = names.iter().filter_map(|name| name.parse().ok()).collect();

        let is_encrypted = header.features.contains(&Feature::Encryption);
        let accepts_key = match key {
            Some(key) if is_encrypted => match luks::check_key(path, key) {
                Ok(()) => true,
                Err(error) if error.kind() == ErrorKind::InvalidData => false,
                // A failed read says nothing about the key.
                Err(error) => return Err(io_error::from_io(path, "read", &error)),
            },
            _ => false,
        };

        Ok(Self { size: header.virtual_size, snapshots, is_encrypted, accepts_key })
    }

    /// Fails unless `copy` can take this disk's place. Call it before the original is deleted.
    pub fn check_copy(&self, copy: &Self) -> Result<()> {
        // A larger copy is fine: LVM rounds sizes up.
        let difference = if copy.size < self.size {
            format!("has {} instead of {}", copy.size, self.size)
        } else if let Some(lost) = self.snapshots.difference(&copy.snapshots).next() {
            format!("lacks snapshot {lost}")
        } else if self.is_encrypted && !copy.is_encrypted {
            "is not encrypted".to_owned()
        } else if self.accepts_key && !copy.accepts_key {
            "does not open with the volume's key".to_owned()
        } else {
            return Ok(());
        };
        Err(Error::conflict(format!("the disk's copy {difference}, so the original is kept")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_may_be_larger_but_may_lose_nothing() {
        let original = DiskInfo {
            size: Bytes::mib(8),
            snapshots: [Uuid::nil()].into(),
            is_encrypted: true,
            accepts_key: true,
        };
        original.check_copy(&DiskInfo { size: Bytes::mib(12), ..original.clone() }).unwrap();

        for (copy, expected) in [
            (DiskInfo { size: Bytes::mib(4), ..original.clone() }, "instead of"),
            (DiskInfo { snapshots: [Uuid::max()].into(), ..original.clone() }, "lacks snapshot"),
            (DiskInfo { is_encrypted: false, ..original.clone() }, "not encrypted"),
            (DiskInfo { accepts_key: false, ..original.clone() }, "key"),
        ] {
            assert!(original.check_copy(&copy).unwrap_err().message.contains(expected));
        }
    }
}
