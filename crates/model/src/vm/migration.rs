//! A VM on its way from one node to another.
//!
//! ```text
//!  prepare ─▶ [snapshots] ─▶ copy ─▶ [post_copy] ─▶ the VM is placed on the target ─▶ resume ─▶ over
//!     └────────────┴──────────┼───────────┘
//!                             ▼
//!                           undo ─▶ release ─▶ over
//! ```
//!
//! The source and the target each tell in a section of their own how far they are. Until the VM is
//! placed on the target, that has no right to let the guest run.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::numa::CellShare;
use crate::error::Error;
use crate::name::Name;
use crate::units::{Bytes, MilliCpu, Seconds, Time};

/// Section of the VM with a [`MigrationSide`], written by the source's agent.
pub const DEPARTURE: &str = "departure";
/// The same of the target's agent.
pub const ARRIVAL: &str = "arrival";
/// Section of the VM with the transaction that places it on the target: the target's agent commits it
/// once the source has sent all and the target holds all. Writer: the migration controller.
pub const SWITCH: &str = "switch";
/// Sections `left/NODE` hold a [`Left`] each.
pub const LEFT: &str = "left";

/// For how long a guest may stand still, unless said.
pub const MAX_DOWNTIME_MS: u64 = 300;
/// How long a migration may take, unless said.
pub const DEADLINE: Seconds = Seconds(600);
/// Disks that come along give it more time: a second for so many bytes.
pub const DISKS_PER_SECOND: Bytes = Bytes::mib(10);
/// For how long a guest stands still beside the time that the last of its memory takes: its devices
/// follow, and the VM becomes the target's with a transaction.
pub const HAND_OVER_MS: u64 = 30;

/// There as long as a migration is under way. Writer: the migration controller; admission begins it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Migration {
    /// Names all that is done for it, on both nodes.
    pub task: Uuid,
    pub from: Name,
    pub to: Name,
    pub step: MigrationStep,
    pub began: Time,
    /// The guest may stand still for this long.
    pub max_downtime_ms: u64,
    /// Undone if the guest has not arrived by then, counted from `began`.
    pub deadline: Seconds,
    /// What was wished for, as far as both nodes can do it.
    #[serde(default)]
    pub mode: MigrationMode,
    /// Memory takes no more of the line within a second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// Chosen with the forecast.
    #[serde(default)]
    pub method: MigrationMethod,
    /// It has come to step `post_copy`: the guest may need both nodes, and is lost with either.
    #[serde(default)]
    pub split: bool,
    /// What the counters of `to` hold for it until it is placed there.
    pub cpu: MilliCpu,
    pub memory: Bytes,
    /// How this is divided over the NUMA cells of `to`.
    #[serde(default)]
    pub cells: Vec<CellShare>,
    /// No guest runs: its disks go alone, and nothing else takes time.
    #[serde(default)]
    pub still: bool,
    /// What lies on pools that `to` does not reach, and comes along.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<MovingDisk>,
    /// The pool of `to` into which they come; into those of the same names unless said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// What was to be expected before the copy began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Passage>,
    /// The guest changes so little that it need not be slowed down for the copy to come to an end.
    #[serde(default)]
    pub calm: bool,
    /// For how long the guest is to stand still for the last of its memory; longer only if that does not suffice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// Why it is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Error>,
}

impl Migration {
    /// Whether it takes step `snapshots`.
    pub fn has_snapshots(&self) -> bool {
        self.disks.iter().any(|disk| disk.snapshots)
    }

    /// The volume of this name, if it comes along.
    pub fn disk(&self, volume: &str) -> Option<&MovingDisk> {
        self.disks.iter().find(|disk| disk.volume.as_str() == volume)
    }

    /// The pool of `to` into which a disk comes.
    pub fn pool_of<'a>(&'a self, disk: &'a MovingDisk) -> &'a Name {
        self.pool.as_ref().unwrap_or(&disk.pool)
    }

    /// The files that `from` has of the VM's disks.
    pub fn files(&self) -> Vec<LeftFile> {
        let file = |disk: &MovingDisk| LeftFile { volume: disk.uid, pool: disk.pool.clone() };
        self.disks.iter().map(file).collect()
    }

    /// The files that `to` has of them.
    pub fn copies(&self) -> Vec<LeftFile> {
        let copy = |disk: &MovingDisk| {
            let pool = self.pool_of(disk).clone();
            LeftFile { volume: disk.uid, pool }
        };
        self.disks.iter().map(copy).collect()
    }
}

/// Whether a guest may go on before all of its memory has arrived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationMode {
    /// Only where the goal cannot be met otherwise, and after its memory was sent once.
    #[default]
    Auto,
    /// Never: whatever fails, the guest goes on.
    PreCopy,
    /// At once.
    PostCopy,
}

/// How a guest's memory travels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationMethod {
    /// The guest goes on at the target, which fetches what it lacks.
    pub post_copy: bool,
    /// Connections that carry pages side by side (multifd); with none, pages go with the rest of the guest.
    pub channels: u32,
    /// Channels are compressed with zstd.
    pub compressed: bool,
}

/// A volume that goes with its VM from a pool of one node into a pool of another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MovingDisk {
    pub volume: Name,
    pub uid: Uuid,
    /// Where it lies on `from`.
    pub pool: Name,
    /// Uid of the image that it lies over, which `to` has to have first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<Uuid>,
    /// It holds snapshots, which its guest does not see: its file goes ahead of that.
    #[serde(default)]
    pub snapshots: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum MigrationStep {
    /// The target starts a process that waits for the guest; the source finishes what it was doing.
    Prepare,
    /// Files with snapshots go to the target, which starts its process only then.
    Snapshots,
    /// The guest's disks and its memory go to the target while the guest runs.
    Copy,
    /// The guest halts on the source for good, with memory that has yet to go. It cannot be cancelled.
    PostCopy,
    /// The VM is the target's, which lets the guest go on. There is no way back.
    Resume,
    /// The target's process is ended.
    Undo,
    /// That is gone, and the guest goes on where it was; one that has halted for good starts anew there.
    Release,
}

impl MigrationStep {
    /// The VM is the source's still, and is to become the target's.
    pub fn is_going(self) -> bool {
        matches!(self, Self::Prepare | Self::Snapshots | Self::Copy | Self::PostCopy)
    }
}

/// How far one side has come. Writer: the agent of that side's node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MigrationSide {
    /// Of another task it says nothing of this one.
    pub task: Uuid,
    pub state: SideState,
    /// It cannot go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// What it took, as far as this side knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub passage: Option<Passage>,
    /// What the source has measured before the copy, where it could.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pace: Option<Pace>,
}

/// What a migration's forecast rests on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Pace {
    /// What the guest holds, and is to be sent at least once.
    pub memory: Bytes,
    /// How much of it the guest changes within a second.
    pub changes: Bytes,
    /// What the line between the nodes takes within a second.
    pub line: Bytes,
    /// What disks hold that come along.
    #[serde(default)]
    pub disks: Bytes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SideState {
    /// The source can send the guest; the target waits for it.
    Ready,
    /// The source has sent the snapshots; the target waits for the guest on top of them.
    Seeded,
    /// The source has sent what is to go ahead of a post-copy.
    Behind,
    /// The source cannot go on by itself; the target can go on, and holds still.
    Done,
    /// After a post-copy: the target has all of the memory.
    Whole,
    /// As if nothing had been: the guest is the source's alone.
    Back,
}

/// What it takes to bring a guest to another node, expected or measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Passage {
    /// From the first byte until the guest goes on.
    pub total_ms: u64,
    /// For how long the guest stands still.
    pub downtime_ms: u64,
    /// Bytes that are sent.
    pub bytes: Bytes,
    /// How often memory is gone through; what the guest changes meanwhile is sent again.
    pub passes: u64,
}

impl Passage {
    /// With the time and the bytes of what has gone ahead.
    pub fn after(self, ahead: Self) -> Self {
        let bytes = Bytes(self.bytes.0.saturating_add(ahead.bytes.0));
        Self { total_ms: self.total_ms.saturating_add(ahead.total_ms), bytes, ..self }
    }
}

/// A node that the VM has left, and that has yet to clean up after it. Writer: the migration
/// controller; the node's agent takes its own away.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Left {
    pub node: Name,
    /// Disks that have gone with the VM, or were to come with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub files: Vec<LeftFile>,
}

/// What a node still has of a volume that is another's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LeftFile {
    /// Its uid.
    pub volume: Uuid,
    pub pool: Name,
}
