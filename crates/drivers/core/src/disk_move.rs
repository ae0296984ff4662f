//! The `disk_moves` capability: copies a disk to another pool, and switches a live guest to it.
//!
//! ```text
//!  start ─▶ copying ─▶ ready ─▶ hold ─▶ the caller commits ─▶ switch
//!              └─────────┴────────┴─────▶ the caller aborts ─▶ abandon
//! ```
//!
//! The state belongs to the guest's process, so it survives the daemon.

use async_trait::async_trait;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use uuid::Uuid;

use crate::Handle;
use crate::backup::DiskLayers;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskMove {
    /// Identifies the move in the guest's process.
    pub id: Uuid,
    pub from: DiskLayers,
    /// An empty disk. It has the backing image of `from`, or none.
    pub to: DiskLayers,
    pub size: Bytes,
    /// Other nodes use the storage of `to`.
    pub shared: bool,
    /// In bytes per second.
    pub bandwidth: Option<Bytes>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MirrorStatus {
    Copying {
        done: Bytes,
        total: Bytes,
    },
    /// The target has caught up, and may be held already.
    Ready,
    Failed(Error),
}

#[async_trait]
pub trait DiskMoves: Send + Sync {
    /// Whether the guest has this disk open.
    async fn has_disk(&self, handle: &Handle, disk: &DiskSource) -> Result<bool>;

    /// Fails if a mirror would endanger the guest. Call it before preparing a target.
    async fn check_can_mirror(&self, _handle: &Handle, _is_target_rbd: bool) -> Result<()> {
        Ok(())
    }

    /// Starts to mirror a live disk, without its backing image. A target that does not have that
    /// image must already hold a copy of it.
    async fn start_mirror(&self, handle: &Handle, plan: &DiskMove) -> Result<()>;

    /// `None` if there is no such mirror.
    async fn mirror_status(&self, handle: &Handle, id: Uuid) -> Result<Option<MirrorStatus>>;

    /// Makes the guest's writes wait for the target, so that a busy disk catches up too.
    async fn synchronize_writes(&self, handle: &Handle, id: Uuid) -> Result<()>;

    /// Suspends the I/O of a disk whose mirror is ready. Both disks are then equal and durable,
    /// and have the same dirty bitmaps. Idempotent.
    async fn hold(&self, handle: &Handle, plan: &DiskMove) -> Result<()>;

    /// Resumes held I/O on the target. Idempotent.
    async fn switch(&self, handle: &Handle, id: Uuid) -> Result<()>;

    /// Cancels a mirror in any state; the guest continues on the source. Idempotent.
    async fn abandon(&self, handle: &Handle, id: Uuid) -> Result<()>;

    /// Closes the obsolete disk of an ended mirror. Returns `false` if the guest uses that disk.
    async fn close_unused(&self, handle: &Handle, disk: &DiskSource) -> Result<bool>;

    /// Copies a disk that no guest uses into one without a backing image. A qcow2 target also gets
    /// the dirty bitmaps. `progress` receives percentages.
    async fn copy_stopped(
        &self,
        plan: &DiskMove,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<()>;
}
