//! What the agent needs of a node's pools. `host::storage` does it with files, `sim` in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_host::hypervisor::Boot;
use novacron_host::storage::{Adopt, Base};
pub use novacron_host::storage::{Claim, Original};
use novacron_model::image::{ImageContent, Uploaded};
use novacron_model::pool::{PoolSpec, PoolUsage};
use novacron_model::task::Live;
use novacron_model::volume::DiskFormat;
use novacron_model::{Bytes, Name, Result};
use uuid::Uuid;

mod host;
pub(crate) mod opening;

pub use host::HostPools;
pub use novacron_host::image::Part;

/// Bytes on their way in or out.
pub type ByteStream = BoxStream<'static, Result<bytes::Bytes>>;

/// Told how far a long piece of work has come.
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

/// Opens pools by their spec; the node keeps what was opened.
#[async_trait]
pub trait Pools: Send + Sync + 'static {
    /// A shared pool is opened where [`Pools::mark`] has been, on this node or another.
    async fn open(&self, pool: &Opening<'_>) -> Result<Arc<dyn Pool>>;

    /// Whether the place of a new shared pool is there on this node, and empty.
    async fn check_vacant(&self, pool: &Opening<'_>) -> Result<()>;

    /// Makes an empty place a shared pool's, for all nodes to see.
    async fn mark(&self, pool: &Opening<'_>) -> Result<()>;
}

/// One pool. Every `ensure` and `delete` is idempotent; everything is named by uid.
#[async_trait]
pub trait Pool: Send + Sync + 'static {
    async fn usage(&self) -> Result<PoolUsage>;

    /// Makes the volume's file; one that exists is left as it is.
    async fn ensure_volume(&self, volume: &VolumeOrder) -> Result<()>;
    /// Makes the volume's file as an independent copy of another volume's; one that exists is left
    /// as it is. Dropped before, it leaves nothing behind.
    async fn ensure_copy(
        &self,
        volume: &VolumeOrder,
        original: &Original,
        progress: Progress,
    ) -> Result<()>;
    /// Where the volume's file lies; an error if it is gone.
    async fn volume(&self, uid: Uuid, format: DiskFormat) -> Result<PathBuf>;
    /// Makes a volume that no guest uses at least `size` large; returns its size then.
    async fn grow_volume(&self, uid: Uuid, format: DiskFormat, size: Bytes) -> Result<Bytes>;
    /// Notes who is about to open a volume that other nodes could open, too. Refused if that VM has done so
    /// under a later epoch.
    async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()>;
    /// Refuses what [`Pool::claim`] would refuse, and notes nothing.
    async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()>;
    /// One file with a volume's content, or a snapshot's. Dropped, it leaves nothing behind.
    async fn export_volume(&self, export: &ExportOrder) -> Result<Content>;
    /// Bytes that it takes.
    async fn volume_used(&self, uid: Uuid) -> Result<Bytes>;
    async fn delete_volume(&self, uid: Uuid) -> Result<()>;
    /// A volume's whole file, with its snapshots, for another node. No snapshot may come or go meanwhile.
    async fn ship_volume(&self, uid: Uuid, format: DiskFormat) -> Result<ByteStream>;
    /// Makes a volume of what [`Pool::ship_volume`] gives on another node, also in place of one that exists.
    /// Dropped before, it leaves that.
    async fn adopt_volume(&self, volume: &VolumeOrder, file: ByteStream, keep: Adopt)
    -> Result<()>;
    /// Makes way for a volume that a migration brings here. Refused where there is a file of it that has not come
    /// so; one that this migration has brought before is removed.
    async fn expect_volume(&self, uid: Uuid, migration: Uuid) -> Result<()>;
    /// Removes a volume if this migration has brought it.
    async fn forgo_volume(&self, uid: Uuid, migration: Uuid) -> Result<()>;

    /// Takes an image's bytes and returns once they are durable; those of an open file are with the
    /// image. Dropped before, it leaves nothing behind.
    async fn receive(&self, image: &ImageOrder, source: Source, progress: Progress) -> Result<()>;
    /// Takes a part of an upload; what has come stays when it is dropped or its client goes.
    async fn receive_part(
        &self,
        image: &ImageOrder,
        part: Part,
        progress: Progress,
    ) -> Result<Uploaded>;
    /// How far an upload has come.
    async fn uploaded(&self, uid: Uuid) -> Result<Uploaded>;
    /// Removes an upload that nobody has gone on with for a day.
    async fn drop_stale(&self, uid: Uuid) -> Result<()>;
    /// Whether an image's bytes have come that [`Pool::finish`] can go on from.
    async fn arrived(&self, uid: Uuid) -> Result<bool>;
    /// Makes the image of what has arrived. Dropped, it can be called again; after an error
    /// nothing is left.
    async fn finish(&self, uid: Uuid, progress: Progress) -> Result<ImageContent>;
    /// SHA-256 of the source of a ready image. Dropped, the work ends.
    async fn sum(&self, uid: Uuid) -> Result<String>;
    async fn delete_image(&self, uid: Uuid) -> Result<()>;
    /// The files of a ready image, for another node.
    async fn ship(&self, uid: Uuid) -> Result<ByteStream>;
    /// Takes an image's files from another node; `stored`: room that they take. Dropped or after an
    /// error, nothing is left.
    async fn adopt(
        &self,
        image: &ImageOrder,
        stored: Bytes,
        files: ByteStream,
        progress: Progress,
    ) -> Result<()>;
    /// Where a ready image lies and what it is made of.
    async fn image(&self, uid: Uuid) -> Result<ImageFiles>;
    /// The content of one of these files.
    async fn read(&self, file: &Path) -> Result<Content>;

    /// The pool was deleted: leaves its place to others, unless something lies there still.
    async fn give_up(&self) -> Result<()>;
}

/// A volume as it is to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeOrder {
    pub uid: Uuid,
    pub size: Bytes,
    pub format: DiskFormat,
    /// The image whose content it starts with, with its pool's file.
    pub image: Option<Base>,
}

/// An export as it is to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportOrder {
    /// Of the volume.
    pub uid: Uuid,
    /// Of the volume.
    pub format: DiskFormat,
    /// The image beneath a qcow2 volume.
    pub backing: Option<Base>,
    /// The tag of a snapshot; without one no guest may use the volume meanwhile.
    pub snapshot: Option<Uuid>,
    /// Of the file that is made.
    pub into: DiskFormat,
}

/// A file on its way out.
pub struct Content {
    pub size: Bytes,
    /// So many bytes, or an error at the end of fewer.
    pub bytes: ByteStream,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageOrder {
    pub uid: Uuid,
    /// Lower-case hex SHA-256 that the source must have.
    pub sha256: Option<String>,
}

/// Where an image's bytes come from.
pub enum Source {
    Url(String),
    /// Name of a catalogue's entry.
    Catalogue(String),
    Upload {
        length: Option<u64>,
        content: ByteStream,
    },
    /// What a client on this machine has opened.
    File(File),
}

/// A ready image as machines and volumes need it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImageFiles {
    /// Of several the first.
    pub disk: Option<Base>,
    /// All disks of a whole VM.
    pub disks: BTreeMap<Name, Base>,
    /// The file of an ISO: raw, read-only, and no base for a volume.
    pub iso: Option<PathBuf>,
    pub boot: Boot,
}
