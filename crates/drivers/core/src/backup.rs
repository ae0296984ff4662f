//! The `backups` capability: changed-block tracking, and point-in-time NBD exports of a VM's disks.
//!
//! ```text
//!  prepare ─▶ capture ─▶ export ─▶ the caller reads ─▶ release
//! ```
//!
//! A dirty bitmap records at least every write since its creation. The caller decides from its
//! name which copy it continues. One VM has one capture at a time for each [`CapturePurpose`].

use async_trait::async_trait;
use futures::future::BoxFuture;
pub use novacron_model::storage::disk_source::DiskLayers;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Result};
use uuid::Uuid;

pub use crate::nbd_export::{NbdExport, NbdServer};
use crate::{Duplex, Handle};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirtyBitmap {
    pub name: String,
    /// False if it may have missed writes, as after a crash.
    pub consistent: bool,
    /// How much it marks as changed. It is known only while a guest has the disk open.
    pub dirty: Option<Bytes>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CapturePurpose {
    Backup,
    /// A cycle of continuous replication. It is short and frequent, so its bitmaps are finer.
    Replication,
}

#[derive(Debug, Clone)]
pub struct Capture {
    pub vm: Uuid,
    pub purpose: CapturePurpose,
    /// The live guest, if there is one.
    pub handle: Option<Handle>,
    pub disks: Vec<CaptureDisk>,
    /// Per disk. When it is used up, the export fails and the guest continues.
    pub scratch_limit: Option<Bytes>,
}

#[derive(Debug, Clone)]
pub struct CaptureDisk {
    pub layers: DiskLayers,
    pub size: Bytes,
    /// The consistent bitmap to export with the disk.
    pub base_bitmap: Option<String>,
    /// The name of the bitmap to create on the disk.
    pub new_bitmap: Option<String>,
}

pub struct DiskExport {
    /// The disk at the instant of the capture.
    pub view: NbdExport,
    /// The name under which `view` offers the base bitmap.
    pub bitmap: Option<String>,
    /// A second connection to `view`, for reading the bitmap without the disk's allocation.
    pub changes: Option<NbdExport>,
    /// The disk as the guest sees it now. If present, `view` cannot tell its holes from backing
    /// data: a range is empty if it is zero here and, when queried afterwards, a hole in `view`.
    /// A range that is trimmed in such a `view` needs no scratch space, and cannot be read again.
    pub current: Option<NbdExport>,
    /// Stops the export's own process, if it has one.
    pub close: BoxFuture<'static, ()>,
}

/// Writes a disk with data that it reads from the NBD server on `stream`.
pub struct DiskWriter {
    pub stream: Box<dyn Duplex>,
    /// Completes when the data is durable. Dropping it stops the writer.
    pub done: BoxFuture<'static, Result<()>>,
}

/// A connection to the process that serves a backup's disk to a volume's guest. The process
/// outlives the daemon, and exits a few seconds after its last connection has closed.
pub struct BackupServer {
    pub source: DiskSource,
    /// Completes when the process exits. Dropping it closes the connection.
    pub exited: BoxFuture<'static, ()>,
}

/// The result of the copy from a live disk's backing image into the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fill {
    /// The guest does not have the disk.
    NotOpen,
    /// The disk is durable and no longer needs its backing image.
    Complete,
}

#[async_trait]
pub trait Backups: Send + Sync {
    async fn bitmaps(&self, handle: Option<&Handle>, disk: &DiskLayers)
    -> Result<Vec<DirtyBitmap>>;

    async fn remove_bitmap(
        &self,
        handle: Option<&Handle>,
        disk: &DiskLayers,
        name: &str,
    ) -> Result<()>;

    /// Creates the new bitmaps, and does all slow work that the capture needs.
    async fn prepare(&self, capture: &Capture) -> Result<()>;

    /// Fixes the content of all disks at one instant. It is quick enough for a frozen guest.
    async fn capture(&self, capture: &Capture) -> Result<()>;

    /// Exports the captured disks, in order.
    async fn export(&self, capture: &Capture) -> Result<Vec<DiskExport>>;

    /// Removes everything but the bitmaps of a capture in any stage, also one that an earlier
    /// daemon started. Idempotent.
    async fn release(&self, vm: Uuid, purpose: CapturePurpose) -> Result<()>;

    /// Starts to overwrite a disk that no guest uses. `is_empty` allows it to skip zeros.
    async fn write_disk(&self, disk: &DiskLayers, is_empty: bool) -> Result<DiskWriter>;

    /// Connects to a volume's server if it is running, also one that an earlier daemon started.
    /// The guest of `vm` can reconnect to it afterwards.
    async fn find_server(&self, volume: Uuid, vm: Option<Uuid>) -> Result<Option<BackupServer>>;

    /// Like [`Self::find_server`], but starts the server if needed. `config` is the JSON form of
    /// the backup engine's `DiskServerConfig`.
    async fn start_server(
        &self,
        volume: Uuid,
        vm: Option<Uuid>,
        config: &[u8],
    ) -> Result<BackupServer>;

    /// Whether a read from a volume's server has failed on damaged data since the last call.
    async fn take_damage_flag(&self, volume: Uuid) -> Result<bool>;

    /// Removes the files of a volume's server. Its open connections continue.
    async fn forget_server(&self, volume: Uuid) -> Result<()>;

    /// Copies the data of a disk's backing image into the disk. If it fails or is dropped, the next
    /// call continues the copy. `bandwidth` is in bytes per second.
    async fn fill_live(
        &self,
        handle: &Handle,
        disk: &DiskLayers,
        bandwidth: Option<Bytes>,
    ) -> Result<Fill>;

    /// Does the same for a disk that no guest uses.
    async fn fill_stopped(&self, disk: &DiskLayers) -> Result<()>;
}
