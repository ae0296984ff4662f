//! Chooses how QEMU accesses a disk's file.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use novacron_driver::Drive;
use novacron_model::Bytes;
use novacron_model::compute::profile::ProfileSpec;
use novacron_model::storage::cluster_size;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_storage::qcow2::device::geometry;
use rustix::fs::{FsWord, statfs};
use serde_json::{Value, json};

use crate::workarounds::Workarounds;
use crate::zero_filter;

/// The limit of a qcow2 disk's L2 cache. QEMU allocates no more than the disk needs, and frees idle
/// entries. It covers 2 TiB of the smallest clusters, and 32 TiB of the largest.
const L2_CACHE_MAX: Bytes = Bytes::mib(256);

/// The types of file systems in statfs(2).
const BCACHEFS_SUPER_MAGIC: FsWord = 0xca45_1a4e;
const BTRFS_SUPER_MAGIC: FsWord = 0x9123_683e;
const ZFS_SUPER_MAGIC: FsWord = 0x2fc1_2fc1;

/// The I/O mode of one disk. The default uses the host's page cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DiskIo {
    /// Bypasses the host's page cache.
    pub direct: bool,
    pub io_uring: bool,
    /// Present for a qcow2 disk whose header could be read.
    pub cluster_size: Option<Bytes>,
    /// The disk gets the [`zero_filter`].
    pub has_zero_filter: bool,
}

impl DiskIo {
    /// Disks on shared storage bypass the page cache, which would hold stale data after the guest
    /// has run on another node.
    pub fn for_drive(drive: &Drive, tuning: Option<&ProfileSpec>) -> Self {
        // A snapshot of a block device would miss the data in the page cache.
        let is_device = matches!(drive.source, DiskSource::Block(_));
        let direct = drive.shared || is_device || tuning.is_some_and(|tuning| tuning.direct_io);
        let io_uring = tuning.is_some_and(|tuning| tuning.io_uring);
        let Some(path) = drive.source.path() else { return Self { direct, ..Self::default() } };

        // QEMU reports an unreadable header.
        let cluster_size = match drive.format {
            DiskFormat::Qcow2 => geometry(path).ok().flatten().map(|found| found.cluster_size),
            DiskFormat::Raw => None,
        };

        let is_safe = is_device || !statfs(path).is_ok_and(|found| needs_cache(found.f_type));
        Self {
            direct: direct && is_safe && supports_direct(path),
            io_uring,
            cluster_size,
            has_zero_filter: false,
        }
    }

    pub fn with_workarounds(self, drive: &Drive, workarounds: Workarounds) -> Self {
        let is_writable_qcow2 = drive.format == DiskFormat::Qcow2 && !drive.read_only;
        Self { has_zero_filter: workarounds.zero_filter && is_writable_qcow2, ..self }
    }

    /// Adds the options to a disk's block node. Returns those of its top node.
    pub fn apply(self, mut block: Value) -> Value {
        if let Some(cluster_size) = self.cluster_size {
            // A flush writes each changed entry whole, which by default is a cluster.
            block["l2-cache-entry-size"] = json!(cluster_size.min(cluster_size::MIN).0);
            block["l2-cache-size"] = json!(L2_CACHE_MAX.0);
        }
        if self.io_uring {
            block["file"]["aio"] = json!("io_uring");
        }
        if self.direct {
            block["cache"] = json!({"direct": true});
            block["file"]["cache"] = json!({"direct": true});
            // The image never changes, and guests share its cached pages. It may also be stored on
            // a file system without direct I/O.
            if block["backing"].is_object() {
                block["backing"]["cache"] = json!({"direct": false});
            }
        }

        if self.has_zero_filter {
            // The largest cluster size is a multiple of every other.
            return zero_filter::wrap(block, self.cluster_size.unwrap_or(cluster_size::MAX));
        }
        block
    }
}

/// A guest may change a buffer while it is being written. With direct I/O, Btrfs then stores a wrong
/// checksum or unequal mirrors (until Linux commits 968f19c5b1b7 and 7c2830f00c3e), and ZFS fails
/// the write (`zfs_vdev_direct_write_verify` in zfs(4)). bcachefs fails a direct write that is not
/// aligned to its blocks (<https://github.com/koverstreet/bcachefs/issues/791>).
///
/// A shared pool is on these only on its NFS server, whose cache the other nodes write through.
fn needs_cache(file_system: FsWord) -> bool {
    matches!(file_system, BCACHEFS_SUPER_MAGIC | BTRFS_SUPER_MAGIC | ZFS_SUPER_MAGIC)
}

/// Some file systems, such as older tmpfs, refuse to open files for direct I/O.
fn supports_direct(path: &Path) -> bool {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn direct_io_does_not_extend_to_the_backing_image() {
        let block =
            DiskIo { direct: true, ..DiskIo::default() }.apply(json!({"file": {}, "backing": {}}));
        assert_eq!(block["file"]["cache"]["direct"], true);
        assert_eq!(block["backing"]["cache"]["direct"], false);
        let raw = DiskIo { direct: true, ..DiskIo::default() }.apply(json!({"file": {}}));
        assert!(raw.get("backing").is_none());
    }

    #[test]
    fn a_file_system_without_direct_io_is_detected() {
        assert!(!supports_direct(Path::new("/proc/version")));
    }

    #[test]
    fn zfs_and_bcachefs_need_the_cache_but_nfs_does_not() {
        assert!(needs_cache(ZFS_SUPER_MAGIC));
        assert!(needs_cache(BCACHEFS_SUPER_MAGIC));
        assert!(!needs_cache(rustix::fs::NFS_SUPER_MAGIC));
    }
}
