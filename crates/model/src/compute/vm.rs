//! Virtual machines.
//!
//! `spec.run` is the desired run state. One-shot verbs (restart, reset) are counters in
//! `status.orders` that admission increments and the agent catches up with. This makes them
//! idempotent, and none is lost in a crash.
//!
//! ```text
//!  pending ─▶ creating ─▶ starting ─▶ running ◀─▶ paused
//!                 │            │         │          │
//!                 ▼            ▼         ▼          ▼
//!               failed      failed    stopping ─▶ stopped
//! ```

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::compute::bulk_import::ImportLock;
use crate::compute::driver::{Capability, Driver};
use crate::compute::host_device::{AssignedDevice, DeviceRequest};
use crate::compute::hypervisor::source::ImportSource;
use crate::compute::profile::ProfileSpec;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, KindId, OnDelete, ProjectDeletion, Rbac, Redaction,
    Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::request::{
    AddDiskRequest, AttachRequest, CloneRequest, DetachRequest, MigrateRequest, RestoreRequest,
    StopRequest,
};
use crate::secret::Secret;
use crate::site::replicated_vm::{VmReplication, VmReplicationReport};
use crate::storage::catalogue::ImageName;
use crate::units::{Bytes, MilliCpu, Seconds, Time};

pub mod cloud_init;
pub mod container;
mod copy;
pub mod cpu;
pub mod device;
pub mod failover;
mod fields;
pub mod firmware_state;
pub mod generation_id;
mod guest_agent_setup;
pub mod hardware;
pub mod hardware_version;
pub mod layout;
pub mod live;
pub mod mac;
pub mod migration;
pub mod numa;
pub mod overrides;
pub mod platform;
pub mod remote;
pub mod requirements;
pub mod runtime;
pub mod schedule;
mod suspend;
mod timeouts;

pub use cloud_init::CloudInit;
pub use container::{ContainerMount, ContainerSpec};
pub use copy::{CopyKind, SpecCopy};
pub use cpu::{Cpu, CpuModel, KvmCpu};
pub use device::{Disk, Nic, PortForward, Protocol};
pub use failover::{Eviction, FailoverAttempts, Freeze, ObservedState};
pub use guest_agent_setup::{GuestAgentInstallation, GuestAgentInstallationState};
pub use hardware::{Cdrom, DiskBus, Firmware, Hardware, NicModel, Pending, Preset};
pub use layout::Layout;
pub use live::{LiveChange, StartedChange};
pub use mac::MacAddress;
pub use migration::{
    LeftoverFile, MigratingDisk, Migration, MigrationCleanup, MigrationMethod, MigrationMode,
    MigrationSide, MigrationStats, MigrationStep, SideState,
};
pub use numa::{CellShare, NumaPolicy};
pub use platform::Platform;
pub use runtime::{
    CompletedRequests, Exit, ExitCause, Failure, GuestAgent, NicState, RefusedChange, Runtime,
};
pub use schedule::{ScheduleStatus, SnapshotSchedule};
pub use suspend::{SavedState, SuspendOrder};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vm;

impl Kind for Vm {
    const KIND: &'static str = "vm";
    const PLURAL: &'static str = "vms";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Vm,
        display_name: "VM",
        allows: Allows::ALL,
        verbs: VERBS,
        rbac: Rbac {
            extra: &["exec", "files", "console", "export", "move"],
            system_only: &["migrate"],
            ..Rbac::of(Area::Workloads)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::CloudInit,
        write_check: WriteCheck::OnCreate {
            permission: "migrate",
            applies: |spec| !spec["initial_node"].is_null(),
        },
        project_deletion: ProjectDeletion::Blocks,
        fields: fields::RULES,
        references: &[
            Reference::new("image", KindId::Image, OnDelete::ByAdmission),
            Reference::new("cdroms.image", KindId::Image, OnDelete::ByAdmission),
            Reference::new("devices.class", KindId::DeviceClass, OnDelete::ByAdmission),
            Reference::new("groups", KindId::Group, OnDelete::ByAdmission),
            Reference::new("nics.network", KindId::Network, OnDelete::ByAdmission),
            Reference::new("nics.security_groups", KindId::SecurityGroup, OnDelete::ByAdmission),
            Reference::new("disks.volume", KindId::Volume, OnDelete::ByAdmission),
            Reference::new("remote.hypervisor", KindId::Hypervisor, OnDelete::ByAdmission),
            Reference::new("import_source.hypervisor", KindId::Hypervisor, OnDelete::Keep),
            Reference::new("profile", KindId::Profile, OnDelete::Keep),
        ],
        agent: AgentWork::VmActor,
    };
    type Spec = VmSpec;
    type Status = VmStatus;

    fn summarize(meta: &Meta, spec: &VmSpec, status: &mut VmStatus) {
        status.pending = hardware::pending(spec, status.runtime.as_ref());
        status.unsupported =
            if spec.driver.is_qemu() { Vec::new() } else { spec.driver.unsupported() };

        let user_data = spec.cloud_init.as_ref().and_then(|settings| settings.user_data.as_deref());
        status.warning = user_data.and_then(cloud_init::user_data::header_warning).map(Into::into);

        // Why the VM is unscheduled, or what is wrong with its node.
        let placement_reason =
            status.placement.as_ref().and_then(|placement| placement.reason.clone());
        (status.state, status.reason) = match (&status.runtime, &status.placement) {
            _ if meta.deleting.is_some() => (VmState::Deleting, None),
            (Some(runtime), Some(placement))
                if runtime.is_stale(placement) && !status.is_switched_over() =>
            {
                // The new node has not reported yet.
                let stays_stopped = spec.run == Run::Stopped && runtime.state == VmState::Stopped;
                (if stays_stopped { VmState::Stopped } else { VmState::Starting }, placement_reason)
            }
            (Some(runtime), _) => {
                (runtime.state, placement_reason.or_else(|| runtime.reason.clone()))
            }
            (None, Some(placement)) if placement.node.is_some() => {
                (VmState::Creating, placement_reason)
            }
            (None, _) => (VmState::Pending, placement_reason),
        };

        let process = status.runtime.as_ref().map(|runtime| (runtime.pid, runtime.epoch));
        status.freeze.take_if(|freeze| process != Some((Some(freeze.pid), freeze.epoch)));
        if let Some(freeze) = &status.freeze {
            status.observed_state = Some(ObservedState::Frozen);
            status.reason = Some(freeze.reason.clone());
        }

        status.suspended =
            status.runtime.as_ref().is_some_and(|runtime| status.loadable_state(runtime).is_some());
        if status.suspended && status.state == VmState::Stopped && status.reason.is_none() {
            status.reason = Some("suspended to disk".to_owned());
        }

        if let Some(replication) = &status.replication
            && !replication.role.may_start()
            && status.state == VmState::Stopped
        {
            status.reason.get_or_insert_with(|| format!("runs at site \"{}\"", replication.site));
        }
    }
}

const VERBS: &[Verb] = &[
    Verb::RENAME,
    Verb::new("start", "Starts the VM.", None, VerbResponse::Task),
    Verb::new(
        "stop",
        "Asks the guest to shut down.",
        Some(Body::optional::<StopRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "restart",
        "Stops and starts the VM.",
        Some(Body::optional::<StopRequest>()),
        VerbResponse::Task,
    ),
    Verb::new("reset", "Presses the reset button.", None, VerbResponse::Task),
    Verb::new("pause", "Pauses the guest's CPUs.", None, VerbResponse::Task),
    Verb::new("resume", "Resumes a paused or suspended guest.", None, VerbResponse::Task),
    Verb::new(
        "suspend",
        "Saves the guest's memory to disk and stops the VM. Its next start continues the guest.",
        None,
        VerbResponse::Task,
    ),
    Verb::new(
        "discard-saved-state",
        "Deletes the memory of a suspended VM. Its next start boots the guest.",
        None,
        VerbResponse::Object,
    ),
    Verb::new(
        "revert",
        "Discards the changes that are pending a restart.",
        None,
        VerbResponse::Object,
    ),
    Verb::new(
        "restore",
        "Restores a snapshot.",
        Some(Body::required::<RestoreRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "clone",
        "Clones the VM, with copies of its disks.",
        Some(Body::required::<CloneRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "migrate",
        "Migrates the VM to another node, live if it is running.",
        Some(Body::optional::<MigrateRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "attach",
        "Attaches a volume.",
        Some(Body::required::<AttachRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "add-disk",
        "Creates an empty volume on the VM's node and attaches it.",
        Some(Body::required::<AddDiskRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "detach",
        "Detaches a volume.",
        Some(Body::required::<DetachRequest>()),
        VerbResponse::Task,
    ),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct VmSpec {
    /// The driver that runs the guest; `qemu` if absent. It cannot be changed.
    #[serde(default, skip_serializing_if = "Driver::is_qemu")]
    pub driver: Driver,
    /// The container's workload, if the driver is `containerd` or `docker`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<ContainerSpec>,
    /// The hypervisor, template, disks and networks, if the driver is `vsphere` or `hyperv`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<remote::RemoteSpec>,
    /// The desired run state. Defaults to `stopped`; a new VM cannot be `paused`.
    #[serde(default)]
    pub run: Run,
    /// The number of virtual CPUs. Defaults to 2, unless `image` is an exported VM.
    #[serde(default = "default_cpus")]
    #[schema(minimum = 1, maximum = 1024)]
    pub cpus: u32,
    /// The CPU that the guest sees: `baseline` (the default) has the features common to all nodes,
    /// and `host` all features of its node.
    #[serde(default)]
    pub cpu_model: CpuModel,
    /// The guest's memory, in bytes. Defaults to 2 GiB, unless `image` is an exported VM.
    #[serde(default = "default_memory")]
    pub memory: Bytes,
    /// The most CPUs that a running guest can get. New VMs default to four times `cpus`, and at
    /// least 8. A VM without it changes its CPUs, memory and NICs only when it restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1, maximum = 1024)]
    pub max_cpus: Option<u32>,
    /// The most memory that a running guest can get. New VMs default to four times `memory`, and
    /// at least 16 GiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_memory: Option<Bytes>,
    /// How the VM's memory and virtual CPUs are placed on its node's NUMA cells. Defaults to the
    /// policy of its `profile`, which is `preferred` for `balanced`.
    #[serde(default)]
    pub numa: NumaPolicy,
    /// Pin each virtual CPU to a dedicated physical CPU that no other VM uses.
    #[serde(default)]
    pub pinned: bool,
    /// Keep the CPUs and memory reserved while the VM is stopped, so that it can always start.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reserve_when_stopped: bool,
    /// The performance profile; `balanced` for a new VM. A VM without one is not tuned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<Name>,
    /// The profile's options, copied when it was assigned. Remove them to have them copied again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tuning: Option<ProfileSpec>,
    /// The image that the VM was created from. A bundle's kernel is booted directly.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<ImageName>,
    /// The VM's disks, in boot order unless `boot` gives another. After creation, the verbs
    /// `attach`, `add-disk` and `detach` change the list.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub disks: Vec<Disk>,
    /// The VM's network interfaces. If absent on creation, the VM gets one on the default network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 10)]
    pub nics: Option<Vec<Nic>>,
    /// The guest's first-boot configuration, which cloud-init reads from a NoCloud disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud_init: Option<CloudInit>,
    /// Whether the guest is restarted after it crashes or shuts itself down. Defaults to
    /// `on_failure`.
    #[serde(default)]
    pub restart: RestartPolicy,
    /// High availability: what happens when the VM's node is lost.
    #[serde(default)]
    pub ha: Ha,
    /// The start order, lowest first: of a project's VMs when their host boots, and of all VMs of a
    /// lost node. A host shuts its guests down in reverse.
    #[serde(default)]
    #[schema(minimum = -1000, maximum = 1000)]
    pub restart_order: i32,
    /// When the host boots, VMs with a higher `restart_order` start this long after this one. At
    /// most an hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_delay: Option<Seconds>,
    /// When the host boots, VMs with a higher `restart_order` wait until this one's guest agent
    /// answers, for at most five minutes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wait_for_agent: bool,
    /// How long the guest may take to shut down, unless the request gives a time. At most an hour.
    /// Defaults to a minute, or to five with the `windows` preset and hardware version 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shutdown_timeout: Option<Seconds>,
    /// How long the guest may take to freeze its file systems for a snapshot or a backup, which is
    /// crash-consistent otherwise. At most ten minutes. Defaults to a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freeze_timeout: Option<Seconds>,
    /// Whether the guest freezes its file systems for a snapshot or a backup; true if absent. On
    /// Windows a freeze counts as a full backup, which breaks SQL Server's differential ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiesce: Option<bool>,
    /// The version of the virtual hardware; 1 if absent. A new QEMU VM gets the latest, and keeps it
    /// until this field is changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 1)]
    pub hardware_version: Option<u32>,
    /// The guest OS preset, which selects default devices.
    #[serde(default)]
    pub preset: Preset,
    /// The firmware that the guest boots with. Defaults to `bios`, unless `image` is an exported
    /// VM.
    #[serde(default)]
    pub firmware: Firmware,
    /// The system UUID that the guest sees, which is also its cloud-init instance ID. Defaults to
    /// the VM's UID. It cannot be changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smbios_uuid: Option<uuid::Uuid>,
    /// QEMU's versioned machine type, such as `pc-q35-10.0`. Without it, each start takes the newest
    /// that the nodes have in common. A new VM with the `windows` preset is pinned to that one. In a
    /// request, `latest` stands for it too, and `none` removes the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub machine_type: Option<String>,
    /// At each start with Secure Boot, add those of Microsoft's certificates of 2023 that the UEFI
    /// variables lack. New VMs have them anyway. BitLocker asks for its recovery key after such a
    /// change, unless it is suspended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enroll_certificates: bool,
    /// An answer file for Windows Setup, of at most 256 KiB. The guest gets it on an additional CD-ROM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unattend: Option<Secret>,
    /// Adds a TPM 2.0, emulated by swtpm.
    #[serde(default)]
    pub tpm: bool,
    /// The VM's CD-ROM drives, each empty or with an ISO image.
    #[serde(default)]
    #[schema(max_items = 4)]
    pub cdroms: Vec<Cdrom>,
    /// Host devices to pass through, by device class.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(max_items = 8)]
    pub devices: Vec<DeviceRequest>,
    /// Boot order, as names of disks and CD-ROM drives. Unlisted devices follow: disks first, then
    /// CD-ROM drives, each in spec order.
    #[serde(default)]
    #[schema(max_items = 68)]
    pub boot: Vec<String>,
    /// Placement groups that the VM belongs to.
    #[serde(default)]
    #[schema(max_items = 8)]
    pub groups: Vec<Name>,
    /// Restricts the nodes that the VM may run on; unrestricted by default. Applies at scheduling
    /// time only: a placed VM is not moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on: Option<VmNodeSelector>,
    /// The node that the VM is first placed on. It can later migrate and fail over like any other.
    /// Needs the system-wide permission `vm:migrate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_node: Option<Name>,
    /// The VM that this one is a copy of. Neither starts with a connected NIC while the other runs.
    /// It can be removed. Setting it needs the permission `discovered-vm:export`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import_source: Option<ImportSource>,
    /// Protects the VM from deletion.
    #[serde(default)]
    pub protected: bool,
    /// Schedule for automatic snapshots.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<SnapshotSchedule>,
    /// Free-form notes.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schema(max_length = 8192)]
    pub notes: String,
}

impl Default for VmSpec {
    fn default() -> Self {
        Self {
            driver: Driver::default(),
            container: None,
            remote: None,
            run: Run::default(),
            cpus: default_cpus(),
            cpu_model: CpuModel::default(),
            memory: default_memory(),
            max_cpus: None,
            max_memory: None,
            numa: NumaPolicy::default(),
            pinned: false,
            reserve_when_stopped: false,
            profile: None,
            tuning: None,
            image: None,
            disks: Vec::new(),
            nics: None,
            cloud_init: None,
            restart: RestartPolicy::default(),
            ha: Ha::default(),
            restart_order: 0,
            start_delay: None,
            shutdown_timeout: None,
            freeze_timeout: None,
            quiesce: None,
            wait_for_agent: false,
            hardware_version: None,
            preset: Preset::default(),
            firmware: Firmware::default(),
            smbios_uuid: None,
            machine_type: None,
            enroll_certificates: false,
            unattend: None,
            tpm: false,
            cdroms: Vec::new(),
            devices: Vec::new(),
            boot: Vec::new(),
            groups: Vec::new(),
            on: None,
            initial_node: None,
            import_source: None,
            protected: false,
            snapshots: None,
            notes: String::new(),
        }
    }
}

/// A VM's node selector.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = On)]
pub struct VmNodeSelector {
    /// The zone that the node must be in.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Name>,
    /// Labels that the node must have.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Use another node if no matching node has capacity.
    #[serde(default)]
    pub preferred: bool,
}

fn default_cpus() -> u32 {
    2
}

fn default_memory() -> Bytes {
    Bytes::gib(2)
}

/// Default size of a root disk, unless the image is larger.
pub const ROOT_DISK: Bytes = Bytes::gib(10);

/// The desired run state of a VM.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Run {
    Running,
    #[default]
    Stopped,
    Paused,
}

/// Whether to restart a guest that exits unexpectedly.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestartPolicy {
    /// Restart after a crash, with increasing back-off, but not after the guest shut itself down.
    #[default]
    OnFailure,
    /// Also restart after the guest shut itself down.
    Always,
    Never,
}

/// High availability policy: what happens to a VM when its node is lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Ha {
    /// The VM stays on its node, and keeps running if the node is still up.
    #[default]
    None,
    /// The VM is restarted on another node. To ensure that it never runs twice, its guest is killed
    /// when its node loses contact with the cluster.
    Restart,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VmStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: VmState,
    /// Derived when read: present if `state` is only the last one that the VM's node has reported,
    /// and is not known to hold now. Clients should show it in place of `state`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_state: Option<ObservedState>,
    /// Explains the state, if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Derived: the guest's memory is saved on disk, and the next start continues from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// Derived: spec changes that take effect at the next start.
    #[serde(default)]
    pub pending: Vec<Pending>,
    /// Derived: a setting that is valid but will probably have no effect.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// Derived: the capabilities that the VM's driver lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsupported: Vec<Capability>,
    /// The first 32 certificates that Secure Boot trusts, once the VM has run. Writer: the agent of
    /// the VM's node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secure_boot_certificates: Option<Vec<firmware_state::SecureBootCertificate>>,
    /// Set while an import plan controls the VM. Writer: the import controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<ImportLock>,
    /// Its part in a replication to or from another site. Writers: the replication's planner, and
    /// the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<VmReplication>,
    /// The progress of its replication. Writer: the agent of the VM's node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_report: Option<VmReplicationReport>,
    /// The MAC address of each NIC in `spec.nics`, also before the first start. Derived when read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mac_addresses: Vec<String>,
    /// The addresses of its ports. Derived when read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
    /// Those of `addresses` that are on managed networks, and so do not answer from outside.
    /// Derived when read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub private_addresses: Vec<String>,
    /// The addresses at which the VM's node reaches its NICs on managed networks. Derived when read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub host_addresses: Vec<String>,
    /// The VM's node, and what is reserved there. Writer: the scheduler.
    #[serde(default)]
    pub placement: Option<Placement>,
    /// Counts the requests for each verb. Writer: admission of the verbs.
    #[serde(default)]
    pub orders: RequestCounters,
    /// What the node observes of the guest. Writer: the agent of `placement.node`.
    #[serde(default)]
    pub runtime: Option<Runtime>,
    /// Why its guest is not thawed. Writer: the agent of `placement.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freeze: Option<Freeze>,
    /// The runs of the snapshot schedule. Writer: the controller of `spec.snapshots`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleStatus>,
    /// The migration in progress. Writer: the migration controller; admission creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub migration: Option<Migration>,
    /// The source's side of a migration. Writer: the agent of `migration.from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub departure: Option<MigrationSide>,
    /// The target's side of a migration. Writer: the agent of `migration.to`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrival: Option<MigrationSide>,
    /// Nodes that still have to clean up after a migration of this VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub left: Vec<MigrationCleanup>,
    /// Nodes that have lost the VM's pool, and have yet to kill its guest. Writer: the failover
    /// controller; the node's agent removes its entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub evictions: Vec<Eviction>,
    /// What it holds on the node of its replicated volumes' other copies. Writer: its planner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover_reservation: Option<crate::storage::replication::FailoverReservation>,
    /// The VM was moved or stopped for maintenance of its node. Writer: the maintenance controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub away: Option<DrainRecord>,
    /// Its counterpart on a remote hypervisor. Writer: the gateway node; admission creates it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<remote::RemoteStatus>,
    /// A migration on a remote hypervisor. Writer: admission; the gateway node removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relocation: Option<remote::Relocation>,
}

impl VmStatus {
    /// The state to show to people: `observed_state`, or else `state`.
    pub fn shown_state(&self) -> String {
        self.observed_state.map_or_else(|| self.state.to_string(), |observed| observed.to_string())
    }

    /// Whether a running guest was live-migrated to the current placement, so that the runtime
    /// status from the previous node is still valid.
    pub fn is_switched_over(&self) -> bool {
        self.migration
            .as_ref()
            .is_some_and(|migration| migration.step == MigrationStep::Resume && !migration.still)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum VmState {
    /// Waiting to be scheduled; `reason` says why.
    #[default]
    Pending,
    /// The VM's disks are being created.
    Creating,
    Starting,
    Running,
    Paused,
    Stopping,
    Stopped,
    /// The guest failed; it either is not restarted automatically or is waiting for a retry.
    Failed,
    Deleting,
    /// Its remote hypervisor is unreachable or reports no state. The guest may be running.
    Unknown,
}

impl fmt::Display for VmState {
    /// Formats the state as in the API.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// A node drain's effect on a VM, recorded so that it can be reverted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Away)]
pub struct DrainRecord {
    /// The node that the VM returns to.
    pub home: Name,
    /// The VM's epoch after the drain moved it. A later epoch means that it was moved again since,
    /// and it does not return.
    pub epoch: u64,
    /// The latest migration task for this maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Uuid>,
    /// The guest was shut down for the maintenance and will be started again.
    #[serde(default)]
    pub stopped: bool,
}

/// An epoch has two parts: a counter in the low 32 bits, which each move increments, and the era
/// above it, which a cluster recovery or a backup restore raises.
pub const ERA: u64 = 1 << 32;
const HOUR_MS: i64 = 3_600_000;

/// The epoch of a placement in a new era. Eras are counted in hours, because earlier recoveries may
/// have started from the same state.
pub fn start_era(epoch: u64, now: Time) -> u64 {
    let hour = u64::try_from(now.0 / HOUR_MS).unwrap_or_default();
    (epoch / ERA + 1).max(hour) * ERA + epoch % ERA
}

/// Where the VM runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Placement {
    /// The node that the VM is placed on; absent while it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// Incremented whenever `node` changes. A holder of an older epoch may no longer act on the VM.
    #[serde(default)]
    pub epoch: u64,
    /// Why the VM has no node, or that its node is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// CPU reserved for this VM on the node.
    #[serde(default)]
    pub cpu: MilliCpu,
    /// The memory that is reserved for this VM on the node, in bytes.
    #[serde(default)]
    pub memory: Bytes,
    /// The reservation per NUMA cell. Empty on a single-cell node unless the VM is `pinned`.
    #[serde(default)]
    pub cells: Vec<CellShare>,
    /// The memory is reserved from the node's huge pages.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub huge_pages: bool,
    /// The VM is stopped and has no CPUs or memory reserved. It gets them again when it starts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub released: bool,
    /// The host devices that are reserved for this VM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<AssignedDevice>,
    /// Set if the VM came to this node by a failover. Absent before cluster version 7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<FailoverAttempts>,
}

impl Placement {
    /// Begins the `reason` if every node has rejected the VM. Clients tell that from a wait, as for
    /// an image, by this wording, so it must not change.
    pub const NO_FIT: &'static str = "no node fits";

    /// Whether a guest started on this node under `epoch` may keep running: it belongs to this
    /// placement, possibly from before a recovery.
    pub fn owns_epoch(&self, epoch: u64) -> bool {
        epoch <= self.epoch && epoch % ERA == self.epoch % ERA
    }
}

/// Request counters for one-shot verbs. The agent compares each with `runtime.done`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Orders)]
pub struct RequestCounters {
    /// The number of restarts that were requested.
    #[serde(default)]
    pub restart: u64,
    /// The number of resets that were requested.
    #[serde(default)]
    pub reset: u64,
    /// The number of snapshot restores that were requested.
    #[serde(default)]
    pub restore: u64,
    /// The snapshot's name (`VM.SNAPSHOT`) of the last `restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<String>,
    /// When the last `restore` was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_at: Option<Time>,
    /// If the last `restore` loads the snapshot's memory: the hardware that the memory needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_guest: Option<Box<Hardware>>,
    /// What a running restore has changed in the spec of a live guest. If the restore is refused,
    /// the spec returns to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before_restore: Option<Box<SpecBeforeRestore>>,
    /// Set from a request to suspend until its memory is no longer needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspend: Option<SuspendOrder>,
    /// Options of the last stop or restart request.
    #[serde(default)]
    pub stop: StopOptions,
}

/// The parts of a VM's spec that a snapshot restore replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SpecBeforeRestore {
    /// The hardware that the spec asked for.
    pub hardware: Hardware,
    /// The value of `spec.run`.
    pub desired_state: Run,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = StopOrder)]
pub struct StopOptions {
    /// How long to wait for the guest after pressing the power button.
    #[serde(default = "stop_timeout")]
    pub timeout: Seconds,
    /// Force the VM off when the timeout expires; otherwise the task fails and the guest keeps
    /// running.
    #[serde(default)]
    pub force: bool,
}

impl Default for StopOptions {
    fn default() -> Self {
        Self { timeout: stop_timeout(), force: false }
    }
}

fn stop_timeout() -> Seconds {
    Seconds(60)
}
