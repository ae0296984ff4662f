//! The cluster size of qcow2 volumes.
//!
//! QEMU pauses a guest while it changes the refcount of every cluster for a snapshot, and copies a
//! whole cluster at the first write to it afterwards. So only large volumes get large clusters.
//! Decision 38 has the trade-off.

use super::volume::{DiskFormat, VolumeSpec};
use crate::{Bytes, Error, Result};

/// QEMU's default, and that of a volume whose spec names none.
pub const MIN: Bytes = Bytes(64 << 10);
/// The limit of the format.
pub const MAX: Bytes = Bytes::mib(2);

/// A new volume has at most this many clusters, as far as [`MAX`] allows.
const DEFAULT_CLUSTERS: u64 = 1 << 22;
/// About how many clusters QEMU adds to or removes from a snapshot per second.
pub const SNAPSHOT_CLUSTERS_PER_SECOND: u64 = 3 << 20;
/// The expected pause from which a volume has a warning.
const WARNING_SECONDS: u64 = 3;

/// The cluster size for a new volume of this size.
pub fn recommended(size: Bytes) -> Bytes {
    Bytes(size.0.div_ceil(DEFAULT_CLUSTERS).next_power_of_two()).clamp(MIN, MAX)
}

pub fn check(cluster_size: Bytes, field: &str) -> Result<()> {
    if cluster_size.0.is_power_of_two() && (MIN..=MAX).contains(&cluster_size) {
        return Ok(());
    }
    let message = format!("the cluster size must be a power of two from {MIN} to {MAX}");
    Err(Error::invalid(field, message))
}

impl VolumeSpec {
    /// The cluster size of the volume's disk, unless that is raw.
    pub fn qcow2_cluster_size(&self) -> Option<Bytes> {
        (self.format == DiskFormat::Qcow2).then(|| self.cluster_size.unwrap_or(MIN))
    }

    /// The warning for a volume whose snapshots can pause its guest noticeably.
    pub(super) fn snapshot_warning(&self) -> Option<String> {
        let cluster_size = self.qcow2_cluster_size()?;
        let seconds = self.size.0.checked_div(cluster_size.0)? / SNAPSHOT_CLUSTERS_PER_SECOND;
        if seconds < WARNING_SECONDS {
            return None;
        }

        let pause = format!(
            "when the volume is full, creating or deleting a snapshot pauses its guest for about \
             {seconds} s"
        );
        let better = recommended(self.size);
        if better <= cluster_size {
            return Some(pause);
        }
        Some(format!(
            "{pause}; to shorten that, move it to another pool with a cluster size of {better}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_grow_with_the_volume() {
        let kib = [0, 256, 257, 1024, 4096, 65_536].map(|gib| recommended(Bytes::gib(gib)).0 >> 10);
        assert_eq!(kib, [64, 64, 128, 256, 1024, 2048]);
    }
}
