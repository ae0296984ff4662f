//! The agent's interface to a node's storage pools. [`HostPools`] implements it with directories,
//! LVM, Ceph, DRBD and SANs, and the simulation implements it in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_driver::Boot;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::image::ImageFormat;
use novacron_model::storage::pool::{PoolSpec, PoolUsage, SanPath};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::task::{Live, step};
use novacron_model::{Bytes, Error, Name, Result};
use novacron_storage::san::Coordinator;
use novacron_storage::{BackingImage, ExportRequest, VolumeRequest};
pub use novacron_storage::{Claim, CopySource};
use uuid::Uuid;

mod block;
mod host;
mod image_store;
pub(crate) mod opening;
mod replica_store;
mod replicated;
mod san;
mod san_coordinator;
mod volume_store;

pub use host::HostPools;
pub use image_store::ImageStore;
pub use novacron_storage::image::Part;
pub use replica_store::ReplicaStore;
pub use volume_store::{
    IoRecovery, VolumeClones, VolumeExports, VolumeSnapshots, VolumeStore, VolumeTransfers,
};

/// A stream of bytes into or out of a pool.
pub type ByteStream = BoxStream<'static, Result<bytes::Bytes>>;

/// A progress callback for long-running work.
pub type Progress = Arc<dyn Fn(Live) + Send + Sync>;

/// A pool that a node wants to open.
#[derive(Clone, Copy)]
pub struct Opening<'a> {
    pub name: &'a str,
    pub uid: Uuid,
    /// Its secrets are decrypted.
    pub spec: &'a PoolSpec,
    /// The node's own name.
    pub node: &'a str,
    /// This node has had the pool open before, so its storage must not be initialized again.
    pub was_opened: bool,
    /// The UIDs of the cluster's pools.
    pub all_pools: &'a [Uuid],
    /// Required for a SAN pool.
    pub coordinator: Option<&'a Arc<dyn Coordinator>>,
}

/// Opens pools by their spec; the node caches the opened pools.
#[async_trait]
pub trait Pools: Send + Sync + 'static {
    /// Opens a pool. A shared pool requires an earlier [`Pools::mark`], on this node or another.
    async fn open(&self, pool: &Opening<'_>) -> Result<Arc<dyn Pool>>;

    /// Checks that the directory or LUN of a new shared pool exists on this node and is empty.
    async fn check_vacant(&self, pool: &Opening<'_>) -> Result<()>;

    /// Marks an empty directory or LUN as a shared pool's, visibly to all nodes.
    async fn mark(&self, pool: &Opening<'_>) -> Result<()>;
}

/// One pool: a store of volumes, and optionally one of images.
#[async_trait]
pub trait Pool: Send + Sync + 'static {
    async fn usage(&self) -> Result<PoolUsage>;

    /// Writes to a pool that other nodes use too, and waits until that is durable.
    async fn test_write(&self) -> Result<()> {
        Err(Error::unsupported("the pool has no write test"))
    }

    /// The paths to a SAN. Returns at once, also while they are down.
    async fn paths(&self) -> Vec<SanPath> {
        Vec::new()
    }

    fn volumes(&self) -> &dyn VolumeStore;

    /// Absent if the pool cannot hold files.
    fn images(&self) -> Option<&dyn ImageStore>;

    fn require_images(&self) -> Result<&dyn ImageStore> {
        self.images().ok_or_else(|| Error::unsupported("the pool cannot store images"))
    }

    /// Present if the pool's volumes have a copy on another node.
    fn replicas(&self) -> Option<&dyn ReplicaStore> {
        None
    }

    fn require_replicas(&self) -> Result<&dyn ReplicaStore> {
        self.replicas().ok_or_else(|| Error::unsupported("the pool is not replicated"))
    }

    /// Releases the directory of a deleted pool for reuse, unless it still contains files.
    async fn release_pool(&self) -> Result<()>;
}

/// The desired state of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolVolumeRequest {
    pub uid: Uuid,
    pub size: Bytes,
    pub format: DiskFormat,
    pub cluster_size: Option<Bytes>,
    /// The base image's file, which provides the initial content.
    pub image: Option<BackingImage>,
    /// Present if the volume is encrypted.
    pub key: Option<VolumeKey>,
}

impl PoolVolumeRequest {
    /// Returns a callback that reports a copy's percentage as task progress.
    fn copy_progress(&self, progress: Progress) -> impl FnMut(u64) + Send + use<> {
        let size = self.size.0;
        move |percent| progress(Live::at(step::COPY_DISK, size / 100 * percent, size))
    }
}

impl From<&PoolVolumeRequest> for VolumeRequest {
    fn from(volume: &PoolVolumeRequest) -> Self {
        let PoolVolumeRequest { uid, size, format, cluster_size, image, key } = volume.clone();
        Self { uid, format, size, base: image, key, cluster_size }
    }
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

impl From<&PoolExportRequest> for ExportRequest {
    fn from(export: &PoolExportRequest) -> Self {
        let PoolExportRequest { uid, format, backing, snapshot, into } = export.clone();
        Self { volume: uid, format, backing, snapshot, into }
    }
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
    /// The format that the source must have.
    pub format: Option<ImageFormat>,
}

/// Where an image's bytes come from.
pub enum PoolImageSource {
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
    /// The tar file of a container image.
    pub archive: Option<PathBuf>,
    /// The UEFI variables and TPM state of a whole VM.
    pub firmware: Option<PathBuf>,
    pub boot: Boot,
}
