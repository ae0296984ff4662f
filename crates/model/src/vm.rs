//! Virtual machines.
//!
//! `spec.run` says what the VM should be doing; verbs that are not a state (restart, reset) are
//! *orders*: numbers that admission raises and the agent catches up with, so that performing one
//! twice is the same as once and none is lost in a crash.
//!
//! ```text
//!  pending ─▶ creating ─▶ starting ─▶ running ◀─▶ paused
//!                 │            │         │          │
//!                 ▼            ▼         ▼          ▼
//!               failed      failed    stopping ─▶ stopped
//! ```

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::catalogue::ImageName;
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::units::{Bytes, MilliCpu, Seconds, Time};

pub mod cloud_init;
pub mod cpu;
pub mod device;
pub mod hardware;
pub mod live;
pub mod migration;
pub mod numa;
pub mod runtime;
pub mod schedule;

pub use cloud_init::CloudInit;
pub use cpu::{Cpu, CpuModel};
pub use device::{Disk, Nic, PortForward, Protocol};
pub use hardware::{Cdrom, DiskBus, Firmware, Hardware, NicModel, Pending, Preset};
pub use live::{BegunChange, LiveChange};
pub use migration::{
    Left, LeftFile, Migration, MigrationMethod, MigrationMode, MigrationSide, MigrationStep,
    MovingDisk, Passage, SideState,
};
pub use numa::{CellShare, NumaPolicy};
pub use runtime::{
    Exit, ExitCause, Failure, GuestAgent, NicState, OrdersDone, RefusedChange, Runtime,
};
pub use schedule::{ScheduleStatus, SnapshotSchedule};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vm;

impl Kind for Vm {
    const KIND: &'static str = "vm";
    const PLURAL: &'static str = "vms";
    const SCOPE: Scope = Scope::Project;
    type Spec = VmSpec;
    type Status = VmStatus;

    fn summarize(meta: &Meta, spec: &VmSpec, status: &mut VmStatus) {
        status.pending = hardware::pending(spec, status.runtime.as_ref());
        // Why it has no node, or what is wrong with the one it has.
        let placed = status.placement.as_ref().and_then(|placement| placement.reason.clone());
        (status.state, status.reason) = match (&status.runtime, &status.placement) {
            _ if meta.deleting.is_some() => (VmState::Deleting, None),
            (Some(runtime), Some(now)) if runtime.is_past(now) && !status.is_handed_over() => {
                (VmState::Starting, None)
            }
            (Some(runtime), _) => (runtime.state, placed.or_else(|| runtime.reason.clone())),
            (None, Some(placement)) if placement.node.is_some() => (VmState::Creating, placed),
            (None, _) => (VmState::Pending, placed),
        };
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmSpec {
    #[serde(default)]
    pub run: Run,
    /// Virtual CPUs.
    #[serde(default = "default_cpus")]
    #[schema(minimum = 1, maximum = 1024)]
    pub cpus: u32,
    #[serde(default)]
    pub cpu_model: CpuModel,
    #[serde(default = "default_memory")]
    pub memory: Bytes,
    #[serde(default)]
    pub numa: NumaPolicy,
    /// Each virtual CPU has a physical one to itself, which no other VM runs on.
    #[serde(default)]
    pub pinned: bool,
    /// What it was made from. A bundle's kernel is booted directly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageName>,
    /// In boot order.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub disks: Vec<Disk>,
    /// Absent on creation means one NIC on the default network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 8)]
    pub nics: Option<Vec<Nic>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
    #[serde(default)]
    pub restart: RestartPolicy,
    /// What happens when its node is lost.
    #[serde(default)]
    pub ha: Ha,
    /// Of the VMs of a lost node those with the lowest number are started first.
    #[serde(default)]
    #[schema(minimum = -1000, maximum = 1000)]
    pub restart_order: i32,
    /// Which guests the machine is made for.
    #[serde(default)]
    pub preset: Preset,
    #[serde(default)]
    pub firmware: Firmware,
    /// A TPM 2.0, kept by swtpm.
    #[serde(default)]
    pub tpm: bool,
    #[serde(default)]
    #[schema(max_items = 4)]
    pub cdroms: Vec<Cdrom>,
    /// Names of disks and CD-ROM drives in the order in which they are tried. What is not named
    /// comes after: disks first, then CD-ROM drives, each in its own order.
    #[serde(default)]
    #[schema(max_items = 20)]
    pub boot: Vec<String>,
    /// Placement groups whose rules it follows.
    #[serde(default)]
    #[schema(max_items = 8)]
    pub groups: Vec<Name>,
    /// Which nodes it may run on; all unless said. Looked at when it is given a node: a VM that has
    /// one stays there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<On>,
    /// Refuses to be deleted.
    #[serde(default)]
    pub protected: bool,
    /// Snapshots that are taken by themselves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotSchedule>,
    /// Free text of the user.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(max_length = 8192)]
    pub notes: String,
}

impl Default for VmSpec {
    fn default() -> Self {
        Self {
            run: Run::default(),
            cpus: default_cpus(),
            cpu_model: CpuModel::default(),
            memory: default_memory(),
            numa: NumaPolicy::default(),
            pinned: false,
            image: None,
            disks: Vec::new(),
            nics: None,
            cloud_init: None,
            restart: RestartPolicy::default(),
            ha: Ha::default(),
            restart_order: 0,
            preset: Preset::default(),
            firmware: Firmware::default(),
            tpm: false,
            cdroms: Vec::new(),
            boot: Vec::new(),
            groups: Vec::new(),
            on: None,
            protected: false,
            snapshots: None,
            notes: String::new(),
        }
    }
}

/// What a VM asks of its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct On {
    /// The zone that the node belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Name>,
    /// Labels that the node carries.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Take another node when none of these has room.
    #[serde(default)]
    pub preferred: bool,
}

fn default_cpus() -> u32 {
    2
}

fn default_memory() -> Bytes {
    Bytes::gib(2)
}

/// Size of a root disk unless the image is larger or the user says otherwise.
pub const ROOT_DISK: Bytes = Bytes::gib(10);

/// What the VM should be doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Run {
    Running,
    #[default]
    Stopped,
    Paused,
}

/// What happens when a guest ends without being asked to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// After a crash, with growing pauses; not after the guest shut itself down.
    #[default]
    OnFailure,
    /// Also after the guest shut itself down.
    Always,
    Never,
}

/// What happens to a VM when its node is lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Ha {
    /// It stays where it is, and runs on there if the node still does.
    #[default]
    None,
    /// It is started on another node. In return its guest ends when its own node has lost touch with
    /// the cluster, so that it never runs twice.
    Restart,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VmStatus {
    /// Derived from the rest.
    #[serde(default)]
    pub state: VmState,
    /// Why it is in that state, as a sentence, where there is something to say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Derived: changes of the spec that the running guest gets at its next start.
    #[serde(default)]
    pub pending: Vec<Pending>,
    /// Writer: the scheduler.
    #[serde(default)]
    pub placement: Option<Placement>,
    /// Writer: admission of the verbs.
    #[serde(default)]
    pub orders: Orders,
    /// Writer: the agent of `placement.node`.
    #[serde(default)]
    pub runtime: Option<Runtime>,
    /// Writer: the controller of `spec.snapshots`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleStatus>,
    /// On its way to another node. Writer: the migration controller; admission begins it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
    /// Writer: the agent of `migration.from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub departure: Option<MigrationSide>,
    /// Writer: the agent of `migration.to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival: Option<MigrationSide>,
    /// Nodes that have yet to clean up after it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<Left>,
    /// It has made room for the maintenance of its node. Writer: the maintenance controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<Away>,
}

impl VmStatus {
    /// A live guest has come with the placement: what its former node said of it holds still.
    pub fn is_handed_over(&self) -> bool {
        self.migration.as_ref().is_some_and(|it| it.step == MigrationStep::Resume && !it.still)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VmState {
    /// Waits for a node; `reason` says why.
    #[default]
    Pending,
    /// Its disks are being made.
    Creating,
    Starting,
    Running,
    Paused,
    Stopping,
    Stopped,
    /// Ended badly and will not be tried again by itself, or is waiting for the next try.
    Failed,
    Deleting,
}

impl fmt::Display for VmState {
    /// As the API writes it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// What the maintenance of a node has asked of a VM, and what is made up for afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Away {
    /// The node to which it comes back.
    pub home: Name,
    /// The VM's epoch when it has gone where it was sent. With a later one somebody else has moved it
    /// since, and it stays.
    pub epoch: u64,
    /// Its last migration for this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Uuid>,
    /// Its guest was shut down for it and is started again.
    #[serde(default)]
    pub stopped: bool,
}

/// An epoch is a number that each move raises, and above it the era, which a recovery of the cluster does,
/// and the restore of a backup.
pub const ERA: u64 = 1 << 32;
const HOUR_MS: i64 = 3_600_000;

/// The epoch of a placement in the era that begins now. Eras are counted in hours, for others may have begun
/// from the same state before.
pub fn begin_era(epoch: u64, now: Time) -> u64 {
    let hour = u64::try_from(now.0 / HOUR_MS).unwrap_or_default();
    (epoch / ERA + 1).max(hour) * ERA + epoch % ERA
}

/// Where the VM runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Placement {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Raised with every change of `node`; whoever carries an older one has no rights.
    #[serde(default)]
    pub epoch: u64,
    /// Why there is no node, or that it is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What the node's counters hold for this VM.
    #[serde(default)]
    pub cpu: MilliCpu,
    #[serde(default)]
    pub memory: Bytes,
    /// How this is divided over the node's NUMA cells; empty where it has one, unless `pinned`.
    #[serde(default)]
    pub cells: Vec<CellShare>,
}

impl Placement {
    /// Whether a guest that was started under `epoch`, on this node, may go on: it is of this very
    /// placement, if perhaps from before a recovery.
    pub fn is_of(&self, epoch: u64) -> bool {
        epoch <= self.epoch && epoch % ERA == self.epoch % ERA
    }
}

/// Verbs that are not a state. The agent compares each with `runtime.done`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Orders {
    #[serde(default)]
    pub restart: u64,
    #[serde(default)]
    pub reset: u64,
    #[serde(default)]
    pub restore: u64,
    /// The snapshot's name (`VM.SNAPSHOT`) of the last `restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<String>,
    /// When the last `restore` was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_at: Option<Time>,
    /// How the last stop or restart is to be done.
    #[serde(default)]
    pub stop: StopOrder,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopOrder {
    /// How long the guest may take after the power button was pressed.
    #[serde(default = "stop_timeout")]
    pub timeout: Seconds,
    /// Cut the power when the time is up; otherwise the task fails and the guest runs on.
    #[serde(default)]
    pub force: bool,
}

impl Default for StopOrder {
    fn default() -> Self {
        Self { timeout: stop_timeout(), force: false }
    }
}

fn stop_timeout() -> Seconds {
    Seconds(60)
}
