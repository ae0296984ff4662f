//! The interface of drivers for remote hypervisors, such as vSphere and Hyper-V.
//!
//! A remote hypervisor owns its hosts, storage and networks, and NovaCron reaches it over its
//! management API. One gateway node calls the driver and decides which VMs it may modify; the
//! driver only translates. Methods may be called concurrently for different VMs.
//!
//! | error code | meaning |
//! |---|---|
//! | `Unavailable`, `Timeout` | no response; a change may or may not have been made |
//! | `Unauthenticated` | the credentials were rejected, also after a new login |
//! | any other | the hypervisor refused the operation, or its task failed |

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use futures::stream::BoxStream;
use novacron_model::compute::hypervisor::HypervisorSpec;
use novacron_model::compute::hypervisor::inventory::{HostInfo, VmInfo};
use novacron_model::compute::hypervisor::source::SourceVm;
use novacron_model::compute::hypervisor::source::access::SourceAccess;
use novacron_model::compute::vm::Firmware;
use novacron_model::{Bytes, MilliCpu, Result};

/// The address and credentials of a management API. It has no `Debug`, to keep the password out of
/// logs.
#[derive(Clone)]
pub struct Endpoint {
    /// `https://HOST[:PORT][/PATH]`.
    pub url: String,
    pub user: String,
    pub password: String,
}

/// A change of the inventory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// The product and its version, such as `VMware ESXi 8.0.2`.
    pub product: String,
    /// `hosts` and `vms` are the whole inventory, so everything else is gone.
    pub complete: bool,
    pub hosts: Vec<HostInfo>,
    pub vms: Vec<VmInfo>,
    /// The IDs of removed hosts and VMs.
    pub removed: Vec<String>,
}

/// A VM to create. It is created powered off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewVm {
    /// Unique, because it ends with a part of the VM's UID.
    pub name: String,
    /// The ID of the host.
    pub host: String,
    pub cpus: u32,
    pub memory: Bytes,
    pub firmware: Firmware,
    /// The sizes of its empty disks.
    pub disks: Vec<Bytes>,
    /// One network or virtual switch name per NIC.
    pub networks: Vec<String>,
    /// The datastore, or the directory on the host; the driver chooses if absent.
    pub datastore: Option<String>,
}

/// A change of a VM's power state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerAction {
    /// Starts a stopped VM, or resumes a paused one.
    On,
    /// Asks the guest to shut down. It may return before the guest has stopped.
    Shutdown,
    /// Cuts the power.
    Off,
    Pause,
    Reset,
}

/// The current resource usage of a VM or host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    pub id: String,
    /// 1000 is one fully used CPU.
    pub cpu: Option<MilliCpu>,
    pub memory: Option<Bytes>,
}

/// A connection to a remote hypervisor. It logs in on demand, and again when its session expires.
/// An operation returns when the hypervisor has finished it.
#[async_trait]
pub trait RemoteHypervisor: Send + Sync + 'static {
    /// Waits for changes of the inventory, for at most about 10 s. The first call, and the first
    /// after an error, returns the complete inventory at once. A driver without a change feed waits
    /// a few seconds and lists everything again. Never called concurrently with itself.
    async fn changes(&self) -> Result<Changes>;

    /// Reads one VM from the hypervisor, not from a cache. `None` if it does not exist.
    async fn vm(&self, id: &str) -> Result<Option<VmInfo>>;

    /// Creates a VM and returns its ID. If a VM of that name exists, returns that VM's ID.
    async fn create(&self, vm: &NewVm) -> Result<String>;

    /// Deletes a stopped VM and its disks. Succeeds if the VM does not exist.
    async fn delete(&self, id: &str) -> Result<()>;

    async fn power(&self, id: &str, action: PowerAction) -> Result<()>;

    /// Sets the CPUs and memory. The hypervisor may refuse this for a running VM.
    async fn resize(&self, id: &str, cpus: u32, memory: Bytes) -> Result<()>;

    /// The usage of these running VMs, and of all hosts if the driver knows it.
    async fn usage(&self, vms: &[String]) -> Result<Vec<Usage>>;

    /// The names of the datastores of the hosts that [`Self::changes`] has reported. `None` if the
    /// driver takes a directory instead.
    async fn datastores(&self) -> Result<Option<Vec<String>>> {
        Ok(None)
    }

    /// Ends the session. Errors are ignored.
    async fn close(&self) {}

    fn cloning(&self) -> Option<&dyn RemoteCloning> {
        None
    }

    fn snapshots(&self) -> Option<&dyn RemoteSnapshots> {
        None
    }

    fn migration(&self) -> Option<&dyn RemoteMigration> {
        None
    }

    fn export(&self) -> Option<&dyn RemoteExport> {
        None
    }
}

/// Full copies of VMs and templates.
#[async_trait]
pub trait RemoteCloning: Send + Sync {
    /// Like [`RemoteHypervisor::create`], with the disks, NICs and firmware of the VM `source`.
    async fn clone_vm(&self, source: &str, vm: &NewVm) -> Result<String>;
}

/// Snapshots of a VM's disks, identified by a name that is unique within the VM.
#[async_trait]
pub trait RemoteSnapshots: Send + Sync {
    /// Succeeds if the snapshot exists already.
    async fn create_snapshot(&self, id: &str, name: &str, description: &str) -> Result<()>;

    /// Restores the disks of a stopped VM, which stays stopped.
    async fn restore_snapshot(&self, id: &str, name: &str) -> Result<()>;

    /// Succeeds if the snapshot does not exist.
    async fn delete_snapshot(&self, id: &str, name: &str) -> Result<()>;
}

/// Migration between the hypervisor's hosts, live if the VM is running.
#[async_trait]
pub trait RemoteMigration: Send + Sync {
    async fn migrate(&self, id: &str, host: &str) -> Result<()>;
}

/// Reading VMs for an import. Disks are named by the `key` that [`Self::inspect`] gives them.
#[async_trait]
pub trait RemoteExport: Send + Sync {
    /// The paths by which the folder of each VM is known, by the VM's ID.
    async fn folders(&self) -> Result<BTreeMap<String, Vec<String>>>;

    /// Reads one VM from the hypervisor, not from a cache.
    async fn inspect(&self, id: &str) -> Result<SourceVm>;

    /// Reads a byte from the datastore of each disk, and queries the privileges and the licence.
    async fn check_access(&self, source: &SourceVm) -> SourceAccess;

    /// Turns changed-block tracking on, from the next snapshot. The VM must have none.
    async fn enable_tracking(&self, id: &str) -> Result<()>;

    /// Takes a snapshot, under which the disks' files do not change.
    async fn take_snapshot(&self, id: &str, snapshot: &str) -> Result<()>;

    /// Removes the snapshots of this name, also one that is still being taken, and waits until the
    /// disks' files have received the changes since.
    async fn remove_snapshot(&self, id: &str, snapshot: &str) -> Result<()>;

    /// Opens a flat file: as it is under the VM's only snapshot, or that of a stopped VM with none.
    async fn open_disk<'a>(
        &'a self,
        id: &str,
        snapshot: Option<&str>,
        key: &str,
    ) -> Result<Box<dyn RemoteDisk + 'a>>;

    /// Reads any disk from start to end: as it is under a snapshot, or that of a stopped VM.
    async fn export_disk<'a>(
        &'a self,
        id: &str,
        snapshot: Option<&str>,
        key: &str,
    ) -> Result<Extents<'a>>;

    /// Makes the hypervisor measure the free space that [`Self::inspect`] reports.
    async fn refresh_free_space(&self, id: &str) -> Result<()>;
}

/// The data of a disk with its offsets, in ascending order. The rest of the disk is zeros.
pub type Extents<'a> = BoxStream<'a, Result<(u64, Chunk)>>;

/// A disk that does not change while it is read. Ranges are in bytes, and in any order.
#[async_trait]
pub trait RemoteDisk: Send + Sync {
    fn size(&self) -> u64;

    /// Names this point in the disk's history, if changes are tracked.
    fn change_id(&self) -> Option<&str>;

    /// The ranges that may hold other bytes than zeros.
    async fn allocated(&self) -> Result<Vec<Range<u64>>>;

    /// `None` if that is no longer known.
    async fn changed_since(&self, change_id: &str) -> Result<Option<Vec<Range<u64>>>>;

    /// Tries one read, and returns whether the hypervisor refuses it as it does for a file in use.
    async fn is_locked(&self) -> Result<bool>;

    /// Reads a range that is not empty. Calls may be concurrent.
    async fn read(&self, range: Range<u64>) -> Result<Chunk>;
}

/// Opens connections to hypervisors. Only a node that can decrypt their passwords has one.
#[async_trait]
pub trait RemoteConnector: Send + Sync + 'static {
    /// Does not log in yet.
    async fn connect(&self, spec: &HypervisorSpec) -> Result<Arc<dyn RemoteHypervisor>>;
}
