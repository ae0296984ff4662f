//! The spec and status of a VM on a remote hypervisor.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::hypervisor::inventory::VmInfo;
use crate::name::Name;
use crate::units::Bytes;

/// The location and source of a new VM on a remote hypervisor. It cannot be changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteSpec {
    /// The hypervisor that runs the VM. Defaults to the only one of the VM's driver that its
    /// project may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hypervisor: Option<Name>,
    /// The name or ID of a template on the hypervisor. The VM gets its disks, NICs and firmware.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<String>,
    /// The sizes of its disks, which count against the storage quota. Defaults to one empty disk.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub disks: Vec<Bytes>,
    /// One network per NIC, from the hypervisor's `spec.networks`. Defaults to the first of those.
    #[serde(default)]
    #[schema(max_items = 10)]
    pub networks: Vec<String>,
}

/// The link between a VM and its counterpart on the hypervisor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteStatus {
    /// The name under which it was created on the hypervisor, or adopted.
    pub name: String,
    /// The ID of the VM or template that it is cloned from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Whether the VM existed on the hypervisor and was adopted, rather than created by NovaCron.
    #[serde(default)]
    pub adopted: bool,
    /// Its last known state; absent until it has been created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vm: Option<VmInfo>,
}

/// A requested migration between two hosts of a remote hypervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Relocation {
    /// The name of the node that stands for the target host.
    pub to: Name,
    /// The hypervisor's ID of that host.
    pub host: String,
}
