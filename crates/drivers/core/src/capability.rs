//! The traits of the optional capabilities. Freeze and migration have their own modules.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::compute::vm::GuestAgent;
use novacron_model::compute::vm::firmware_state::SecureBootCertificate;
use novacron_model::monitoring::details::GuestDetails;
use novacron_model::monitoring::filesystem::GuestFilesystem;
use novacron_model::monitoring::metrics::Counters;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::snapshot::SavedMemory;
use novacron_model::storage::volume::IoLimits;
use novacron_model::units::Bytes;
use novacron_model::{CpuSet, Result};
use tokio::io::{AsyncRead, AsyncWrite};
use uuid::Uuid;

use crate::{CdromDrive, CpuAffinity, Drive, Forward, Handle, Machine, NicLink, NicPort};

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

    /// Like [`Self::tail`], without the output of the VM's earlier guests. It is empty if the driver
    /// cannot tell them apart.
    async fn tail_since_start(&self, _handle: &Handle, _limit: u64) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    /// Prepends serial output from the guest's previous host to its local serial log.
    async fn prepend_log(&self, uid: Uuid, before: &[u8]) -> Result<()>;
}

/// The `screen` capability: the graphical console.
#[async_trait]
pub trait Screen: Send + Sync {
    /// An RFB (VNC) connection without authentication.
    async fn open(&self, handle: &Handle) -> Result<Box<dyn Duplex>>;

    /// Presses keys together and releases them. They are named by QEMU's key codes.
    async fn press_keys(&self, handle: &Handle, keys: &[String]) -> Result<()>;
}

/// The `guest_agent` capability.
#[async_trait]
pub trait Agent: Send + Sync {
    async fn info(&self, handle: &Handle) -> Result<GuestAgent>;
    /// The usage of the guest's own writable file systems, of which a container has none.
    async fn filesystems(&self, _handle: &Handle) -> Result<Vec<GuestFilesystem>> {
        Ok(Vec::new())
    }
    async fn exec(&self, handle: &Handle, exec: &Exec) -> Result<ExecOutput>;
    /// Streamed execution. Without it, `exec` carries all input and output at once.
    fn streaming(&self) -> Option<&dyn crate::StreamingExec> {
        None
    }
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

/// A program to run in a guest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exec {
    /// Program and arguments; no shell.
    pub argv: Vec<String>,
    /// `NAME=value` pairs, added to the agent's environment.
    pub env: Vec<String>,
    /// `USER[:GROUP]`; only for a container.
    pub user: Option<String>,
    pub stdin: Vec<u8>,
    pub timeout: Duration,
}

/// The result of a program that ran in a guest.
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
    /// Also works while a guest uses the drive.
    async fn has_snapshot(&self, drive: &Drive, tag: Uuid) -> Result<bool>;
    /// The guest must be stopped.
    async fn restore(&self, drives: &[Drive], tag: Uuid) -> Result<()>;
    /// The data allocated in the drives when the snapshot was taken, excluding backing images.
    async fn size(&self, drives: &[Drive], tag: Uuid) -> Result<Bytes>;

    fn memory(&self) -> Option<&dyn MemorySnapshots> {
        None
    }
}

/// Saves the memory and the device state of a guest in a raw volume, and loads them again.
#[async_trait]
pub trait MemorySnapshots: Send + Sync {
    /// Writes at most `capacity` bytes. The guest must be paused. It stays paused, unless `resume`
    /// permits it to run afterwards.
    async fn save(
        &self,
        handle: &Handle,
        volume: &DiskSource,
        capacity: Bytes,
        resume: bool,
    ) -> Result<SavedMemory>;

    /// Like `save`, but the guest never runs again after a success: its disks are flushed, and its
    /// process only waits to be destroyed. After a failure, it is paused and can be resumed.
    async fn save_and_halt(
        &self,
        handle: &Handle,
        volume: &DiskSource,
        capacity: Bytes,
    ) -> Result<SavedMemory>;

    /// Checks that the volume holds exactly what was saved.
    async fn verify(&self, volume: &DiskSource, saved: &SavedMemory) -> Result<()>;

    /// Loads verified memory into an [incoming](super::Machine::incoming) process, which stays
    /// paused.
    async fn load(&self, handle: &Handle, volume: &DiskSource, saved: &SavedMemory) -> Result<()>;
}

/// Access to the UEFI variables and the TPM state that the driver keeps for a VM on this host.
#[async_trait]
pub trait FirmwareState: Send + Sync {
    /// Returns the state as one archive; `None` if there is none. Equal states give equal archives.
    async fn read(&self, uid: Uuid) -> Result<Option<Vec<u8>>>;

    /// Replaces the state with an archive, which may come from a user. The guest must be stopped.
    async fn write(&self, uid: Uuid, archive: &[u8]) -> Result<()>;

    /// The certificates that Secure Boot trusts with this state.
    fn certificates(&self, archive: &[u8]) -> Vec<SecureBootCertificate>;
}

/// The online resize capability, reported as `growth`.
#[async_trait]
pub trait OnlineResize: Send + Sync {
    /// Grows the drive stored in `disk` to at least `size` and returns its new size, or `None` if
    /// the guest has no such drive. Idempotent.
    async fn grow(&self, handle: &Handle, disk: &DiskSource, size: Bytes) -> Result<Option<Bytes>>;
}

/// The `hotplug` capability: adds and removes devices of a live guest. All methods are idempotent
/// and identify drives by their source. A rejected change leaves the guest unchanged; `Unsupported`
/// means that the change cannot take effect before the next start.
#[async_trait]
pub trait Hotplug: Send + Sync {
    /// Attaches a drive and applies its I/O limits.
    async fn attach(&self, handle: &Handle, drive: &Drive) -> Result<()>;

    /// Detaches a drive and returns once its file is closed. If the guest does not release the
    /// drive in time, it keeps running with the drive and may release it later.
    async fn detach(&self, handle: &Handle, disk: &DiskSource) -> Result<()>;

    /// Sets the I/O limits of a drive. Does nothing if the guest has no such drive.
    async fn limit(&self, handle: &Handle, disk: &DiskSource, limits: IoLimits) -> Result<()>;

    /// Gives the guest the new key of a drive, with which it opens the drive again after a failed
    /// migration. Does nothing if the guest has no such drive.
    async fn replace_key(&self, _: &Handle, _: &DiskSource, _: &VolumeKey) -> Result<()> {
        Ok(())
    }

    /// Changes or ejects the medium in a CD-ROM drive.
    async fn change_medium(&self, handle: &Handle, cdrom: &CdromDrive) -> Result<()>;

    /// Removes the port forwards `to_remove` and adds `to_add` on the NIC at index `nic`, which must be
    /// on a `user` network. The change is atomic, unless one of the [`PRIVILEGED_PORTS`] is
    /// rejected: then no forward is removed, and those on free ports have been added.
    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()>;

    /// Attaches a drive of a guest with [slots](Machine::slots), in the slot that the layout names.
    /// Here and below, `machine` describes the guest after the change; its `boot`, `drives`,
    /// `cdroms` and `cidata` are ignored.
    async fn attach_in_slot(&self, handle: &Handle, machine: &Machine, drive: &Drive)
    -> Result<()>;

    /// Adds or removes CPUs until the guest has those of `machine`. A guest that does not release
    /// one in time may still do so later; the same holds for memory and NICs.
    async fn set_cpus(&self, handle: &Handle, machine: &Machine) -> Result<()>;

    /// Adds or removes memory modules until the guest has those of `machine`.
    async fn set_memory(&self, handle: &Handle, machine: &Machine) -> Result<()>;

    /// Removes the NICs from index `keep` on, then adds those of `machine` that are missing.
    async fn set_nics(&self, handle: &Handle, machine: &Machine, keep: usize) -> Result<()>;

    /// Connects or disconnects the NIC at index `nic`. The guest sees its carrier change.
    async fn set_link(&self, handle: &Handle, nic: usize, is_up: bool) -> Result<()>;
}

/// The `live_resize` capability.
#[async_trait]
pub trait LiveResize: Send + Sync {
    /// Gives a live guest this size. Idempotent. `Unsupported` means that the change cannot take
    /// effect before the next start.
    async fn resize(&self, handle: &Handle, cpus: u32, memory: Bytes) -> Result<()>;
}

/// The `port_forwards` capability.
#[async_trait]
pub trait PortForwards: Send + Sync {
    /// Like [`Hotplug::change_forwards`].
    async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()>;
}

/// How the fencing watchdogs stop a guest without the daemon's help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fencing {
    /// They freeze or kill the process that the guest's handle names.
    SignalProcess,
}

/// The metrics capability, reported as `figures`: resource usage of guests.
#[async_trait]
pub trait Metrics: Send + Sync {
    /// Returns counters since the guest's process started, or `None` once it has exited. Returns
    /// quickly: values that the hypervisor does not report in time are omitted.
    async fn totals(&self, handle: &Handle) -> Result<Option<Counters>>;

    /// Measures guests and their devices for the metrics store. Guests that have exited are
    /// omitted. By default, only their totals are known.
    async fn details(&self, handles: &[Handle]) -> Vec<(Uuid, GuestDetails)> {
        let mut all = Vec::new();
        for handle in handles {
            if let Ok(Some(totals)) = self.totals(handle).await {
                all.push((handle.uid, GuestDetails { totals, ..GuestDetails::default() }));
            }
        }
        all
    }
}

/// The `affinity` capability: pins guest memory and CPUs to host resources. `ensure` applies the
/// pinning before the guest runs.
#[async_trait]
pub trait Affinity: Send + Sync {
    /// Sets the CPU affinity of a live guest's threads. Idempotent.
    async fn set_affinity(&self, handle: &Handle, affinity: &CpuAffinity) -> Result<()>;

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
    async fn nic_links(&self, handle: &Handle, nics: &[NicPort]) -> Result<Vec<NicLink>>;

    /// Attaches the detached NICs of a live guest to their bridges. Idempotent.
    async fn attach_nics(&self, handle: &Handle, nics: &[NicPort]) -> Result<()>;

    /// Yields a hint to check again whenever a bridge appears or disappears.
    fn changes(&self) -> BoxStream<'static, ()>;
}

/// Host ports that require root. They can be forwarded only when the guest's process starts.
pub const PRIVILEGED_PORTS: std::ops::Range<u16> = 1..1024;
