//! Storage on one node: pools of volumes and images ([`dir`]), pools of block volumes ([`block`]),
//! image import ([`image`], [`catalogue`]), cloud-init media ([`cloud_init`]) and disk formats
//! ([`qcow2`], [`qemu_img`]).
//!
//! A [`Pool`] has few methods, each an idempotent `ensure` or delete of an object named by its uid.
//! An optional capability is an optional object, never a method that fails. [`crate::image`]
//! imports image data, and the agent decides which volumes are needed.

pub mod block;
pub mod catalogue;
pub mod cloud_init;
#[cfg(feature = "contract")]
pub mod contract;
pub mod dir;
pub mod export;
mod guest_agent;
pub mod image;
pub mod io_error;
pub mod layers;
pub mod qcow2;
pub mod qemu_img;

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::Result;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use uuid::Uuid;

pub use dir::DirPool;
pub use dir::marker::SharedPoolMember;
pub use export::{ExportRequest, Exported};
pub use qemu_img::QemuImg;

/// The desired state of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeRequest {
    pub uid: Uuid,
    pub format: DiskFormat,
    /// Size that the guest sees; zero means the base's own. Rounded up to a sector.
    pub size: Bytes,
    /// The initial content. A qcow2 volume uses it as its backing file; a raw volume copies it. In
    /// a shared pool, a qcow2 volume also copies a base from outside the pool, which other nodes
    /// may not reach.
    pub base: Option<BackingImage>,
}

/// The source of a copy: a volume in the same pool and of the same format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopySource {
    pub uid: Uuid,
    /// The tag of the snapshot to copy. Without one, the current content is copied, and the volume
    /// must not be written meanwhile.
    pub snapshot: Option<Uuid>,
}

/// A VM's claim on a volume. The epoch increases whenever the VM moves to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Claim {
    pub vm: Uuid,
    pub epoch: u64,
}

/// A file streamed from one host to another.
pub type FileStream = BoxStream<'static, Result<bytes::Bytes>>;

/// Which content to keep of a volume file received from another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReceiveMode {
    All,
    /// Keep only the snapshots, because a guest wrote to the file while it was read. The current
    /// state is reset to that of an unwritten volume.
    Snapshots,
}

/// A callback that receives progress in percent.
pub type Percent<'a> = &'a mut (dyn FnMut(u64) + Send);

/// An immutable disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackingImage {
    pub path: PathBuf,
    pub format: DiskFormat,
}

/// The capacity and free space of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The size of the file system that holds the pool.
    pub total: Bytes,
    /// The space available to this process.
    pub free: Bytes,
}

/// A storage pool, which holds volumes and images.
#[async_trait]
pub trait Pool: Send + Sync + 'static {
    /// The pool's directory, for display.
    fn path(&self) -> &Path;

    async fn usage(&self) -> Result<Usage>;

    /// Creates the volume if it does not exist, and returns its path. To detect the loss of a
    /// volume that was once ready, use [`Pool::volume`] instead, which fails rather than recreating
    /// it.
    async fn ensure_volume(&self, wanted: &VolumeRequest) -> Result<PathBuf>;

    /// Creates the volume as an independent copy of `original` with the same base, and returns its
    /// path. The copy is at least as large as the original. An existing volume is left unchanged.
    /// Cancellation leaves nothing behind.
    async fn ensure_copy(
        &self,
        wanted: &VolumeRequest,
        original: &CopySource,
        progress: Percent<'_>,
    ) -> Result<PathBuf>;

    /// Returns the path of an existing volume.
    async fn volume(&self, uid: Uuid, format: DiskFormat) -> Result<PathBuf>;

    /// Grows an existing volume to at least `size` and returns its new virtual size. The volume
    /// must not be in use.
    async fn grow_volume(&self, uid: Uuid, format: DiskFormat, size: Bytes) -> Result<Bytes>;

    /// Records that a VM is about to open a volume that other nodes could open too. Fails if the VM
    /// has already claimed it with a later epoch. Node-local pools do not need claims.
    async fn claim(&self, volume: Uuid, claim: &Claim) -> Result<()>;

    /// Fails if [`Pool::claim`] would fail, but records nothing.
    async fn check_claim(&self, volume: Uuid, claim: &Claim) -> Result<()>;

    /// Exports a volume or one of its snapshots to a standalone file. Cancellation leaves nothing
    /// behind.
    async fn export_volume(&self, wanted: &ExportRequest) -> Result<Exported>;

    /// The disk space that a volume uses in the pool.
    async fn volume_usage(&self, uid: Uuid) -> Result<Bytes>;

    /// Streams a volume's whole file, including snapshots, to another host. No snapshot may be
    /// created or deleted meanwhile.
    async fn send_volume(&self, uid: Uuid, format: DiskFormat) -> Result<FileStream>;

    /// Creates a volume with the same base from another host's [`Pool::send_volume`] stream, and
    /// returns its path. Replaces an existing volume. Cancellation before that point changes
    /// nothing.
    async fn receive_volume(
        &self,
        wanted: &VolumeRequest,
        file: FileStream,
        keep: ReceiveMode,
    ) -> Result<PathBuf>;

    /// Prepares for a volume that a migration will copy from another host. Fails if the volume has
    /// a file that this migration did not create; removes a file that it did.
    async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()>;

    /// Removes a volume if this migration created it.
    async fn discard_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()>;

    /// Removes a volume; succeeds if it does not exist. The volume must not be in use.
    async fn delete_volume(&self, uid: Uuid) -> Result<()>;

    /// The text of the last [`Pool::write_record`] for this volume.
    async fn read_record(&self, uid: Uuid) -> Result<Option<String>>;

    /// Replaces or removes a text that is kept for a volume, whether or not its file exists.
    async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()>;

    /// The staging directory in which this host assembles an image's files; it need not exist.
    /// Crash leftovers are removed when the pool is opened, except for fully received images.
    fn staging(&self, image: Uuid) -> PathBuf;

    /// The commit point of an import: `files`, a subdirectory of the staging directory, becomes the
    /// durable, read-only image, and the staging directory is removed. Does nothing if the image
    /// exists.
    async fn publish_image(&self, image: Uuid, files: &Path) -> Result<()>;

    /// Returns the directory of an image's files, if the image exists.
    async fn image(&self, image: Uuid) -> Result<Option<PathBuf>>;

    /// Removes an image and its staged files; succeeds if it does not exist. No volume may be
    /// backed by the image.
    async fn delete_image(&self, image: Uuid) -> Result<()>;

    /// Releases the directory of a deleted pool for reuse, unless it still holds data.
    async fn release_pool(&self) -> Result<()>;
}
