//! The driver interface for live migration.

use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use novacron_model::compute::vm::{MigrationMethod, MigrationStats};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use tokio::io::DuplexStream;
use tokio::net::UnixStream;
use tokio_util::either::Either;
use uuid::Uuid;

use super::{Duplex, Handle};

/// The `migration` capability: moves a live guest to another host. Memory is sent and received as
/// byte streams, which the caller transports. Disks that the target cannot access are mirrored to
/// it first.
#[async_trait]
pub trait Migration: Send + Sync {
    /// Measures the guest's dirty rate in bytes per second. Samples for up to a second, and returns
    /// early if the rate is at most `threshold`.
    async fn measure_dirty_rate(&self, handle: &Handle, threshold: Bytes) -> Result<Bytes>;

    /// Mirrors a disk to the target: first the existing data, then the guest's
    /// writes. The target exports an empty disk with the same backing image. `id` identifies the
    /// [`MigrationParams`] that follows once all disks are [in sync](TransferState::Disks).
    async fn mirror(&self, handle: &Handle, id: Uuid, disk: &DiskSource) -> Result<Mirror>;

    /// Exports a disk of the target process and returns the connection that receives the data of
    /// [`Migration::mirror`].
    async fn export_disk(&self, handle: &Handle, disk: &DiskSource) -> Result<Box<dyn Duplex>>;

    /// Starts an outgoing migration. The guest runs until little memory remains, then pauses. Once
    /// the target has everything, the guest is [migrated](super::Phase::Migrated) and mirrored
    /// disks are identical on both sides. If a stream breaks earlier, the guest is left unchanged.
    async fn send(&self, handle: &Handle, params: &MigrationParams) -> Result<Streams>;

    /// Makes a process started as a [migration target](super::Machine::incoming) listen. The
    /// process stays paused once it is able to run, and exits if its streams break before then.
    /// Post-copy requires the [`PostCopy`] capability.
    async fn receive(&self, handle: &Handle, method: MigrationMethod) -> Result<()>;

    /// Opens a connection to the listening target process for the source's next stream.
    async fn connect_incoming(&self, handle: &Handle) -> Result<MemoryStream>;

    /// Switches to post-copy: pauses the source guest [permanently](super::Phase::PostCopySource),
    /// so that the target can run without the remaining memory. Does nothing if the transfer is no
    /// longer active.
    async fn start_post_copy(&self, handle: &Handle) -> Result<()>;

    /// Opens new streams to replace the broken streams of a post-copy migration.
    async fn resume_post_copy(&self, handle: &Handle) -> Result<Streams>;

    /// Cancels a running or completed migration and returns the guest and its disks to this host.
    /// Call it only once no other host can resume the guest. With `paused`, the guest stays paused.
    async fn roll_back(&self, handle: &Handle, paused: bool) -> Result<()>;
}

/// The `post_copy` capability: a guest runs on the target before all its memory has arrived, and
/// blocks on each missing page.
#[async_trait]
pub trait PostCopy: Send + Sync {
    /// Makes the target listen for [`Migration::resume_post_copy`]. Fails until the process has
    /// detected that its stream broke.
    async fn recover_post_copy(&self, handle: &Handle) -> Result<()>;
}

/// The memory streams that a hypervisor opens, at any time during a migration. The target
/// identifies them by their order.
pub type Streams = BoxStream<'static, MemoryStream>;

/// The socket of a hypervisor's process, which can be spliced, or the stream of a simulated one.
pub type MemoryStream = Either<UnixStream, DuplexStream>;

/// A disk mirror to the target host.
pub struct Mirror {
    /// The connection that the caller must relay to the target from now on.
    pub stream: Box<dyn Duplex>,
    /// Resolves when the handshake with the target succeeds or fails.
    pub started: BoxFuture<'static, Result<()>>,
}

/// Parameters of an outgoing migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MigrationParams {
    /// Identifies this migration attempt.
    pub id: Uuid,
    /// The target downtime for transferring the last of the memory.
    pub downtime: Duration,
    /// The maximum downtime, used if the guest is too busy to meet `downtime`.
    pub max_downtime: Duration,
    /// Throttle the guest if it dirties memory faster than it can be sent (auto-converge).
    pub auto_converge: bool,
    /// Must be the same on source and target.
    pub method: MigrationMethod,
    /// The bandwidth limit in bytes per second; does not apply to pages the guest is blocked on.
    pub bandwidth: Option<Bytes>,
}

/// The progress of an outgoing migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MigrationProgress {
    /// The id of the [`MigrationParams`].
    pub id: Uuid,
    pub state: TransferState,
    pub statistics: MigrationStats,
    /// Estimated bytes remaining.
    pub remaining: Bytes,
    /// The number of active disk mirrors.
    pub mirrors: usize,
}

/// The stage of an outgoing migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransferState {
    /// The memory transfer has not started. `in_sync` is true once all disk mirrors are in sync.
    Disks {
        in_sync: bool,
    },
    Active,
    /// The target fetches the remaining memory, unless the stream is `broken`.
    PostCopy {
        broken: bool,
    },
    /// The target has received everything.
    Done,
    /// Holds the reason as a sentence. The guest continues here, unless post-copy has started.
    Failed(String),
}

/// The error for an attempt to roll back after post-copy has started.
pub fn post_copy_source_cannot_resume(handle: &Handle) -> Error {
    Error::conflict(format!(
        "guest {} is the source of a post-copy migration and cannot resume on this node",
        handle.uid
    ))
}
