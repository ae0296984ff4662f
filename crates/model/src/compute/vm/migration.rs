//! The state of a VM migration.
//!
//! ```text
//!  prepare ─▶ [snapshots] ─▶ copy ─▶ [post_copy] ─▶ the VM is placed on the target ─▶ resume ─▶ over
//!     └────────────┴──────────┼───────────┘
//!                             ▼
//!                           undo ─▶ release ─▶ over
//! ```
//!
//! Source and target each report their progress in a separate status section. The target must not
//! run the guest until the VM is placed on it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::numa::CellShare;
use crate::compute::host_device::AssignedDevice;
use crate::error::Error;
use crate::name::Name;
use crate::units::{Bytes, MilliCpu, Seconds, Time};

/// Section of the VM with a [`MigrationSide`], written by the source's agent.
pub const DEPARTURE: &str = "departure";
/// Section of the VM with a [`MigrationSide`], written by the target's agent.
pub const ARRIVAL: &str = "arrival";
/// Section of the VM with the transaction that places it on the target: the target's agent commits
/// it once the source has sent, and the target has received, the complete state. Writer: the
/// migration controller.
pub const SWITCH: &str = "switch";
/// Sections `left/NODE` hold a [`MigrationCleanup`] each.
pub const LEFT: &str = "left";

/// Default maximum downtime.
pub const MAX_DOWNTIME_MS: u64 = 300;
/// Default migration timeout.
pub const DEADLINE: Seconds = Seconds(600);
/// The default timeout is at least one second per this much memory: two passes at 1 Gbit/s.
pub const MEMORY_PER_SECOND: Bytes = Bytes::mib(50);
/// Storage migration extends the timeout by one second per this many bytes.
pub const DISKS_PER_SECOND: Bytes = Bytes::mib(10);
/// Downtime in addition to the final memory transfer: sending device state and committing the new
/// placement.
pub const SWITCHOVER_MS: u64 = 30;

/// A migration in progress. Writer: the migration controller; admission creates it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Migration {
    /// The task that identifies this migration on both nodes.
    pub task: Uuid,
    /// The source node.
    pub from: Name,
    /// The target node.
    pub to: Name,
    /// The step that the migration has reached.
    pub step: MigrationStep,
    /// When the migration began.
    pub began: Time,
    /// Maximum downtime in milliseconds.
    pub max_downtime_ms: u64,
    /// Timeout, counted from `began`. The migration is rolled back when it expires. After the
    /// switch to the target, it is the end of the wait for the source node's cleanup.
    pub deadline: Seconds,
    /// The requested mode, as far as both nodes support it.
    #[serde(default)]
    pub mode: MigrationMode,
    /// Bandwidth limit for the memory transfer, in bytes per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// Chosen with the forecast.
    #[serde(default)]
    pub method: MigrationMethod,
    /// Step `post_copy` was reached: the guest may depend on both nodes and is lost if either
    /// fails.
    #[serde(default)]
    pub split: bool,
    /// CPU reserved on the target until the VM is placed there.
    pub cpu: MilliCpu,
    /// The memory that is reserved on the target until the VM is placed there, in bytes.
    pub memory: Bytes,
    /// The reservation per NUMA cell of the target.
    #[serde(default)]
    pub cells: Vec<CellShare>,
    /// The memory is reserved from the target's huge pages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub huge_pages: bool,
    /// The host devices that are reserved on the target, for a stopped VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<AssignedDevice>,
    /// Offline migration: no guest is running, so only disks are copied.
    #[serde(default)]
    pub still: bool,
    /// Disks to copy because the target has no access to their pools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<MigratingDisk>,
    /// The target pool for these disks. Defaults to the pools with the same names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// The forecast made before the copy started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<MigrationStats>,
    /// The guest's dirty rate is low enough for the copy to converge without throttling.
    #[serde(default)]
    pub calm: bool,
    /// Target downtime for the final memory transfer; raised only if it is not enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// Why the migration is being rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Error>,
}

impl Migration {
    /// Whether it takes step `snapshots`.
    pub fn has_snapshots(&self) -> bool {
        self.disks.iter().any(|disk| disk.snapshots)
    }

    /// The disk with this volume name, if it is being copied.
    pub fn disk(&self, volume: &str) -> Option<&MigratingDisk> {
        self.disks.iter().find(|disk| disk.volume.as_str() == volume)
    }

    /// The target pool of a disk.
    pub fn pool_of<'a>(&'a self, disk: &'a MigratingDisk) -> &'a Name {
        self.pool.as_ref().unwrap_or(&disk.pool)
    }

    /// The disk files on the source.
    pub fn files(&self) -> Vec<LeftoverFile> {
        let file =
            |disk: &MigratingDisk| LeftoverFile { volume: disk.uid, pool: disk.pool.clone() };
        self.disks.iter().map(file).collect()
    }

    /// The disk files on the target.
    pub fn target_files(&self) -> Vec<LeftoverFile> {
        let copy = |disk: &MigratingDisk| {
            let pool = self.pool_of(disk).clone();
            LeftoverFile { volume: disk.uid, pool }
        };
        self.disks.iter().map(copy).collect()
    }
}

/// Whether the guest may resume on the target before all of its memory has been copied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationMode {
    /// Switch to post-copy only if pre-copy cannot meet the goal, and only after one full pass.
    #[default]
    Auto,
    /// Never use post-copy, so that the guest survives a failed migration.
    PreCopy,
    /// Switch to post-copy immediately.
    PostCopy,
}

/// How guest memory is transferred.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationMethod {
    /// The guest resumes on the target, which fetches missing pages on demand.
    pub post_copy: bool,
    /// Number of parallel multifd connections. With 0, pages use the main migration stream.
    pub channels: u32,
    /// Channels are compressed with zstd.
    pub compressed: bool,
}

/// A volume that is copied from a source pool to a target pool during a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = MovingDisk)]
pub struct MigratingDisk {
    /// The volume's name.
    pub volume: Name,
    /// The volume's UID.
    pub uid: Uuid,
    /// Its pool on the source.
    pub pool: Name,
    /// Uid of its backing image, which the target must fetch first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Uuid>,
    /// The volume has snapshots. The guest does not see them, so its file is copied before the live
    /// disk content.
    #[serde(default)]
    pub snapshots: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationStep {
    /// The target starts a process for the incoming guest; the source finishes its current
    /// operation.
    Prepare,
    /// Files with snapshots are copied to the target, which starts its process only afterwards.
    Snapshots,
    /// Disks and memory are copied to the target while the guest runs.
    Copy,
    /// The guest stops permanently on the source with memory still to transfer. Cannot be
    /// cancelled.
    PostCopy,
    /// The VM is placed on the target, which resumes the guest. Cannot be rolled back.
    Resume,
    /// Rollback: the target's process is stopped.
    Undo,
    /// The target's process has exited and the guest resumes on the source. A guest that had
    /// stopped permanently there is restarted.
    Release,
}

impl MigrationStep {
    /// Whether the migration is proceeding and the VM is still placed on the source.
    pub fn is_in_progress(self) -> bool {
        matches!(self, Self::Prepare | Self::Snapshots | Self::Copy | Self::PostCopy)
    }
}

/// Migration progress of the source or the target. Writer: the agent of that node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationSide {
    /// The migration that this report belongs to; reports for other tasks are stale.
    pub task: Uuid,
    /// How far this node has come with the migration.
    pub state: SideState,
    /// Why this side cannot continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// Migration statistics, as far as this side knows them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passage: Option<MigrationStats>,
    /// The source's measurements before the copy, if available.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pace: Option<MigrationRates>,
}

/// The measurements that a migration forecast is based on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Pace)]
pub struct MigrationRates {
    /// Guest memory in use, which must be sent at least once.
    pub memory: Bytes,
    /// Dirty rate, in bytes per second.
    pub changes: Bytes,
    /// Bandwidth between the nodes, in bytes per second.
    pub line: Bytes,
    /// Amount of disk data to copy.
    #[serde(default)]
    pub disks: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SideState {
    /// The source can send the guest; the target waits for it.
    Ready,
    /// The source has sent the snapshots; the target waits for the live state on top of them.
    Seeded,
    /// The source has sent everything that precedes post-copy.
    Behind,
    /// The source can no longer resume on its own; the target is paused and ready to resume.
    Done,
    /// After post-copy: the target has all memory.
    Whole,
    /// Rolled back: the guest exists only on the source.
    Back,
}

/// Migration statistics, forecast or measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Passage)]
pub struct MigrationStats {
    /// Milliseconds from the first byte until the guest resumes.
    pub total_ms: u64,
    /// Downtime in milliseconds.
    pub downtime_ms: u64,
    /// Bytes transferred.
    pub bytes: Bytes,
    /// Number of passes over memory; each pass resends the pages dirtied since the last.
    pub passes: u64,
}

impl MigrationStats {
    /// Adds the time and bytes of an earlier phase.
    pub fn after(self, earlier: Self) -> Self {
        let bytes = Bytes(self.bytes.0.saturating_add(earlier.bytes.0));
        Self { total_ms: self.total_ms.saturating_add(earlier.total_ms), bytes, ..self }
    }
}

/// A node that still has to clean up after a migration of the VM. Writer: the migration controller;
/// the node's agent removes its own entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Left)]
pub struct MigrationCleanup {
    /// The name of the node that has to clean up.
    pub node: Name,
    /// Leftover files of disks that were migrated away, or whose migration to this node was rolled
    /// back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<LeftoverFile>,
}

/// A leftover file of a volume that belongs to another node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LeftFile)]
pub struct LeftoverFile {
    /// The volume's uid.
    pub volume: Uuid,
    /// The pool that holds the file.
    pub pool: Name,
}
