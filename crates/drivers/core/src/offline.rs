//! Access to disks that no guest has open.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use novacron_model::Result;
use novacron_model::compute::vm::Firmware;
use novacron_model::storage::disk_source::DiskLayers;
use uuid::Uuid;

#[async_trait]
pub trait OfflineDisks: Send + Sync {
    /// Opens a disk of the VM `vm`. Calls for one VM must not overlap.
    async fn open(&self, vm: Uuid, disk: &DiskLayers, writable: bool) -> Result<Box<dyn OpenDisk>>;

    /// Adapts the guest of another hypervisor to virtio devices, in place. Dropping the future
    /// leaves the disks partly converted.
    async fn convert(&self, vm: Uuid, disks: &[DiskLayers], firmware: Firmware) -> Result<()>;
}

/// Calls may be concurrent. Dropping it may lose the writes since the last flush.
#[async_trait]
pub trait OpenDisk: Send + Sync {
    fn size(&self) -> u64;

    async fn read(&self, range: Range<u64>) -> Result<Chunk>;

    /// The sorted parts of `range` that may hold other bytes than zeros.
    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>>;

    /// Fails with `StorageFull` if the pool has no space.
    async fn write(&self, offset: u64, data: Chunk) -> Result<()>;

    /// May free the space of the range.
    async fn write_zeros(&self, range: Range<u64>) -> Result<()>;

    /// Makes the completed writes durable.
    async fn flush(&self) -> Result<()>;

    /// Returns when another process can open the disk.
    async fn close(self: Box<Self>);
}
