//! The agent's interface to a node's storage pools. `host::storage` implements it with files, `sim`
//! in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_driver::Boot;
use novacron_model::storage::image::{ImageContent, Uploaded};
use novacron_model::storage::pool::{PoolSpec, PoolUsage};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::Live;
use novacron_model::{Bytes, Name, Result};
use novacron_storage::{BackingImage, ReceiveMode};
pub use novacron_storage::{Claim, CopySource};
use uuid::Uuid;

mod host;
pub(crate) mod opening;

pub use host::HostPools;
pub use novacron_storage::image::Part;

/// A stream of bytes into or out of a pool.
pub type ByteStream = BoxStream<'static, Result<bytes::Bytes>>;

/// A progress callback for long-running work.
pub type Progress = Arc<dyn Fn(Live) + Send + Sync>;

/// A pool that a node wants to open.
#[derive(Debug, Clone, Copy)]
pub struct Opening<'a> {
    pub name: &'a str,
    pub uid: Uuid,
    pub spec: &'a PoolSpec,
    /// The node's own name.
    pub node: &'a str,
}

/// Opens pools by their spec; the node caches the opened pools.
#[async_trait]
pub trait Pools: Send + Sync + 'static {
    /// Opens a pool. A shared pool requires an earlier [`Pools::mark`], on this node or another.
    async fn open(&self, pool: &Opening<'_>) -> Result<Arc<dyn Pool>>;

    /// Checks that the directory of a new shared pool exists on this node and is empty.
    async fn check_vacant(&self, pool: &Opening<'_>) -> Result<()>;

    /// Marks an empty directory as a shared pool's, visibly to all nodes.
    async fn mark(&self, pool: &Opening<'_>) -> Result<()>;
}

/// One pool. Every `ensure` and `delete` is idempotent; everything is named by uid.
#[async_trait]
pub trait Pool: Send + Sync + 'static {
    async fn usage(&self) -> Result<PoolUsage>;

    /// Creates the volume's file; an existing file is left unchanged.
    async fn ensure_volume(&self, volume: &PoolVolumeRequest) -> Result<()>;
    /// Creates the volume's file as an independent copy of another volume; an existing file is left
    /// unchanged. Cancellation leaves nothing behind.
    async fn ensure_copy(
        &self,
        volume: &PoolVolumeRequest,
        original: &CopySource,
        progress: Progress,
    ) -> Result<()>;
    /// The path of the volume's file; an error if the file is missing.
    async fn volume(&self, uid: Uuid, format: DiskFormat) -> Result<PathBuf>;
    /// Grows a volume that no guest uses to at least `size`; returns the new size.
    async fn grow_volume(&self, uid: Uuid, format: DiskFormat, size: Bytes) -> Result<Bytes>;
    /// Records the VM and epoch that are about to open a volume that other nodes can also open.
    /// Fails if that VM has claimed the volume under a later epoch.
    async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()>;
    /// Fails if [`Pool::claim`] would fail, but records nothing.
    async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()>;
    /// Exports a volume or snapshot as one file. Dropping it leaves nothing behind.
    async fn export_volume(&self, export: &PoolExportRequest) -> Result<Content>;
    /// The bytes that the volume occupies in the pool.
    async fn volume_used(&self, uid: Uuid) -> Result<Bytes>;
    async fn delete_volume(&self, uid: Uuid) -> Result<()>;
    /// Streams a volume's whole file, with its snapshots, for another node. No snapshot may be
    /// created or deleted meanwhile.
    async fn send_volume(&self, uid: Uuid, format: DiskFormat) -> Result<ByteStream>;
    /// Creates or replaces a volume from another node's [`Pool::send_volume`] stream. Cancellation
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

    /// Receives an image's bytes and returns once they are durable; the bytes of an open file
    /// become durable only with the finished image. Cancellation leaves nothing behind.
    async fn receive(&self, image: &ImageRequest, source: Source, progress: Progress)
    -> Result<()>;
    /// Receives a part of an upload. Received bytes are kept on cancellation or disconnect.
    async fn receive_part(
        &self,
        image: &ImageRequest,
        part: Part,
        progress: Progress,
    ) -> Result<Uploaded>;
    /// The progress of an upload.
    async fn uploaded(&self, uid: Uuid) -> Result<Uploaded>;
    /// Removes an upload that has been inactive for a day.
    async fn drop_stale(&self, uid: Uuid) -> Result<()>;
    /// Whether an image's bytes have arrived, so that [`Pool::finish`] can run.
    async fn arrived(&self, uid: Uuid) -> Result<bool>;
    /// Builds the image from the received bytes. It can be called again after cancellation; an
    /// error leaves nothing behind.
    async fn finish(&self, uid: Uuid, progress: Progress) -> Result<ImageContent>;
    /// SHA-256 of the source of a ready image. Dropping the future stops the work.
    async fn checksum(&self, uid: Uuid) -> Result<String>;
    async fn delete_image(&self, uid: Uuid) -> Result<()>;
    /// The files of a ready image, for another node.
    async fn send_image(&self, uid: Uuid) -> Result<ByteStream>;
    /// Receives an image's files from another node; `stored` is the space they need. Cancellation
    /// or an error leaves nothing behind.
    async fn receive_image(
        &self,
        image: &ImageRequest,
        stored: Bytes,
        files: ByteStream,
        progress: Progress,
    ) -> Result<()>;
    /// The files that make up a ready image.
    async fn image(&self, uid: Uuid) -> Result<ImageFiles>;
    /// Reads one of an image's files.
    async fn read(&self, file: &Path) -> Result<Content>;

    /// Releases the directory of a deleted pool for reuse, unless it still contains files.
    async fn release_pool(&self) -> Result<()>;
}

/// The desired state of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolVolumeRequest {
    pub uid: Uuid,
    pub size: Bytes,
    pub format: DiskFormat,
    /// The base image's file, which provides the initial content.
    pub image: Option<BackingImage>,
}

/// An export request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolExportRequest {
    /// The volume's uid.
    pub uid: Uuid,
    /// The volume's format.
    pub format: DiskFormat,
    /// The backing image of a qcow2 volume.
    pub backing: Option<BackingImage>,
    /// The tag of a snapshot; without one no guest may use the volume meanwhile.
    pub snapshot: Option<Uuid>,
    /// The format of the exported file.
    pub into: DiskFormat,
}

/// A file that is streamed out of a pool.
pub struct Content {
    pub size: Bytes,
    /// Yields exactly `size` bytes, or fewer followed by an error.
    pub bytes: ByteStream,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageRequest {
    pub uid: Uuid,
    /// Lower-case hex SHA-256 that the source must have.
    pub sha256: Option<String>,
}

/// Where an image's bytes come from.
pub enum Source {
    Url(String),
    /// The name of a catalogue entry.
    Catalogue(String),
    Upload {
        length: Option<u64>,
        content: ByteStream,
    },
    /// A file that a local client has opened.
    File(File),
}

/// The files of a ready image, as machines and volumes use them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageFiles {
    /// The image's disk; the first one if it has several.
    pub disk: Option<BackingImage>,
    /// All disks of a whole VM.
    pub disks: BTreeMap<Name, BackingImage>,
    /// The file of an ISO: raw, read-only, and not usable as a volume's base.
    pub iso: Option<PathBuf>,
    /// The UEFI variables and TPM state of a whole VM.
    pub firmware: Option<PathBuf>,
    pub boot: Boot,
}
