//! The translation of another hypervisor's VM definition. Nothing here is stored.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::vm::{DiskBus, NicModel, VmSpec};
use crate::error::Error;
use crate::name::Name;
use crate::storage::image::ImageFormat;
use crate::units::Bytes;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportRequest {
    /// The text of an OVF descriptor, a `.vmx`, a libvirt domain XML or a Proxmox `.conf`.
    pub definition: String,
    /// Defaults to the name in the definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// The id or name of one VM of an OVF descriptor that has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<String>,
    /// The id of an OVF deployment option.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configuration: Option<String>,
    /// A network that is not listed maps to the one with its name, or else to the default network.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub networks: Vec<ImportNetwork>,
    /// The bus of every disk. By default, one that the guest is known to have a driver for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bus: Option<DiskBus>,
    /// The model of every NIC. By default, one that the guest is known to have a driver for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nic_model: Option<NicModel>,
    /// Give the NICs new MAC addresses, as for a copy that runs alongside the original.
    #[serde(default)]
    pub new_macs: bool,
    /// The pool of the VM's volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Give the VM a new SMBIOS UUID instead of the source's.
    #[serde(default)]
    pub new_uuid: bool,
    /// The VM is to start after the import, so it must fit on a node while it runs.
    #[serde(default)]
    pub start: bool,
    /// The discovered VM that `definition` was exported from, as `HYPERVISOR.ID`. The plan then
    /// also checks that its disks can be read. Needs the permission `discovered-vm:export`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub discovered_vm: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportNetwork {
    /// The network or bridge in the definition; absent for all that are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The network that these NICs are connected to in the new VM.
    pub to: Name,
}

/// The VM that an import creates. To carry it out, upload each disk's file as an image, set it as
/// the `image` of that disk in `spec`, and create the VM. For an OVA, upload the whole file as one
/// image and set `spec.image` instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportPlan {
    /// The detected format of the definition.
    pub format: ImportFormat,
    /// The name of the new VM.
    pub name: Name,
    /// The spec of the new VM, translated from the definition.
    pub spec: VmSpec,
    /// One for each of `spec.disks`.
    pub disks: Vec<ImportDisk>,
    /// The networks that the definition names, sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub source_networks: Vec<String>,
    /// Every setting of the definition that is changed or dropped.
    pub changes: Vec<ImportChange>,
    /// What may make the import fail, but cannot be known in advance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Why the VM could not be created now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<Error>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportFormat {
    Ovf,
    Vmx,
    Libvirt,
    Proxmox,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportDisk {
    /// The disk's name in `spec.disks`.
    pub name: Name,
    /// Where the definition has the disk, such as `scsi0:1`.
    pub slot: String,
    /// The path or volume in the definition; absent for an empty disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The last part of `source`: the file to look for next to the definition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// Absent if the definition does not state it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// The format of `file`; absent if the definition does not state it. Set it as the `format` of
    /// the disk's image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<ImageFormat>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportChange {
    /// The setting or device in the source definition.
    pub setting: String,
    /// Whether the import changes or drops the setting.
    pub action: ImportAction,
    /// A human-readable explanation of the change.
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportAction {
    Changed,
    Dropped,
}
