//! The interface of a hypervisor driver.
//!
//! An optional capability (a "power" in the code) is an optional trait object, never a method that
//! fails. Every `ensure` is idempotent. Guests outlive the process that started them; a stored
//! [`Handle`] finds the guest again.

#[cfg(feature = "contract")]
pub mod contract;
pub mod freeze;
pub mod migration;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::{BoxStream, StreamExt};
use novacron_model::compute::vm::{
    Cpu, DiskBus, Firmware, GuestAgent, NicModel, NumaPolicy, Preset, Protocol,
};
use novacron_model::monitoring::metrics::Counters;
use novacron_model::storage::volume::{DiskFormat, IoLimits};
use novacron_model::units::{Bytes, Time};
use novacron_model::{Code, CpuSet, Error, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::broadcast::{self, error::RecvError};
use uuid::Uuid;

pub use freeze::{Freeze, Frozen, while_frozen};
pub use migration::{
    Migration, MigrationParams, MigrationProgress, Mirror, PostCopy, Streams, TransferState,
};

/// The capabilities of a driver on this host, used for scheduling and for accurate errors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// `qemu` or `sim`.
    pub driver: &'static str,
    pub version: String,
    /// `kvm`, `tcg` or `sim`.
    pub accelerator: String,
    /// A sentence that explains why this accelerator was chosen.
    pub reason: String,
    pub max_cpus: u32,
    /// Names of the optional capabilities; each matches the accessor of the same name.
    pub powers: Vec<&'static str>,
    /// VM features that are unavailable on this host: `uefi`, `uefi_secure`, `tpm`.
    pub lacks: Vec<&'static str>,
    /// The largest CPU feature set available to guests; `None` if it cannot be determined.
    pub cpu: Option<Cpu>,
}

/// The fully resolved configuration of a guest. All paths are absolute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub uid: Uuid,
    /// Used only for the process title and the guest's DMI data.
    pub name: String,
    pub epoch: u64,
    pub cpus: u32,
    /// The guest's CPU model. The guest does not start unless the host provides exactly this model.
    /// `None` exposes all features of the host CPU.
    pub cpu: Option<Cpu>,
    pub memory: Bytes,
    /// The guest's NUMA nodes; their CPUs and memory add up to the machine's. If empty, the guest
    /// sees one node and the host places its memory freely.
    pub cells: Vec<GuestCell>,
    /// CPU affinity. `None` allows all host CPUs.
    pub seats: Option<CpuAffinity>,
    pub boot: Boot,
    pub drives: Vec<Drive>,
    pub cdroms: Vec<CdromDrive>,
    /// Read-only `cidata` disk.
    pub cidata: Option<PathBuf>,
    pub nics: Vec<NicPort>,
    pub preset: Preset,
    /// Firmware settings persist for the life of the VM.
    pub firmware: Firmware,
    /// Whether the guest has a TPM. Its secrets persist for the life of the VM.
    pub tpm: bool,
    /// Start with the vCPUs paused.
    pub paused: bool,
    /// Wait for an incoming migration, and never resume automatically. Requires the `migration`
    /// capability.
    pub incoming: bool,
}

/// A NUMA node of a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestCell {
    pub cpus: u32,
    pub memory: Bytes,
    /// The host cells to allocate the memory from, according to `policy`.
    pub from: Vec<u32>,
    pub policy: NumaPolicy,
}

/// CPU affinity of a guest: the host CPUs that its threads may run on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CpuAffinity {
    /// Host CPUs for each vCPU.
    pub cpus: Vec<CpuSet>,
    /// Host CPUs for all other hypervisor threads (emulator threads).
    pub rest: CpuSet,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Boot {
    /// The firmware boots the drives in their order.
    Firmware,
    Kernel {
        kernel: PathBuf,
        initrd: Option<PathBuf>,
        /// Kernel command line.
        cmdline: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drive {
    /// Serial number in the guest, at most 20 bytes; unique in the machine.
    pub serial: String,
    pub bus: DiskBus,
    /// Position in the boot order, from 1; unique among the machine's disks and CD-ROM drives.
    pub boot_index: u32,
    pub path: PathBuf,
    /// Always passed to the hypervisor; formats are never probed.
    pub format: DiskFormat,
    /// The read-only backing image of a qcow2 overlay, with its format.
    pub backing: Option<(PathBuf, DiskFormat)>,
    /// Enforced from the start by drivers with the `hotplug` capability; ignored by others.
    pub limits: IoLimits,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CdromDrive {
    /// Unique in the machine.
    pub name: String,
    /// A raw, read-only file; `None` for an empty drive.
    pub medium: Option<PathBuf>,
    pub boot_index: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NicPort {
    /// Six bytes, locally administered, derived from the VM's uid and the NIC's index.
    pub mac: [u8; 6],
    pub model: NicModel,
    /// The host bridge that the NIC is attached to; `None` on a `user` network.
    pub bridge: Option<String>,
    /// Port forwards; only on a `user` network.
    pub forwards: Vec<Forward>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Forward {
    pub address: IpAddr,
    pub host: u16,
    pub guest: u16,
    pub protocol: Protocol,
}

/// Identifies a started guest, even across daemon restarts. Stored with the VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    pub driver: String,
    pub uid: Uuid,
    pub epoch: u64,
    pub pid: u32,
    /// Clock ticks after boot at which the process started (field 22 of `/proc/PID/stat`).
    pub start_ticks: u64,
    /// The host's boot id when the process started.
    pub boot_id: String,
}

/// The state of a guest as observed by its driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    pub phase: Phase,
    /// When the guest's process was started.
    pub started: Option<Time>,
    /// An optional one-sentence explanation (`paused: the pool's disk is full`).
    pub reason: Option<String>,
    pub agent: Option<GuestAgent>,
    /// The current or latest outgoing migration since the guest started.
    pub transfer: Option<MigrationProgress>,
    /// An incoming post-copy migration has not delivered all memory yet. While the hypervisor is
    /// blocked on missing pages and does not respond, the phase is [`Phase::Arriving`].
    pub partial: bool,
}

impl Observed {
    pub fn absent(reason: Option<String>) -> Self {
        let phase = Phase::Absent;
        Self { phase, started: None, reason, agent: None, transfer: None, partial: false }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// No process.
    Absent,
    Running,
    /// Paused by a user.
    Paused,
    /// Paused by the hypervisor after a disk write failed (usually for lack of space).
    PausedOnIoError,
    /// The guest has powered itself off; the process waits to be destroyed.
    ShutDown,
    /// The guest panicked or the hypervisor cannot continue.
    Crashed,
    /// The process is waiting for an incoming migration.
    Arriving,
    /// The guest has been fully migrated to another host. It resumes here only after `take_back`.
    Sent,
    /// The guest is the source of a post-copy migration and never resumes here. The process serves
    /// its memory to the target.
    Serving,
}

/// How to shut down a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// Press the power button; returns at once.
    PowerButton,
    /// Ask the guest agent, where there is one; returns at once.
    Agent,
}

/// A hint that a guest's state may have changed and should be observed again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestEvent {
    pub uid: Uuid,
    /// QMP's name of the event, or `EXITED`, `AGENT`.
    pub name: String,
}

#[async_trait]
pub trait Hypervisor: Send + Sync + 'static {
    fn capabilities(&self) -> &Capabilities;

    /// Starts the machine's process if needed, and returns once it responds. Adopts a live process
    /// with the same uid and epoch in any run state; a process with an older epoch is an error.
    async fn ensure(&self, machine: &Machine) -> Result<Handle>;

    /// Returns the guest's current state. Never starts anything.
    async fn observe(&self, handle: &Handle) -> Result<Observed>;

    /// Finds the live process with this uid, however it was started. Used to adopt a guest when the
    /// daemon died between starting it and storing its handle.
    async fn find(&self, uid: Uuid) -> Result<Option<Handle>>;

    /// Lists all live guests on this host, including those started by an earlier daemon.
    async fn guests(&self) -> Result<Vec<Handle>>;

    async fn stop(&self, handle: &Handle, how: Stop) -> Result<()>;

    /// Terminates the process and returns once it has exited. Only disks and logs remain.
    async fn destroy(&self, handle: &Handle) -> Result<()>;

    /// Copies the shareable non-disk state (UEFI variables) of VM `from` to VM `to`, a clone that
    /// has never been started. Does not overwrite state that `to` already has.
    async fn inherit(&self, _from: Uuid, _to: Uuid) -> Result<()> {
        Ok(())
    }

    /// Removes the driver's files for a VM (run directory, logs). The process must have exited.
    async fn forget(&self, uid: Uuid) -> Result<()>;

    /// Returns the last `limit` bytes of the hypervisor's own log for a guest, even after it
    /// exited.
    async fn log(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>>;

    fn events(&self) -> BoxStream<'static, GuestEvent>;

    /// Pause, resume, reset.
    fn control(&self) -> Option<&dyn Control> {
        None
    }

    fn serial(&self) -> Option<&dyn Serial> {
        None
    }

    fn screen(&self) -> Option<&dyn Screen> {
        None
    }

    fn guest_agent(&self) -> Option<&dyn Agent> {
        None
    }

    fn snapshots(&self) -> Option<&dyn Snapshots> {
        None
    }

    /// Online disk resize. Without it, the disks of a live guest keep their size.
    fn online_resize(&self) -> Option<&dyn OnlineResize> {
        None
    }

    /// Device hotplug. Without it, a live guest keeps the devices it started with.
    fn hotplug(&self) -> Option<&dyn Hotplug> {
        None
    }

    fn freeze(&self) -> Option<&dyn Freeze> {
        None
    }

    fn metrics(&self) -> Option<&dyn Metrics> {
        None
    }

    /// Live migration. Without it, a live guest stays on its host.
    fn migration(&self) -> Option<&dyn Migration> {
        None
    }

    /// Incoming post-copy migration. Without it, a guest resumes here only after all its memory has
    /// arrived.
    fn post_copy(&self) -> Option<&dyn PostCopy> {
        None
    }

    /// Bridge networking. Without it, no machine may have a NIC on a bridge.
    fn bridges(&self) -> Option<&dyn Bridges> {
        None
    }

    /// CPU and NUMA affinity. Without it, a machine's `cells` and `seats` are ignored.
    fn affinity(&self) -> Option<&dyn Affinity> {
        None
    }
}

/// The `control` capability: pause, resume and reset.
#[async_trait]
pub trait Control: Send + Sync {
    async fn pause(&self, handle: &Handle) -> Result<()>;
    /// Also resumes a guest that was paused by an I/O error.
    async fn resume(&self, handle: &Handle) -> Result<()>;
    async fn reset(&self, handle: &Handle) -> Result<()>;
}

/// A byte stream into a guest.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// The `serial` capability: the serial console.
#[async_trait]
pub trait Serial: Send + Sync {
    /// Connects to the serial console. Several clients may be connected at once; all receive the
    /// output and all may send input.
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>>;

    /// Returns the last `limit` bytes of serial output, even after the guest exited.
    async fn tail(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>>;

    /// Prepends serial output from the guest's previous host to its local serial log.
    async fn prepend_log(&self, uid: Uuid, before: &[u8]) -> Result<()>;
}

/// The `screen` capability: the graphical console.
#[async_trait]
pub trait Screen: Send + Sync {
    /// An RFB (VNC) connection without authentication.
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>>;
}

/// The `guest_agent` capability.
#[async_trait]
pub trait Agent: Send + Sync {
    async fn info(&self, handle: &Handle) -> Result<GuestAgent>;
    async fn exec(&self, handle: &Handle, exec: &Exec) -> Result<ExecOutput>;
    /// Writes a whole file in the guest and returns the number of bytes written.
    async fn push(
        &self,
        handle: &Handle,
        path: &Path,
        from: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<u64>;
    async fn pull(
        &self,
        handle: &Handle,
        path: &Path,
        to: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<u64>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exec {
    /// Program and arguments; no shell.
    pub argv: Vec<String>,
    /// `NAME=value` pairs, added to the agent's environment.
    pub env: Vec<String>,
    pub stdin: Vec<u8>,
    pub timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecOutput {
    /// 128 + signal when it was killed.
    pub exit_code: i32,
    pub stdout: Vec<u8>,
    pub stderr: Vec<u8>,
    /// The agent kept only part of the output.
    pub truncated: bool,
}

/// The `snapshots` capability: point-in-time internal snapshots of all drives of a machine.
#[async_trait]
pub trait Snapshots: Send + Sync {
    /// Takes a snapshot. `handle` is the live guest, or `None` if it is stopped. Idempotent by
    /// `tag`.
    async fn take(&self, handle: Option<&Handle>, drives: &[Drive], tag: Uuid) -> Result<()>;
    async fn delete(&self, handle: Option<&Handle>, drives: &[Drive], tag: Uuid) -> Result<()>;
    /// The guest must be stopped.
    async fn restore(&self, drives: &[Drive], tag: Uuid) -> Result<()>;
    /// The data allocated in the drives when the snapshot was taken, excluding backing images.
    async fn size(&self, drives: &[Drive], tag: Uuid) -> Result<Bytes>;
}

/// The `growth` capability: online disk resize.
#[async_trait]
pub trait OnlineResize: Send + Sync {
    /// Grows the drive backed by `path` to at least `size` and returns its new size, or `None` if
    /// the guest has no such drive. Idempotent.
    async fn grow(&self, handle: &Handle, path: &Path, size: Bytes) -> Result<Option<Bytes>>;
}

/// The `hotplug` capability: adds and removes devices of a live guest. All methods are idempotent
/// and identify drives by file path. A rejected change leaves the guest unchanged; `Unsupported`
/// means that the change cannot take effect before the next start.
#[async_trait]
pub trait Hotplug: Send + Sync {
    /// Attaches a drive and applies its I/O limits.
    async fn attach(&self, handle: &Handle, drive: &Drive) -> Result<()>;

    /// Detaches a drive and returns once its file is closed. If the guest does not release the
    /// drive in time, it keeps running with the drive and may release it later.
    async fn detach(&self, handle: &Handle, path: &Path) -> Result<()>;

    /// Sets the I/O limits of a drive. Does nothing if the guest has no such drive.
    async fn limit(&self, handle: &Handle, path: &Path, limits: IoLimits) -> Result<()>;

    /// Changes or ejects the medium in a CD-ROM drive.
    async fn change_medium(&self, handle: &Handle, cdrom: &CdromDrive) -> Result<()>;

    /// Removes the port forwards `ends` and adds `begins` on the NIC at index `nic`, which must be
    /// on a `user` network. The change is atomic, unless one of the [`PRIVILEGED_PORTS`] is
    /// rejected: then no forward is removed, and those on free ports have been added.
    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        ends: &[Forward],
        begins: &[Forward],
    ) -> Result<()>;
}

/// The `figures` capability: resource usage metrics of guests.
#[async_trait]
pub trait Metrics: Send + Sync {
    /// Returns counters since the guest's process started, or `None` once it has exited. Returns
    /// quickly: values that the hypervisor does not report in time are omitted.
    async fn totals(&self, handle: &Handle) -> Result<Option<Counters>>;
}

/// The `affinity` capability: pins guest memory and CPUs to host resources. `ensure` applies the
/// pinning before the guest runs.
#[async_trait]
pub trait Affinity: Send + Sync {
    /// Sets the CPU affinity of a live guest's threads. Idempotent.
    async fn set_affinity(&self, handle: &Handle, seats: &CpuAffinity) -> Result<()>;

    /// Returns the current CPU affinity of each vCPU of a live guest.
    async fn vcpu_affinity(&self, handle: &Handle) -> Result<Vec<CpuSet>>;
}

/// The `bridges` capability: NICs on host bridges. `ensure` attaches them; a bridge may be removed
/// and recreated while the guest runs. Only the NICs' own tap devices are changed on the host.
#[async_trait]
pub trait Bridges: Send + Sync {
    /// Checks that NICs can be attached to this bridge now; the error gives the reason if not.
    async fn check(&self, bridge: &str) -> Result<()>;

    /// Returns the attachment state of each NIC of a live guest.
    async fn plugs(&self, handle: &Handle, nics: &[NicPort]) -> Result<Vec<NicLink>>;

    /// Attaches the detached NICs of a live guest to their bridges. Idempotent.
    async fn plug(&self, handle: &Handle, nics: &[NicPort]) -> Result<()>;

    /// Yields a hint to check again whenever a bridge appears or disappears.
    fn changes(&self) -> BoxStream<'static, ()>;
}

/// Whether a NIC is attached to its bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NicLink {
    /// Attached to its bridge, or not on a bridge network.
    In,
    /// Detached, although its bridge exists.
    Out,
    /// Detached and cannot be attached; holds the reason as a sentence.
    Cut(String),
}

/// Host ports that require root. They can be forwarded only when the guest's process starts.
pub const PRIVILEGED_PORTS: std::ops::Range<u16> = 1..1024;

/// The message shown when the `bridges` capability is missing.
pub const BRIDGES_NEED: &str = "bridge networks need root (CAP_NET_ADMIN)";

pub fn no_such_bridge(bridge: &str) -> Error {
    Error::conflict(format!("bridge \"{bridge}\" does not exist"))
        .hint("create the bridge or choose another; see docs/networks.md")
}

/// A subscriber that lags loses only hints, which is harmless: it observes the guest anyway.
pub fn event_stream(events: broadcast::Receiver<GuestEvent>) -> BoxStream<'static, GuestEvent> {
    futures::stream::unfold(events, |mut events| async {
        loop {
            match events.recv().await {
                Ok(event) => return Some((event, events)),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    })
    .boxed()
}

/// Checks that a live guest may be adopted for `machine`. Both drivers return this error.
pub fn same_epoch(live: &Handle, machine: &Machine) -> Result<()> {
    if live.epoch == machine.epoch {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "guest {} is already running with epoch {}; cannot start epoch {}",
        live.uid, live.epoch, machine.epoch
    ))
    .hint("destroy the other process first"))
}

pub fn not_running(uid: Uuid) -> Error {
    Error::conflict(format!("guest {uid} is not running")).hint("start the VM first")
}

pub fn still_runs(uid: Uuid) -> Error {
    Error::conflict(format!("guest {uid} is still running")).hint("destroy it first")
}

pub fn agent_silent() -> Error {
    Error::unavailable("the guest agent does not answer")
        .hint("install and start qemu-guest-agent in the guest, and check that the VM is running")
}

pub fn no_such_file(path: &Path) -> Error {
    Error::new(Code::NotFound, format!("the guest has no file \"{}\"", path.display()))
}

pub fn no_such_device(uid: Uuid, device: &str) -> Error {
    Error::conflict(format!("guest {uid} has no device \"{device}\""))
}

pub fn snapshot_of_raw(drive: &Drive) -> Error {
    Error::unsupported(format!("disk \"{}\" is raw and cannot hold snapshots", drive.serial))
        .hint("use a qcow2 volume")
}

pub fn snapshot_missing(drive: &Drive, tag: Uuid) -> Error {
    Error::new(Code::NotFound, format!("disk \"{}\" has no snapshot {tag}", drive.serial))
}
