//! The interface between the node agent and hypervisor drivers.
//!
//! A driver implements [`Hypervisor`], which starts a guest from a [`Machine`] description. An
//! optional capability is an optional trait object, never a method that fails. Every `ensure` is
//! idempotent. Guests outlive the process that started them; a stored [`Handle`] finds the guest
//! again. The `contract` feature provides the test suite that every driver must pass.
//!
//! `spec.driver` selects a VM's driver, and `crates/model/src/compute/driver/table.rs` says what
//! each driver supports. Admission refuses everything else, and the scheduler considers only the
//! nodes that report the driver. The drivers for hosts without an agent implement
//! `RemoteHypervisor` instead (`remote`). See `docs/development/adding-a-driver.md`.

pub mod backup;
mod capability;
mod container;
#[cfg(feature = "contract")]
pub mod contract;
pub mod disk_move;
mod error;
pub mod freeze;
mod guest;
mod machine;
pub mod migration;
mod missing;
mod nbd_export;
pub mod offline;
mod passthrough;
pub mod remote;
mod streaming;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::Result;
use novacron_model::compute::profile::TuningState;
use novacron_model::compute::qemu_defect::QemuDefect;
use novacron_model::compute::vm::{Cpu, Platform};
use uuid::Uuid;

pub use capability::{
    Affinity, Agent, Bridges, Control, Duplex, Exec, ExecOutput, Fencing, FirmwareState, Hotplug,
    LiveResize, MemorySnapshots, Metrics, OnlineResize, PRIVILEGED_PORTS, PortForwards, Screen,
    Serial, Snapshots,
};
pub use container::{Container, ContainerImage, NicAddress, RegistryCredentials};
pub use error::{
    agent_unresponsive, disk_locked, no_such_device, no_such_file, not_running, same_epoch,
    snapshot_missing, snapshot_of_raw, still_running,
};
pub use freeze::{Freeze, Frozen, while_frozen};
pub use guest::{GuestEvent, Observed, Phase, Stop, event_stream};
pub use machine::{
    CdromDrive, CpuAffinity, Drive, Forward, GuestCell, HotplugSlots, Machine, NicPort, TestBoot,
};
pub use migration::{
    MemoryStream, Migration, MigrationParams, MigrationProgress, Mirror, PostCopy, Streams,
    TransferState,
};
pub use missing::MissingDriver;
pub use novacron_model::compute::guest::{Boot, Handle};
pub use novacron_model::network::bridge::{BRIDGES_NEED_ROOT, NicLink, no_such_bridge};
pub use passthrough::Passthrough;
pub use streaming::StreamingExec;

/// The capabilities of a driver on this host, used for scheduling and for accurate errors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// The name of a `Driver`, or `sim`.
    pub driver: &'static str,
    pub version: String,
    /// `kvm`, `tcg` or `sim`.
    pub accelerator: String,
    /// A sentence that explains why this accelerator was chosen.
    pub reason: String,
    pub max_cpus: u32,
    /// Names of the optional capabilities, as the node reports them. Each matches its accessor,
    /// except `growth` (`online_resize`) and `figures` (`metrics`).
    pub optional: Vec<&'static str>,
    /// VM features that are unavailable on this host: `uefi`, `uefi_secure`, `tpm`.
    pub lacks: Vec<&'static str>,
    /// The largest CPU feature set available to guests; `None` if it cannot be determined.
    pub cpu: Option<Cpu>,
    /// The versioned machine types, newest first; empty if the driver has none.
    pub machine_types: Vec<String>,
}

/// A hypervisor driver, which starts, observes and stops the guests of one host.
#[async_trait]
pub trait Hypervisor: Send + Sync + 'static {
    fn capabilities(&self) -> &Capabilities;

    /// Whether the node has this driver and reports it. Only [`MissingDriver`] is not enabled.
    fn is_enabled(&self) -> bool {
        true
    }

    /// How a guest is stopped when the node loses its lease. Without it, no guest may fail over.
    fn fencing(&self) -> Option<Fencing> {
        None
    }

    /// Corrects the clock of a guest that was frozen, in the background and if the guest allows it.
    fn correct_clock(&self, _handle: &Handle) {}

    /// Starts the machine's process if needed, and returns once it responds. Adopts a live process
    /// with the same uid and epoch in any run state; a process with an older epoch is an error.
    async fn ensure(&self, machine: &Machine) -> Result<Handle>;

    /// Returns the guest's current state. Never starts anything.
    async fn observe(&self, handle: &Handle) -> Result<Observed>;

    /// Whether a live guest runs a program that has been replaced on disk.
    fn is_outdated(&self, _handle: &Handle) -> bool {
        false
    }

    /// Tests the software that is installed now, and returns what it can do. Fails if it could not
    /// start any guest.
    async fn self_test(&self) -> Result<Capabilities> {
        Ok(self.capabilities().clone())
    }

    /// The version that new guests get, if it can differ from that in [`Self::capabilities`].
    async fn installed_version(&self) -> Option<String> {
        None
    }

    /// Returns the machine type of a live guest, if the driver has machine types.
    async fn platform(&self, _handle: &Handle) -> Result<Option<Platform>> {
        Ok(None)
    }

    /// Returns the known defects of its process to which a live guest is exposed.
    async fn exposures(&self, _handle: &Handle) -> Result<Vec<&'static QemuDefect>> {
        Ok(Vec::new())
    }

    /// Returns which of a live guest's tuning options are in effect.
    async fn tuning(&self, _handle: &Handle) -> Result<Vec<TuningState>> {
        Ok(Vec::new())
    }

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

    /// Without it, UEFI variables and TPM state move only with a live guest.
    fn firmware_state(&self) -> Option<&dyn FirmwareState> {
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

    /// Changes of CPUs and memory, for a driver without `hotplug`.
    fn live_resize(&self) -> Option<&dyn LiveResize> {
        None
    }

    /// Changes of port forwards, for a driver without `hotplug`.
    fn port_forwards(&self) -> Option<&dyn PortForwards> {
        None
    }

    fn freeze(&self) -> Option<&dyn Freeze> {
        None
    }

    fn metrics(&self) -> Option<&dyn Metrics> {
        None
    }

    /// Reading, writing and converting the disks of stopped VMs.
    fn offline_disks(&self) -> Option<&dyn offline::OfflineDisks> {
        None
    }

    /// Backup and restore of disks.
    fn backups(&self) -> Option<&dyn backup::Backups> {
        None
    }

    /// Copies a disk to another pool of this host.
    fn disk_moves(&self) -> Option<&dyn disk_move::DiskMoves> {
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

    /// Host devices. Without it, the node reports none, so no machine has any.
    fn passthrough(&self) -> Option<&dyn Passthrough> {
        None
    }

    /// CPU and NUMA affinity. Without it, a machine's `cells` and `affinity` are ignored.
    fn affinity(&self) -> Option<&dyn Affinity> {
        None
    }
}

/// The names of a driver's optional capabilities, as [`Capabilities::optional`] lists them.
pub fn optional_capabilities(driver: &dyn Hypervisor) -> Vec<&'static str> {
    let offered = [
        ("control", driver.control().is_some()),
        ("serial", driver.serial().is_some()),
        ("screen", driver.screen().is_some()),
        ("guest_agent", driver.guest_agent().is_some()),
        ("snapshots", driver.snapshots().is_some()),
        ("growth", driver.online_resize().is_some()),
        ("hotplug", driver.hotplug().is_some()),
        ("live_resize", driver.live_resize().is_some()),
        ("port_forwards", driver.port_forwards().is_some()),
        ("freeze", driver.freeze().is_some()),
        ("figures", driver.metrics().is_some()),
        ("migration", driver.migration().is_some()),
        ("post_copy", driver.post_copy().is_some()),
        ("bridges", driver.bridges().is_some()),
        ("affinity", driver.affinity().is_some()),
        ("backups", driver.backups().is_some()),
    ];
    offered.into_iter().filter(|(_, is_present)| *is_present).map(|(name, _)| name).collect()
}
