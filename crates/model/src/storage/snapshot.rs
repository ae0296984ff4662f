//! Snapshots of a VM's disks, its hardware and optionally its memory. The name is `VM.SNAPSHOT`.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::compute::vm::{CloudInit, Disk, Hardware, VmSpec};
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, NameRule, ObjectRef, Scope};
use crate::name::Name;
use crate::units::{Bytes, Time};

/// The annotation of a volume that holds saved memory. Its value is the uid of the snapshot, or of
/// the suspended VM.
pub const MEMORY_OF: &str = "novacron/memory-of";
/// The hidden section of a standby's snapshot with the spec of that time, without its secrets.
pub const POINT_SETTINGS: &str = "point_settings";
/// In characters.
pub const DESCRIPTION_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Snapshot;

impl Kind for Snapshot {
    const KIND: &'static str = "snapshot";
    const PLURAL: &'static str = "snapshots";
    const SCOPE: Scope = Scope::Project;
    const NAMES: NameRule = NameRule::Owned;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Snapshot,
        display_name: "snapshot",
        allows: Allows::ALL,
        verbs: &[Verb::RENAME],
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[
            FieldRule::immutable("vm"),
            FieldRule::immutable("parent").read_only(),
            FieldRule::immutable("memory"),
            FieldRule::immutable("memory_volume").read_only(),
        ],
        references: &[Reference::new("vm", KindId::Vm, OnDelete::ByAdmission)],
        agent: AgentWork::VmSnapshot,
    };
    type Spec = SnapshotSpec;
    type Status = SnapshotStatus;

    fn summarize(meta: &Meta, _spec: &SnapshotSpec, status: &mut SnapshotStatus) {
        (status.state, status.reason) = match &status.data {
            _ if meta.deleting.is_some() => (SnapshotState::Deleting, None),
            None => (SnapshotState::Creating, None),
            Some(SnapshotData { error: Some(error), .. }) => {
                (SnapshotState::Failed, Some(error.message.clone()))
            }
            Some(_) => (SnapshotState::Ready, None),
        };
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotSpec {
    /// The VM it belongs to; the part of the name before the dot.
    pub vm: Name,
    /// The snapshot (`VM.SNAPSHOT`) that the disks were based on when this one was requested; set
    /// by the API. It may have been deleted since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Free text that describes the snapshot.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(max_length = 1000)]
    pub description: String,
    /// Also save the memory of the running guest, which is paused meanwhile. Immutable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub memory: bool,
    /// The uid of the volume that holds the memory; set by the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_volume: Option<Uuid>,
}

impl SnapshotSpec {
    /// A snapshot of the disks only.
    pub fn of(vm: Name) -> Self {
        Self { vm, parent: None, description: String::new(), memory: false, memory_volume: None }
    }
}

/// The state of a guest's memory and devices, as its hypervisor wrote it to the start of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SavedMemory {
    /// The size of the saved state, in bytes.
    pub size: Bytes,
    /// In lower-case hexadecimal.
    pub sha256: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: SnapshotState,
    /// Why the snapshot failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// What the snapshot holds, or why it failed. Writer: the agent of the VM's node.
    #[serde(default)]
    pub data: Option<SnapshotData>,
    /// The clone that this temporary snapshot was taken for; it is deleted after the clone's last
    /// copy. Writer: admission, once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken_for: Option<ObjectRef>,
}

impl SnapshotStatus {
    /// The recovery point, if the snapshot was taken of a standby.
    pub fn point(&self) -> Option<SnapshotPoint> {
        self.data.as_ref()?.point
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotState {
    #[default]
    Creating,
    Ready,
    Failed,
    Deleting,
}

/// The consistency of the disks after a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// All file systems were flushed and frozen, or the guest had shut down cleanly.
    Filesystem,
    /// Crash-consistent, as after a power failure: file systems recover, but applications may lose
    /// their last writes.
    Crash,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotData {
    /// When the snapshot was taken, or the time of its recovery point; absent if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<Time>,
    /// Volumes that it covers.
    #[serde(default)]
    pub volumes: Vec<Name>,
    /// Data on the disks, excluding their backing images, when the snapshot was taken. Absent for
    /// snapshots from an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<Bytes>,
    /// Absent until the snapshot is taken, and for snapshots from an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
    /// Why the snapshot is only crash-consistent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_reason: Option<String>,
    /// The hardware that the VM had. Absent for snapshots from before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<Box<Hardware>>,
    /// The saved memory; absent for a snapshot of the disks only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<SavedMemory>,
    /// Present if it was taken of a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<SnapshotPoint>,
    /// Why the snapshot failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

/// The recovery point that the snapshot of a standby holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SnapshotPoint {
    /// The ID of the transfer that completed it.
    pub id: Uuid,
    /// The guest ran at the source.
    pub was_running: bool,
}

impl SnapshotData {
    /// Returns a VM's spec with the hardware and the disks that it had at this recovery point. The
    /// source may have changed or removed them since. Other snapshots leave the spec as it is.
    pub fn spec_at_point(&self, current: &VmSpec) -> Result<VmSpec> {
        let mut spec = current.clone();
        let Some(hardware) = self.hardware.as_deref().filter(|_| self.point.is_some()) else {
            return Ok(spec);
        };

        // Both lists are in the same order, but only `volumes` follows renames.
        spec.disks.clear();
        for (saved, volume) in hardware.disks.iter().zip(&self.volumes) {
            let disk = current.disk_of_snapshot(volume)?;
            spec.disks.push(Disk { name: saved.name.clone(), ..disk.clone() });
        }

        spec.cdroms.clone_from(&hardware.cdroms);
        spec.revert_to(hardware);
        Ok(spec)
    }
}

impl VmSpec {
    /// The disk with this volume of a snapshot.
    pub fn disk_of_snapshot(&self, volume: &Name) -> Result<&Disk> {
        self.disks.iter().find(|disk| disk.volume.as_ref() == Some(volume)).ok_or_else(|| {
            Error::conflict(format!("the snapshot's volume \"{volume}\" is no longer attached"))
                .hint("attach it to the VM again")
        })
    }

    /// Takes the settings other than hardware from the [`POINT_SETTINGS`] of a recovery point. Later
    /// cloud-init data would let its author run commands on the point's disks.
    pub fn take_settings_of_point(&mut self, saved: Self) {
        let password = self.cloud_init.take().and_then(|settings| settings.password);
        self.cloud_init = saved.cloud_init.map(|settings| CloudInit { password, ..settings });

        self.restart = saved.restart;
        self.restart_order = saved.restart_order;
        self.start_delay = saved.start_delay;
        self.wait_for_agent = saved.wait_for_agent;
        self.shutdown_timeout = saved.shutdown_timeout;
        self.freeze_timeout = saved.freeze_timeout;
        self.quiesce = saved.quiesce;
        self.snapshots = saved.snapshots;
        self.notes = saved.notes;
    }
}
