//! Moves of a volume from one pool to another on the same node.
//!
//! ```text
//!  copying ─▶ COPIED ─▶ `spec.pool` changes ─▶ the source is deleted ─▶ cleaned
//!     └─────▶ aborted ─▶ the target is deleted ─▶ cleaned
//! ```
//!
//! The node's report `COPIED` is the commit point. Both copies are equal and durable at that time,
//! and nothing writes to either until the report is stored.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::volume::{DiskFormat, Volume};
use crate::error::Error;
use crate::meta::Object;
use crate::name::Name;
use crate::units::Bytes;

/// The status section with the [`VolumeMove`].
pub const MOVING: &str = "moving";
/// The status section with the [`MoveReport`].
pub const MOVED: &str = "moved";

/// A request to move a volume to another pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MoveRequest {
    /// The target pool.
    pub pool: Name,
    /// The limit of the copy in bytes per second, at least 1 MiB; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// The format in a directory pool. Defaults to the current one, or to qcow2 for a volume from
    /// an LVM or RBD pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<DiskFormat>,
    /// Converts a qcow2 volume without snapshots to this cluster size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_size: Option<Bytes>,
    /// Allows a move that loses the dirty bitmaps, so that the next backup reads the whole volume.
    #[serde(default)]
    pub reset_change_tracking: bool,
}

impl MoveRequest {
    pub fn to(pool: Name) -> Self {
        Self {
            pool,
            bandwidth: None,
            format: None,
            cluster_size: None,
            reset_change_tracking: false,
        }
    }
}

/// A move in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VolumeMove {
    /// The ID of the task that tracks the move.
    pub task: Uuid,
    /// The node that makes the copy.
    pub node: Name,
    /// The source pool.
    pub from: Name,
    /// The target pool.
    pub to: Name,
    /// The volume's format in the source pool.
    pub from_format: DiskFormat,
    /// The volume's format in the target pool.
    pub to_format: DiskFormat,
    /// The volume's cluster size in the target pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to_cluster_size: Option<Bytes>,
    /// The target is backed by the volume's image. Otherwise it becomes independent of the image.
    #[serde(default)]
    pub backed: bool,
    /// The volume's file contains snapshots.
    #[serde(default)]
    pub snapshots: bool,
    /// The limit of the copy, in bytes per second; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// Whether the move may lose the dirty bitmaps, so that the next backup reads the whole volume.
    #[serde(default)]
    pub reset_change_tracking: bool,
    /// Whether cancellation of the move was requested.
    #[serde(default)]
    pub cancelled: bool,
}

/// How far a node has come with a move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MoveReport {
    /// Whether the copy is in progress, complete or aborted.
    pub state: MoveState,
    /// How often the copy was started. A new attempt invalidates the reports of earlier ones.
    pub attempt: u32,
    /// Why the move was aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// The obsolete copy has been deleted.
    #[serde(default)]
    pub cleaned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MoveState {
    Copying,
    /// The target is the volume from now on.
    Copied,
    /// The source stays the volume.
    Aborted,
}

impl Object<Volume> {
    /// The pools in which a guest may have the volume open: its own, and both ends of a move.
    pub fn pools(&self) -> impl Iterator<Item = &Name> {
        let moving = self.status.moving.iter().flat_map(|moving| [&moving.from, &moving.to]);
        moving.chain([&self.spec.pool])
    }

    /// The state of the move in progress, if there is one.
    pub fn move_state(&self) -> Option<MoveState> {
        self.status.moving.as_ref()?;
        Some(self.status.moved.as_ref().map_or(MoveState::Copying, |report| report.state))
    }

    /// The move because of which `spec.pool` may be about to change. The volume must not be opened
    /// meanwhile.
    pub fn unsettled_move(&self) -> Option<&VolumeMove> {
        let is_aborted = self.move_state() == Some(MoveState::Aborted);
        self.status.moving.as_ref().filter(|moving| !is_aborted && self.spec.pool != moving.to)
    }
}
