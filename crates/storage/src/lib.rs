//! Storage on one node: pools of volumes and images ([`dir`]), pools of block volumes ([`block`]),
//! replicated pools ([`drbd`], [`replica`]), pools on a SAN ([`san`]), image import ([`image`],
//! [`catalogue`]), cloud-init media ([`cloud_init`]) and disk formats ([`qcow2`], [`qemu_img`]).
//!
//! A pool has few methods, each an idempotent `ensure` or delete of an object named by its uid.
//! [`crate::image`] imports image data. The agent decides which volumes are needed, and its `Pool`
//! trait is the interface to all kinds of pools.

pub mod block;
pub mod catalogue;
pub mod cloud_init;
#[cfg(feature = "contract")]
pub mod contract;
pub mod dir;
mod disk_info;
pub mod drbd;
pub mod early_sync;
pub mod export;
mod file_limit;
mod guest_agent;
pub mod image;
pub mod io_error;
pub mod keys;
pub mod layers;
pub mod qcow2;
pub mod qemu_img;
pub mod replica;
pub mod san;
mod staging;

use std::path::PathBuf;

use futures::stream::BoxStream;
use novacron_model::Result;
use novacron_model::storage::cluster_size;
use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use uuid::Uuid;

pub use dir::DirPool;
pub use dir::marker::SharedPoolMember;
pub use disk_info::DiskInfo;
pub use export::{ExportRequest, Exported};
pub use file_limit::max_file_size;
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
    /// Present if the volume is encrypted. It must then be qcow2.
    pub key: Option<VolumeKey>,
    /// Of a qcow2 volume. QEMU's default if absent.
    pub cluster_size: Option<Bytes>,
}

impl VolumeRequest {
    /// The geometry of the volume, whose size has turned out to be `size`.
    fn geometry(&self, size: Bytes) -> qcow2::Geometry {
        qcow2::Geometry { size, cluster_size: self.cluster_size.unwrap_or(cluster_size::MIN) }
    }
}

/// The source of a copy: a volume in the same pool and of the same format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopySource {
    pub uid: Uuid,
    /// The tag of the snapshot to copy. Without one, the current content is copied, and the volume
    /// must not be written meanwhile.
    pub snapshot: Option<Uuid>,
    /// Present if the source is encrypted.
    pub key: Option<VolumeKey>,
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

impl BackingImage {
    fn layers(&self) -> DiskLayers {
        let source = DiskSource::File(self.path.clone());
        DiskLayers { source, format: self.format, backing: None, key: None }
    }
}

/// The capacity and free space of a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The size of the file system that holds the pool.
    pub total: Bytes,
    /// The space available to this process.
    pub free: Bytes,
}
