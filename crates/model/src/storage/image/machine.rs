//! The VM definition in an image of a whole VM; it supplies defaults for VMs created from the
//! image.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::compute::vm::{
    Cdrom, CloudInit, CopyKind, CpuModel, DiskBus, Firmware, Nic, Preset, RestartPolicy, VmSpec,
    hardware_version,
};
use crate::name::Name;
use crate::units::{Bytes, Seconds};

/// The definition of an exported VM, without secrets and CD-ROM media.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageMachine {
    /// Name of the exported VM.
    pub name: Name,
    /// The labels of the exported VM.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The number of virtual CPUs.
    pub cpus: u32,
    /// The VM's memory, in bytes.
    pub memory: Bytes,
    /// The guest OS preset, which selects default devices.
    #[serde(default)]
    pub preset: Preset,
    /// The firmware that the guest boots with.
    #[serde(default)]
    pub firmware: Firmware,
    /// Whether the VM has a TPM 2.0.
    #[serde(default)]
    pub tpm: bool,
    /// Whether the guest is restarted after it crashes or shuts itself down.
    #[serde(default)]
    pub restart: RestartPolicy,
    /// In boot order; the image holds the content of each.
    #[serde(default)]
    #[schema(max_items = 16)]
    pub disks: Vec<ImageDisk>,
    /// The VM's network interfaces.
    #[serde(default)]
    #[schema(max_items = 10)]
    pub nics: Vec<Nic>,
    /// The VM's CD-ROM drives, without their media.
    #[serde(default)]
    #[schema(max_items = 4)]
    pub cdroms: Vec<Cdrom>,
    /// As in a VM's spec.
    #[serde(default)]
    #[schema(max_items = 20)]
    pub boot: Vec<String>,
    /// The VM's cloud-init configuration, without its password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
    /// The VM's free-form notes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub notes: String,
    /// Further fields of the VM's spec. Absent in exports from before cluster version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub settings: Option<ImageSettings>,
}

/// The settings of an exported VM that older exports lack.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ImageSettings {
    /// The CPU that the guest sees.
    pub cpu_model: CpuModel,
    /// The machine type to which the VM is pinned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine_type: Option<String>,
    /// The version of the virtual hardware.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hardware_version: Option<u32>,
    /// The start order, lowest first.
    pub restart_order: i32,
    /// How long after this VM those with a higher start order start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_delay: Option<Seconds>,
    /// VMs with a higher start order wait until this one's guest agent answers.
    pub wait_for_agent: bool,
    /// How long the guest may take to shut down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown_timeout: Option<Seconds>,
    /// How long the guest may take to freeze its file systems.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze_timeout: Option<Seconds>,
    /// Whether the guest freezes its file systems for a snapshot or a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quiesce: Option<bool>,
}

impl ImageSettings {
    pub fn of(spec: &VmSpec) -> Self {
        // A VM without a version has the first one, but an import without it would get the latest.
        let hardware_version = spec.hardware_version.unwrap_or(hardware_version::FIRST);
        Self {
            cpu_model: spec.cpu_model,
            machine_type: spec.machine_type.clone(),
            hardware_version: spec.driver.is_qemu().then_some(hardware_version),
            restart_order: spec.restart_order,
            start_delay: spec.start_delay,
            wait_for_agent: spec.wait_for_agent,
            shutdown_timeout: spec.shutdown_timeout,
            freeze_timeout: spec.freeze_timeout,
            quiesce: spec.quiesce,
        }
    }
}

/// One disk of a multi-disk image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImageDisk {
    /// The disk's name in the VM.
    pub name: Name,
    /// Size that the guest sees.
    #[serde(default)]
    pub size: Bytes,
    /// Defaults to the preset's bus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bus: Option<DiskBus>,
}

impl ImageMachine {
    /// The definition for another project, with nothing that describes or unlocks the exported VM.
    #[must_use]
    pub fn hardware_only(self, name: Name) -> Self {
        Self {
            name,
            labels: BTreeMap::new(),
            nics: self.nics.iter().map(|nic| nic.copy_for(CopyKind::SharedTemplate)).collect(),
            cloud_init: None,
            notes: String::new(),
            ..self
        }
    }

    pub fn disk(&self, name: &str) -> Option<&ImageDisk> {
        self.disks.iter().find(|disk| disk.name.as_str() == name)
    }
}
