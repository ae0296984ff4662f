//! Bulk imports, which the CLI calls import plans: they move VMs from a vSphere hypervisor into a
//! project, copying the disks while the sources run.

pub mod check;
pub mod downtime;
pub mod job;
pub mod status;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::status::BulkImportStatus;
use super::import::ImportNetwork;
use super::vm::{DiskBus, NicModel};
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::units::{Bytes, Seconds, Time};

/// The most VMs of one plan.
pub const VMS_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BulkImport;

/// A plan reads any VM of its hypervisor, and shuts it down.
const PRIVILEGED: &[&str] =
    &["create", "update", "delete", "check", "start", "test", "cutover", "rollback"];

impl Kind for BulkImport {
    const KIND: &'static str = "bulk-import";
    const PLURAL: &'static str = "bulk-imports";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::BulkImport,
        display_name: "import plan",
        allows: Allows::ALL,
        verbs: VERBS,
        rbac: Rbac {
            area: Area::Workloads,
            extra: &["check"],
            system_only: PRIVILEGED,
            admin_only: PRIVILEGED,
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[FieldRule::immutable("hypervisor").hint("create another import plan")],
        references: &[
            Reference::new("hypervisor", KindId::Hypervisor, OnDelete::Restrict),
            Reference::new("networks.to", KindId::Network, OnDelete::Restrict),
            Reference::new("pool", KindId::Pool, OnDelete::Restrict),
            Reference::new("pools.to", KindId::Pool, OnDelete::Restrict),
            Reference::new("node", KindId::Node, OnDelete::Keep),
        ],
        agent: AgentWork::ImportActor,
    };
    type Spec = BulkImportSpec;
    type Status = BulkImportStatus;

    fn summarize(meta: &Meta, _spec: &BulkImportSpec, status: &mut BulkImportStatus) {
        status.summarize(meta.deleting.is_some());
    }
}

const VERBS: &[Verb] = &[
    Verb::new(
        "start",
        "Checks the selected VMs, creates their copies and copies their disks.",
        Some(Body::optional::<ImportStartRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "test",
        "Boots the copies on throwaway overlays, with their NICs disconnected.",
        Some(Body::optional::<ImportTestRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "cutover",
        "Shuts the sources down, copies their last changes and starts the copies.",
        Some(Body::optional::<CutoverRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "rollback",
        "Stops the copies and starts their sources.",
        Some(Body::optional::<RollbackRequest>()),
        VerbResponse::Task,
    ),
];

/// The selection and the hardware options apply to a VM when `start` first finds it. The other
/// settings apply at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BulkImportSpec {
    /// The vSphere hypervisor that has the VMs. It cannot be changed.
    pub hypervisor: Name,
    /// Selects VMs one by one, and sets their order.
    #[serde(default)]
    #[schema(max_items = 200)]
    pub vms: Vec<BulkImportVm>,
    /// Selects the VMs whose names match one of these patterns, in which `*` stands for any text
    /// and `?` for one character.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub patterns: Vec<String>,
    /// Selects the VMs in these folders and their subfolders, such as `/prod/web` or
    /// `/DC1/vm/prod/web`.
    #[serde(default)]
    #[schema(max_items = 64)]
    pub folders: Vec<String>,
    /// Maps port groups to networks. Every port group needs a mapping or a network of its name.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub networks: Vec<ImportNetwork>,
    /// The pool of the disks whose datastore `pools` does not list. Defaults to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<Name>,
    /// Maps datastores to pools.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub pools: Vec<PoolMapping>,
    /// The node that receives the copies. By default the scheduler chooses one for each VM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The bus of every disk. Defaults to `sata`, or with `convert` to `virtio`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_bus: Option<DiskBus>,
    /// The model of every NIC. Defaults to `e1000e`, or with `convert` to `virtio`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nic_model: Option<NicModel>,
    /// Copy the disks only at the cutover, without snapshots or changed-block tracking.
    #[serde(default)]
    pub cold: bool,
    /// Experimental: copy each running source once from the export of a snapshot, and all later
    /// changes at the cutover. It is for datastores that lock running disks. `cold` overrides it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub export_snapshot: bool,
    /// Run `virt-v2v` on each copy before it starts, to add virtio drivers and remove VMware Tools.
    #[serde(default)]
    pub convert: bool,
    /// Compare each disk with its source in full before the copy starts, and correct differences.
    #[serde(default)]
    pub verify: bool,
    /// The most VMs that are copied, tested or cut over at the same time. Defaults to 2.
    #[serde(default = "default_max_concurrent")]
    #[schema(minimum = 1, maximum = 32)]
    pub max_concurrent: u32,
    /// The most bytes per second that the plan reads from the hypervisor; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bytes>,
    /// The time between two copies of a running source's changes. Defaults to 1 hour.
    #[serde(default = "default_sync_interval")]
    pub sync_interval: Seconds,
    /// How long a source may take to shut down. Defaults to 5 minutes.
    #[serde(default = "default_timeout")]
    pub shutdown_timeout: Seconds,
    /// Power off a source that cannot be shut down in time, instead of failing its cutover.
    #[serde(default)]
    pub force_shutdown: bool,
    /// How long a guest may take to come up in a test. Defaults to 5 minutes.
    #[serde(default = "default_timeout")]
    pub boot_timeout: Seconds,
}

fn default_max_concurrent() -> u32 {
    2
}

fn default_sync_interval() -> Seconds {
    Seconds(3600)
}

fn default_timeout() -> Seconds {
    Seconds(300)
}

/// A VM that a plan selects by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BulkImportVm {
    /// The VM's name or ID on the hypervisor.
    pub source: String,
    /// The name of its copy. By default it is derived from the source's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
    /// A VM's cutover begins when those with a lower number have completed theirs. VMs that only a
    /// pattern or a folder selects come last. Defaults to 0.
    #[serde(default)]
    #[schema(maximum = 1000)]
    pub order: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PoolMapping {
    /// The name of a datastore.
    pub from: String,
    /// The pool that receives the disks on that datastore.
    pub to: Name,
}

/// Body of `start`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportStartRequest {
    /// Start even if the copies cannot all run, or seem to need more space than their pools have.
    /// Zeros take no space here, so thick disks often need less than their sources.
    #[serde(default)]
    pub ignore_capacity: bool,
}

/// Body of `test`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportTestRequest {
    /// The names of the copies to test. Defaults to all that can be tested.
    #[serde(default)]
    #[schema(max_items = 200)]
    pub vms: Vec<Name>,
}

/// Body of `cutover`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CutoverRequest {
    /// The names of the copies to cut over. Defaults to all that have not been cut over.
    #[serde(default)]
    #[schema(max_items = 200)]
    pub vms: Vec<Name>,
    /// Begin at this time instead of now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_at: Option<Time>,
    /// Shut down no source after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_at: Option<Time>,
    /// Leave the copies stopped.
    #[serde(default)]
    pub keep_stopped: bool,
}

/// Body of `rollback`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RollbackRequest {
    /// The names of the copies to roll back. Defaults to all whose cutover has begun.
    #[serde(default)]
    #[schema(max_items = 200)]
    pub vms: Vec<Name>,
    /// Power the copies off at once, instead of giving their guests a minute to shut down.
    #[serde(default)]
    pub force: bool,
}

/// Marks a VM whose disks an import plan may still write. Users can edit and delete such a VM, and
/// do nothing else with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ImportLock {
    /// The name of the import plan.
    pub plan: Name,
    /// How the VM's guest may be started.
    pub boot: ImportBoot,
}

impl ImportLock {
    /// The VM's status section.
    pub const SECTION: &'static str = "import";
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImportBoot {
    /// The guest must not start.
    Never,
    /// On throwaway overlays, with disconnected NICs.
    Test,
    /// As `test`, and with SATA disks and e1000e NICs, because the guest is not converted yet.
    TestUnconverted,
    /// As any other VM.
    Normal,
}
