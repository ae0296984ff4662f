//! The volumes of a pool, and the capabilities that only some kinds of pool have.

use std::io;
use std::path::Path;

use async_trait::async_trait;
use novacron_base::task::spawn_blocking;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::qcow2::luks;
use novacron_storage::{DiskInfo, ReceiveMode};
use uuid::Uuid;

use super::{
    ByteStream, Claim, Content, CopySource, PoolExportRequest, PoolVolumeRequest, Progress,
};

/// Whether a guest that an I/O error has paused can continue with a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum IoRecovery {
    /// The pool cannot tell; an operator must resume the guest.
    #[default]
    Manual,
    Waiting,
    /// The volume is reachable and has room. Its device now has this size.
    Ready {
        capacity: Bytes,
    },
}

/// Stores volumes by uid. Every `ensure` and `delete` is idempotent.
#[async_trait]
pub trait VolumeStore: Send + Sync {
    /// Creates the volume; an existing one is left unchanged.
    async fn ensure_volume(&self, volume: &PoolVolumeRequest) -> Result<()>;

    /// Where the volume's data is; an error if the data is missing.
    async fn source(&self, uid: Uuid, format: DiskFormat) -> Result<DiskSource>;

    /// Whether the volume's data exists. Fails if the storage cannot be read.
    async fn exists(&self, uid: Uuid, format: DiskFormat) -> Result<bool>;

    /// Reads what a copy of the volume must keep, also while a guest uses it.
    async fn inspect(
        &self,
        uid: Uuid,
        format: DiskFormat,
        key: Option<&VolumeKey>,
    ) -> Result<DiskInfo> {
        DiskInfo::read(self.source(uid, format).await?.require_path()?, format, key).await
    }

    /// Grows a block device, or another volume that no guest uses, to at least `size`; returns the
    /// new size.
    async fn grow_volume(
        &self,
        uid: Uuid,
        format: DiskFormat,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<Bytes>;

    /// Fails unless the key opens an encrypted disk.
    async fn check_key(&self, disk: &DiskSource, key: VolumeKey) -> Result<()> {
        with_luks_header(disk, "decrypt", move |path| luks::check_key(path, &key)).await
    }

    /// Makes `new` open an encrypted disk too, also while a guest uses it.
    async fn add_key(&self, disk: &DiskSource, current: VolumeKey, new: VolumeKey) -> Result<()> {
        with_luks_header(disk, "change the key of", move |path| luks::add_key(path, &current, &new))
            .await
    }

    /// Erases the key `old` of an encrypted disk that `current` opens.
    async fn erase_key(&self, disk: &DiskSource, old: VolumeKey, current: VolumeKey) -> Result<()> {
        with_luks_header(disk, "change the key of", move |path| {
            luks::erase_key(path, &old, &current)
        })
        .await
    }

    /// Records the VM and epoch that are about to open a volume that other nodes can also open.
    /// Fails if that VM has claimed the volume under a later epoch.
    async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()>;

    /// Fails if [`Self::claim`] would fail, but records nothing.
    async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()>;

    /// Cuts off all clients that have the volume open, if the storage can do that. It is called
    /// before a guest starts, so any such client belongs to a failed node or a dead process.
    async fn evict_clients(&self, _uid: Uuid) -> Result<()> {
        Ok(())
    }

    /// Prepares for a freeze of the guest that has the volume open, and returns whether that is
    /// safe: a frozen guest must neither keep its VM from starting elsewhere, nor write to the volume
    /// after that. The incoming guest of a migration has no claim.
    async fn prepare_freeze(&self, _uid: Uuid, _: DiskFormat, _: Option<Claim>) -> Result<bool> {
        Ok(false)
    }

    /// On the target of a live migration: called after the source's last write, and before the
    /// guest resumes.
    async fn prepare_switchover(&self, _uid: Uuid) -> Result<()> {
        Ok(())
    }

    /// Makes room for a writer of about `data` bytes that cannot pause as a guest does.
    async fn reserve(&self, _uid: Uuid, _data: Bytes) -> Result<()> {
        Ok(())
    }

    /// Frees what that writer has not used. The pool also does so later, when the volume is idle.
    async fn release_reservation(&self, _uid: Uuid) -> Result<()> {
        Ok(())
    }

    /// Returns at once, also while the storage is unreachable.
    async fn io_recovery(&self, _uid: Uuid) -> IoRecovery {
        IoRecovery::Manual
    }

    /// The bytes that the volume occupies in the pool.
    async fn volume_used(&self, uid: Uuid) -> Result<Bytes>;

    async fn delete_volume(&self, uid: Uuid) -> Result<()>;

    /// The text of the last [`Self::write_record`] for this volume.
    async fn read_record(&self, uid: Uuid) -> Result<Option<String>>;

    /// Replaces or removes a text that is kept for a volume, whether or not its data exists.
    async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()>;

    /// Without it, the driver keeps snapshots inside qcow2 files.
    fn snapshots(&self) -> Option<&dyn VolumeSnapshots> {
        None
    }

    fn clones(&self) -> Option<&dyn VolumeClones> {
        None
    }

    fn require_clones(&self) -> Result<&dyn VolumeClones> {
        self.clones().ok_or_else(|| Error::unsupported("the pool cannot clone volumes"))
    }

    fn exports(&self) -> Option<&dyn VolumeExports> {
        None
    }

    fn require_exports(&self) -> Result<&dyn VolumeExports> {
        self.exports().ok_or_else(|| Error::unsupported("the pool cannot export volumes"))
    }

    fn transfers(&self) -> Option<&dyn VolumeTransfers> {
        None
    }

    fn require_transfers(&self) -> Result<&dyn VolumeTransfers> {
        self.transfers().ok_or_else(|| Error::unsupported("the pool cannot migrate volumes"))
    }
}

async fn with_luks_header(
    disk: &DiskSource,
    action: &str,
    work: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
) -> Result<()> {
    let path = disk.require_path()?.to_owned();
    let result = spawn_blocking(move || work(&path)).await;
    let result = result.map_err(|error| Error::internal(error.to_string()))?;
    result.map_err(|error| Error::unavailable(format!("cannot {action} {disk}: {error}")))
}

/// The storage system's own snapshots of single volumes.
#[async_trait]
pub trait VolumeSnapshots: Send + Sync {
    async fn has_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<bool>;

    /// Takes a snapshot unless it exists, also while a guest writes to the volume.
    async fn ensure_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()>;

    async fn delete_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()>;

    /// Gives a volume that no guest uses the content and the size of its snapshot.
    async fn restore_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()>;
}

/// Copies volumes within a pool.
#[async_trait]
pub trait VolumeClones: Send + Sync {
    /// Creates the volume's file as an independent copy of another volume; an existing file is left
    /// unchanged. A cancelled copy is removed or marked as incomplete.
    async fn ensure_copy(
        &self,
        volume: &PoolVolumeRequest,
        original: &CopySource,
        progress: Progress,
    ) -> Result<()>;
}

/// Converts volumes to files for download.
#[async_trait]
pub trait VolumeExports: Send + Sync {
    /// Exports a volume or snapshot as one file. Dropping it leaves nothing behind.
    async fn export_volume(&self, export: &PoolExportRequest) -> Result<Content>;
}

/// Moves volumes between the pools of two nodes, for storage migration.
#[async_trait]
pub trait VolumeTransfers: Send + Sync {
    /// Streams a volume's whole file, with its snapshots, for another node. No snapshot may be
    /// created or deleted meanwhile.
    async fn send_volume(&self, uid: Uuid, format: DiskFormat) -> Result<ByteStream>;

    /// Creates or replaces a volume from another node's [`Self::send_volume`] stream. Cancellation
    /// leaves an existing volume unchanged.
    async fn receive_volume(
        &self,
        volume: &PoolVolumeRequest,
        file: ByteStream,
        keep: ReceiveMode,
    ) -> Result<()>;

    /// Prepares for a volume that a migration brings here. Removes a file from an earlier attempt
    /// of this migration; fails if any other file of the volume exists.
    async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()>;

    /// Removes a volume if this migration created it here.
    async fn discard_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()>;
}
