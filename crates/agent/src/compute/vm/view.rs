//! The inputs and outputs of a VM actor's decisions. Plain values only.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use novacron_driver::NicLink;
use novacron_driver::{Handle, Observed, Stop};
use novacron_model::cluster::node::Hold;
use novacron_model::compute::vm::{Cpu, LiveChange, MigrationSide, Platform, Runtime};
use novacron_model::text::count;
use novacron_model::{Bytes, Error, Name, Object, Time, Vm};
use uuid::Uuid;

use crate::compute::migration_transport::{HaltNotice, TransferResult};
use crate::storage::pool::IoRecovery;

/// All inputs of a decision.
#[derive(Debug, Clone, Copy)]
pub struct View<'a> {
    /// This node's name.
    pub node: &'a str,
    /// The id of the host's current boot.
    pub boot_id: &'a str,
    pub vm: &'a Object<Vm>,
    /// The agent's current runtime status; the store may lag behind it.
    pub runtime: &'a Runtime,
    /// The live process, if there is one.
    pub guest: Option<&'a Guest>,
    /// A live process that does not answer. Nothing else is observed then, and `guest` is absent.
    pub unresponsive: Option<&'a Handle>,
    /// The driver's exit message for a process that is gone.
    pub exit_message: Option<&'a str>,
    /// Disks and media of the spec that are not ready, in order.
    pub unready: &'a [Unready],
    pub snapshots: &'a [SnapshotWork],
    /// The CPU model that a guest would start with now; `None` for the host's own.
    pub cpu: Option<&'a Cpu>,
    /// The machine type that a guest would start with now.
    pub platform: Option<&'a Platform>,
    /// The NUMA nodes of a guest that starts now, if it gets several.
    pub numa_nodes: Option<u32>,
    /// The live guest's NICs; empty if they could not be observed.
    pub nics: &'a [Nic],
    /// Set while all guests of the node must be shut down.
    pub hold: Option<&'a Hold>,
    /// The VM that has to start or stop first, while the node starts or stops all its guests.
    pub predecessor: Option<&'a str>,
    /// Why the VM must not start: it may be running at another site.
    pub site_blocker: Option<&'a str>,
    pub lease: GuestLease,
    /// The process was killed because the lease expired.
    pub lease_expired: bool,
    /// Observed only while an I/O error has paused the guest.
    pub io_recovery: IoRecovery,
    pub local_state: &'a ActorState,
    pub now: Time,
    /// Monotonic time since the actor started.
    pub uptime: Duration,
}

impl View<'_> {
    /// Whether the VM is placed on this node.
    pub fn is_placed_here(&self) -> bool {
        let placement = self.vm.status.placement.as_ref();
        let node = placement.and_then(|placement| placement.node.as_ref());
        node.is_some_and(|node| node.as_str() == self.node)
    }

    /// Whether the spec has changed since it was last reconciled.
    pub fn spec_changed(&self) -> bool {
        self.vm.meta.generation > self.runtime.observed_generation
    }

    /// Whether a guest can be started.
    pub fn disks(&self) -> &Disks {
        self.unready.first().map_or(&Disks::Ready, |unready| &unready.state)
    }

    pub fn stop_request(&self) -> StopRequestId {
        let orders = &self.vm.status.orders;
        StopRequestId {
            generation: self.vm.meta.generation,
            restart: orders.restart,
            restore: orders.restore,
            hold: self.hold.map_or(0, |hold| hold.number),
        }
    }
}

/// A guest's lease state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GuestLease {
    /// The VM may be restarted elsewhere, so it runs here only under a lease.
    pub needed: bool,
    /// The number of the currently valid lease.
    pub held: Option<u64>,
    /// The fencing watchdog stops the live process when the lease expires.
    pub guarded: bool,
}

/// A guest's process, as seen just now; its phase is never `Absent`.
#[derive(Debug, Clone)]
pub struct Guest {
    pub handle: Handle,
    pub observed: Observed,
}

/// A disk that is not ready, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unready {
    pub disk: Name,
    pub state: Disks,
}

/// Whether the disks and images that the guest needs are ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Disks {
    Ready,
    /// The reason for the wait, as a sentence.
    Waiting(String),
    /// The volume is archived, and is recalled when the VM starts. Holds the reason for the wait.
    Archived(String),
    Failed(String),
}

impl Disks {
    /// Why the disk cannot be opened, if waiting will not change that.
    pub fn unusable_reason(&self) -> Option<&str> {
        match self {
            Self::Archived(reason) | Self::Failed(reason) => Some(reason),
            Self::Ready | Self::Waiting(_) => None,
        }
    }
}

/// A NIC of the live guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nic {
    pub mac: String,
    pub bridge: Option<String>,
    pub plug: NicLink,
}

/// A snapshot that is to be taken or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotWork {
    pub name: String,
    pub uid: Uuid,
    pub delete: bool,
}

/// An actor's in-memory record of its own actions. Losing it in a daemon restart is harmless.
#[derive(Debug, Clone, Default)]
pub struct ActorState {
    pub power_button_press: Option<PowerButtonPress>,
    /// The stop request for which a paused guest was resumed, so that it can react to the power
    /// button.
    pub woken: Option<StopRequestId>,
    /// The generation for which pause or resume was tried.
    pub pause_or_resume_generation: Option<u64>,
    /// The number of the last restore that has passed its check.
    pub checked_restore: u64,
    /// The live process has loaded all of the saved state.
    pub is_state_loaded: bool,
    pub io_retry: Option<IoRetry>,
    /// The cluster version under which the live guest's platform and tuning were read from its
    /// driver. A later version can store more of them.
    pub platform_read_in: Option<u32>,
    /// Why NICs could not be plugged in.
    pub nic_attach_failure: Option<NicAttachFailure>,
    /// Refused hot-plug changes since the last successful one, by device.
    pub refused: BTreeMap<String, RejectedChanges>,
    pub migration: MigrationState,
}

/// The last attempt to resume the guest after an I/O error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IoRetry {
    /// The total size of the devices that grow on demand.
    pub capacity: Bytes,
    /// By [`View::uptime`].
    pub at: Duration,
}

/// The local state of a migration from or to this node.
#[derive(Debug, Clone, Default)]
pub struct MigrationState {
    /// A transfer is in progress.
    pub transferring: bool,
    /// The source's notice that its guest has halted.
    pub halt_notice: Option<HaltNotice>,
    /// The result of this node's transfer as the source.
    pub outcome: Option<TransferResult>,
    /// File bytes sent so far, and in total.
    pub file_progress: (u64, u64),
    /// Since when the guest has lacked memory without a stream, by [`View::uptime`].
    pub starved_since: Option<Duration>,
    /// The switchover transaction is prepared.
    pub prepared: bool,
    /// The migration whose switchover, or on the source whose post-copy start, was attempted.
    pub handover_attempted_for: Option<Uuid>,
    /// A local failure, with the migration's task uid.
    pub local_error: Option<(Uuid, Error)>,
}

/// NICs could not be plugged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NicAttachFailure {
    pub reason: String,
    /// By [`View::uptime`].
    pub since: Duration,
}

/// Failed attempts at one hot-plug change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RejectedChanges {
    pub count: u32,
    /// Time of the last failure, by [`View::uptime`].
    pub last: Duration,
    /// When the rollback of a failed attach was last attempted.
    pub rolled_back_at: Option<Duration>,
}

/// The power button was pressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PowerButtonPress {
    pub stop_request: StopRequestId,
    /// First and last time, by [`View::uptime`].
    pub first: Duration,
    pub last: Duration,
}

/// Identifies one stop request, to distinguish it from the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopRequestId {
    pub generation: u64,
    pub restart: u64,
    pub restore: u64,
    /// The number of the node's hold; zero if there is none.
    pub hold: u64,
}

/// The status to report, and the step to take once the report is durable.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    pub runtime: Runtime,
    pub then: Step,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Do(Effect),
    /// Nothing to do until something changes, or this much time has passed.
    Wait(Option<Duration>),
    /// This node is not, or no longer, responsible for the VM.
    Leave,
}

/// One side effect on the host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    Start {
        paused: bool,
    },
    PressPowerButton(Stop),
    Destroy,
    Pause,
    Resume,
    Reset,
    /// Register the process with the fencing watchdog, which stops it if the lease expires.
    RegisterWithWatchdog,
    /// Unregister the process, so that it outlives the lease.
    UnregisterFromWatchdog,
    /// Plug NICs into their bridges.
    AttachNics,
    /// Apply a hot-plug change.
    Hotplug(LiveChange),
    /// Check the requested restore before the guest is stopped for it.
    CheckRestore,
    Restore {
        snapshot: String,
    },
    /// Restores the disks, and starts a paused guest with the snapshot's memory.
    RestoreMemory {
        snapshot: String,
    },
    Snapshot(SnapshotWork),
    /// Save the guest's memory in this volume, and leave the guest halted.
    SaveState {
        volume: Uuid,
    },
    /// Start a paused guest from the saved state.
    LoadState,
    /// Remove the local remains of a deleted VM, and report that.
    CleanUp,
    /// Start an incoming process for a guest from another node.
    StartIncoming,
    /// Measure the dirty rate and link throughput, then report the source as ready.
    MeasureMigration,
    /// Send the guest to another node.
    SendGuest,
    /// Send disk files to another node.
    SendDiskFiles,
    /// Start post-copy: halt the guest here permanently, so that it can resume on the target
    /// without all its memory.
    StartPostCopy,
    /// Send the remaining post-copy memory on a new stream.
    ResumePostCopy,
    /// Kill a guest whose memory will not arrive, for this reason.
    AbortPostCopy(Error),
    /// Commit the switchover to this node and resume the guest.
    SwitchOver,
    /// Roll back: resume the guest on the source.
    RollBack,
    /// Remove the local remains of a VM that has moved to another node.
    CleanUpSource,
    /// Report this side's migration state.
    ReportMigration(Side, MigrationSide),
}

/// A node's role in a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

impl Effect {
    pub fn starts_guest(&self) -> bool {
        matches!(self, Self::Start { .. } | Self::RestoreMemory { .. } | Self::LoadState)
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start { paused: false } => f.write_str("start"),
            Self::Start { paused: true } => f.write_str("start paused"),
            Self::PressPowerButton(Stop::PowerButton) => f.write_str("press the power button"),
            Self::PressPowerButton(Stop::Agent) => f.write_str("ask the guest agent to shut down"),
            Self::Destroy => f.write_str("kill the process"),
            Self::Pause => f.write_str("pause"),
            Self::Resume => f.write_str("resume"),
            Self::Reset => f.write_str("reset"),
            Self::SaveState { .. } => f.write_str("save the memory"),
            Self::LoadState => f.write_str("load the saved memory"),
            Self::CheckRestore => f.write_str("check the snapshot"),
            Self::Restore { snapshot } => write!(f, "restore snapshot {snapshot}"),
            Self::RestoreMemory { snapshot } => {
                write!(f, "restore snapshot {snapshot} with memory")
            }
            Self::Snapshot(work) if work.delete => write!(f, "delete snapshot {}", work.name),
            Self::Snapshot(work) => write!(f, "take snapshot {}", work.name),
            Self::RegisterWithWatchdog => f.write_str("bind the process to the node's lease"),
            Self::UnregisterFromWatchdog => {
                f.write_str("release the process from the node's lease")
            }
            Self::AttachNics => f.write_str("plug NICs into their bridges"),
            Self::Hotplug(change) => describe_change(change, f),
            Self::CleanUp | Self::CleanUpSource => f.write_str("clean up local state"),
            Self::StartIncoming => f.write_str("wait for the guest from another node"),
            Self::MeasureMigration => f.write_str("measure dirty rate and link throughput"),
            Self::SendGuest => f.write_str("send the guest to another node"),
            Self::SendDiskFiles => f.write_str("send files to another node"),
            Self::StartPostCopy => f.write_str("halt the guest for a post-copy"),
            Self::ResumePostCopy => f.write_str("send the rest of the guest's memory"),
            Self::AbortPostCopy(why) => write!(f, "kill the process: {why}"),
            Self::SwitchOver => f.write_str("take the guest over"),
            Self::RollBack => f.write_str("roll back the migration"),
            Self::ReportMigration(_, report) => match &report.error {
                Some(error) => write!(f, "report migration failure: {error}"),
                None => write!(f, "report migration state ({:?})", report.state),
            },
        }
    }
}

fn describe_change(change: &LiveChange, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    match change {
        LiveChange::Attach(disk) => write!(f, "attach disk {}", disk.name),
        LiveChange::Detach(disk) => write!(f, "detach disk {}", disk.name),
        LiveChange::Medium(cdrom) => match &cdrom.image {
            Some(image) => write!(f, "put {image} into drive {}", cdrom.name),
            None => write!(f, "empty drive {}", cdrom.name),
        },
        LiveChange::Ports { nic, .. } => write!(f, "change ports of NIC {nic}"),
        LiveChange::PortSettings { nic, .. } => {
            write!(f, "change settings of NIC {nic}")
        }
        LiveChange::Link { nic, is_down } => {
            write!(f, "{} NIC {nic}", if *is_down { "disconnect" } else { "connect" })
        }
        LiveChange::Cpus(cpus) => write!(f, "change to {}", count(*cpus, "CPU")),
        LiveChange::Size { cpus, memory } => {
            write!(f, "change to {} and {memory}", count(*cpus, "CPU"))
        }
        LiveChange::Memory(dimms) => {
            write!(f, "change to {}", count(dimms.len(), "memory module"))
        }
        LiveChange::Nics(nics) => {
            write!(f, "change to {}", count(nics.len(), "NIC"))
        }
        LiveChange::HostDevices(_) => f.write_str("change host devices"),
    }
}
