//! The hosts and VMs of a remote hypervisor, as its driver reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::vm::Firmware;
use crate::units::Bytes;

/// A host of a remote hypervisor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RemoteHostInfo)]
pub struct HostInfo {
    /// The hypervisor's identifier. It differs from those of all VMs.
    pub id: String,
    pub name: String,
    pub state: HostState,
    /// Logical CPUs.
    pub cpus: u32,
    pub cpu_model: String,
    pub memory: Bytes,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = RemoteHostState)]
pub enum HostState {
    Connected,
    Maintenance,
    /// The hypervisor has no contact with the host.
    #[default]
    Disconnected,
}

/// A VM or template on a remote hypervisor. It holds nothing that changes continuously.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RemoteVmInfo)]
pub struct VmInfo {
    /// The hypervisor's identifier in requests, such as `vm-42`.
    pub id: String,
    /// Distinguishes this VM from a later one that reuses `id`.
    pub uuid: String,
    pub name: String,
    /// The ID of its host.
    pub host: String,
    pub power: PowerState,
    pub cpus: u32,
    pub memory: Bytes,
    #[serde(default)]
    pub firmware: Firmware,
    /// A template cannot run; VMs are cloned from it.
    #[serde(default)]
    pub template: bool,
    /// The hypervisor's identifier of the guest OS, if it has one.
    #[serde(default)]
    pub os: String,
    #[serde(default)]
    pub disks: Vec<DiskInfo>,
    #[serde(default)]
    pub nics: Vec<NicInfo>,
    /// The kinds of its other devices, as in a `.vmx` file: `cdrom`, `vtpm`, `floppy`, `usb`.
    #[serde(default)]
    pub other_devices: Vec<String>,
    /// The IP addresses that the guest reports.
    #[serde(default)]
    pub addresses: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = RemotePowerState)]
pub enum PowerState {
    Running,
    /// Paused, suspended or saved.
    Paused,
    Stopped,
    /// In transition, or the hypervisor cannot reach the VM's host or files.
    #[default]
    Unknown,
}

/// A disk of a VM on a remote hypervisor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RemoteDiskInfo)]
pub struct DiskInfo {
    /// Its file, as the hypervisor names it.
    pub path: String,
    pub size: Bytes,
    /// The controller model, as in a `.vmx` file: `ide`, `sata`, `nvme`, `lsilogic`, `pvscsi`.
    #[serde(default)]
    pub controller: String,
}

/// A NIC of a VM on a remote hypervisor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = RemoteNicInfo)]
pub struct NicInfo {
    /// The network, port group or virtual switch.
    pub network: String,
    /// Lower case, with colons.
    pub mac: String,
    /// As in a `.vmx` file: `e1000`, `e1000e`, `vmxnet3`.
    #[serde(default)]
    pub model: String,
}
