//! Nodes: machines that run VMs.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::cluster::condition::{ConditionId, ConditionStatus, ConditionType, NodeCondition};
use crate::cluster::host::{HostCommandRequest, HostCommandResult, HostSystem};
use crate::compute::cpu_set::CpuSet;
use crate::compute::host_device::HostDevice;
use crate::compute::hypervisor::RemoteHost;
use crate::compute::vm::{Cpu, StopOptions, VmSpec};
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, ProjectDeletion, Rbac, Redaction,
    Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::network::host_nic::HostNic;
use crate::network::host_ports::HostPortPolicy;
use crate::request::{DrainRequest, RestoreNodeRequest, StopRequest};
use crate::units::{Bytes, MilliCpu, Seconds, Time};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node;

impl Kind for Node {
    const KIND: &'static str = "node";
    const PLURAL: &'static str = "nodes";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Node,
        display_name: "node",
        allows: Allows { create: false, update: true, delete: false },
        verbs: VERBS,
        rbac: Rbac::of(Area::Infrastructure),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[FieldRule::mutable("count_overhead").server_default()],
        references: &[],
        agent: AgentWork::None,
    };
    type Spec = NodeSpec;
    type Status = NodeStatus;

    fn summarize(_meta: &Meta, _spec: &NodeSpec, status: &mut NodeStatus) {
        if let Some(remote) = &status.remote {
            status.state = remote.node_state();
            return;
        }

        let health = status.health.as_ref().map_or(NodeState::Ready, |health| health.state);
        status.state = match health {
            _ if status.report.is_none() => NodeState::Unknown,
            NodeState::Lost if !status.is_off() => NodeState::Lost,
            // Also while the node stops guests that it no longer owns.
            _ if status.fence.is_some() => NodeState::Fenced,
            NodeState::Ready if status.is_in_maintenance() => NodeState::Maintenance,
            health => health,
        };
        status.summarize_conditions();
    }
}

const VERBS: &[Verb] = &[
    Verb::new(
        "stop-guests",
        "Shuts down all guests until the next host boot, without changing their desired state.",
        Some(Body::optional::<StopRequest>()),
        VerbResponse::Object,
    ),
    Verb::new(
        "start-guests",
        "Starts the guests that `stop-guests` stopped.",
        None,
        VerbResponse::Object,
    ),
    Verb::new(
        "drain",
        "Migrates all VMs to other nodes and puts the node into maintenance.",
        Some(Body::optional::<DrainRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "restore",
        "Ends maintenance and migrates the drained VMs back.",
        Some(Body::optional::<RestoreNodeRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "forget-disks",
        "Forgets the host's missing and unreadable disks, which resolves their alerts.",
        None,
        VerbResponse::Object,
    ),
    Verb::new(
        "fence",
        "Confirms that a lost node is powered off, so that its VMs can start elsewhere.",
        None,
        VerbResponse::Object,
    ),
];

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeSpec {
    /// CPU overcommit ratio: allocatable virtual CPUs per physical CPU.
    #[serde(default = "cpu_overcommit")]
    pub cpu_overcommit: f64,
    /// Memory overcommit ratio: allocatable guest memory per byte available to guests.
    #[serde(default = "memory_overcommit")]
    pub memory_overcommit: f64,
    /// Memory reserved for the host.
    #[serde(default = "memory_reserved")]
    pub memory_reserved: Bytes,
    /// Adds QEMU's own memory to the allocation of each guest, and ZFS's cache and 2 % of the memory
    /// beyond 64 GiB to the host's reserve. A new node has it if all other nodes do. An update
    /// without this field keeps its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count_overhead: Option<bool>,
    /// The node's failure domain, such as a room, rack or power circuit. Voters are spread across
    /// zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<Name>,
}

impl Default for NodeSpec {
    fn default() -> Self {
        Self {
            cpu_overcommit: cpu_overcommit(),
            memory_overcommit: memory_overcommit(),
            memory_reserved: memory_reserved(),
            count_overhead: None,
            zone: None,
        }
    }
}

impl NodeSpec {
    pub fn counts_overhead(&self) -> bool {
        self.count_overhead == Some(true)
    }

    /// The part of a host's memory that guests may use, before overcommit.
    pub fn available_memory(&self, report: &NodeReport) -> Bytes {
        let unreserved = report.memory.0.saturating_sub(self.memory_reserved.0);
        if !self.counts_overhead() {
            return Bytes(unreserved);
        }

        let scaled_reserve = report.memory.0.saturating_sub(Bytes::gib(64).0) / 50;
        let zfs_arc = report.system.as_ref().and_then(|system| system.zfs_arc_bytes);
        let overhead = scaled_reserve.saturating_add(zfs_arc.unwrap_or_default().0);
        Bytes(unreserved.saturating_sub(overhead))
    }
}

fn cpu_overcommit() -> f64 {
    4.0
}

fn memory_overcommit() -> f64 {
    1.0
}

fn memory_reserved() -> Bytes {
    Bytes::gib(1)
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: NodeState,
    /// The node's hardware and software. Writer: the node's agent.
    #[serde(default)]
    pub report: Option<NodeReport>,
    /// Set instead of `report` for a host of a remote hypervisor. Writer: its gateway node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<RemoteHost>,
    /// The node's health. Writer: the cluster leader. Absent until there is a health change to
    /// record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// What is observed to work on the node, and what does not. All are `unknown` while the node is
    /// lost. Empty before cluster version 7. Writers: the node's agent, and for the type `state`
    /// the leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<NodeCondition>,
    /// The leader's part of `conditions`, as it is stored. Absent until it first fails.
    #[serde(default, skip_serializing)]
    #[schema(ignore)]
    pub state_condition: Option<NodeCondition>,
    /// An operator or the BMC has confirmed that the host is powered off. Writers: admission of
    /// `fence`, and the leader. The node's agent removes it after it has returned and stopped the
    /// guests that it no longer owns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fence: Option<Fence>,
    /// The node's daemon is restarting, or HA is suspended. Writer: the node's agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub absence: Option<PlannedRestart>,
    /// Set while the node is told to keep its guests stopped. Writer: admission of `stop-guests`
    /// and `start-guests`, and the leader during a shutdown of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Hold>,
    /// The node is being drained or restored. Writer: admission of `drain` and `restore`; the
    /// maintenance controller removes it once all VMs have returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<Maintenance>,
    /// The command that an update or a shutdown of the cluster asks of the host. Writer: the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_command: Option<HostCommandRequest>,
    /// What became of the latest such command. Writer: the node's agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_command_result: Option<HostCommandResult>,
    /// When the node was last told to forget its missing and unreadable disks. Writer: admission of
    /// `forget-disks`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disks_forgotten_at: Option<Time>,
    /// Resources allocated to the VMs on this node. Derived from the store's counters when read.
    #[serde(default)]
    pub allocated: Allocation,
    /// Allocation per NUMA cell, if the node has several cells or VMs with pinned CPUs. Derived
    /// when read.
    #[serde(default)]
    pub cells: Vec<CellUse>,
}

/// Node health as observed by the cluster leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// The node's state according to the leader: `ready`, `suspect` or `lost`.
    pub state: NodeState,
    /// When the node entered this state.
    pub since: Time,
    /// Number of times the node was lost. A lease from before the latest loss is invalid.
    #[serde(default)]
    pub losses: u64,
}

/// The confirmation that a lost node is powered off, so the cluster need not wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Fence {
    /// When an operator or the BMC confirmed that the node is powered off.
    pub since: Time,
    /// The loss (`health.losses`) that the confirmation applies to. It is void once the node has
    /// responded again.
    pub loss: u64,
}

/// An extension of a node's lease, for a planned restart of its daemon or a suspension of HA.
/// Meanwhile its guests keep running and the node is not marked lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Absence)]
pub struct PlannedRestart {
    /// Maximum duration.
    pub seconds: Seconds,
    /// It is only for a suspension of HA, so the daemon is meant to keep running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_suspension: bool,
}

/// A request to keep all guests of a node stopped, regardless of their specs, before the host shuts
/// down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Hold {
    /// Incremented with every request.
    pub number: u64,
    /// The host boot that the hold applies to; guests start again after the next boot.
    pub boot_id: String,
    /// When `stop-guests` was requested.
    pub since: Time,
    /// How guests are shut down.
    pub stop: StopOptions,
    /// A VM whose own shutdown timeout is longer gets that, up to 15 minutes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub use_vm_timeouts: bool,
    /// The hold was released by `start-guests`.
    #[serde(default)]
    pub released: bool,
    /// During a shutdown of the cluster: the UIDs of the VMs that keep running for now, because
    /// others shut down before them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deferred_vms: Option<Vec<Uuid>>,
}

impl Hold {
    /// The time for each guest, unless the request gives one.
    pub const DEFAULT_TIMEOUT: Seconds = Seconds(90);
    /// systemd cuts the shutdown of a host short after 30 minutes.
    const VM_TIMEOUT_MAX: Seconds = Seconds(900);

    /// How the guest of a VM with this spec is shut down.
    pub fn stop_options(&self, spec: &VmSpec) -> StopOptions {
        let own = if self.use_vm_timeouts { spec.stop_options().timeout } else { Seconds(0) };
        StopOptions { timeout: self.stop.timeout.max(own.min(Self::VM_TIMEOUT_MAX)), ..self.stop }
    }

    /// Whether guests must stay stopped during this host boot.
    pub fn holds(&self, boot_id: &str) -> bool {
        !self.released && self.boot_id == boot_id
    }

    /// Whether it belongs to a shutdown of the cluster.
    pub fn is_cluster_wide(&self) -> bool {
        self.deferred_vms.is_some()
    }

    /// Whether it is the turn of this VM.
    pub fn covers(&self, vm: Uuid) -> bool {
        !self.deferred_vms.iter().flatten().any(|deferred| *deferred == vm)
    }
}

/// A drain of the node, or the return of its VMs afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Maintenance {
    /// The task that tracks it.
    pub task: Uuid,
    /// When the drain, or the return of the VMs, was requested.
    pub since: Time,
    /// Maximum number of concurrent migrations.
    pub at_once: u32,
    /// How to stop guests that cannot migrate; if absent, they keep running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopOptions>,
    /// Maintenance has ended: the node accepts VMs, and the drained VMs migrate back.
    #[serde(default)]
    pub returning: bool,
    /// While `returning`: the drained VMs stay where they are.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skip_migrations: bool,
}

impl NodeStatus {
    /// Adds the leader's condition to those of the agent, and hides what is no longer observed.
    fn summarize_conditions(&mut self) {
        let has_agent_conditions =
            self.conditions.first().is_some_and(|first| first.kind != ConditionType::State);
        let never_failed =
            self.report.as_ref().filter(|_| has_agent_conditions).map(|report| NodeCondition {
                kind: ConditionType::State,
                name: None,
                status: ConditionStatus::Ok,
                reason: None,
                changed_at: report.started,
                is_stable: true,
            });
        self.conditions.splice(..0, self.state_condition.take().or(never_failed));

        // A suspect node keeps its conditions, so that a short silence does not hide a fault.
        let is_silent =
            |health: &&Health| matches!(health.state, NodeState::Lost | NodeState::Unknown);
        let Some(health) = self.health.as_ref().filter(is_silent) else { return };
        for condition in &mut self.conditions {
            condition.status = ConditionStatus::Unknown;
            condition.reason = Some("the node is not responding".to_owned());
            condition.changed_at = health.since;
        }
    }

    pub fn condition(&self, id: &ConditionId) -> Option<&NodeCondition> {
        self.conditions.iter().find(|condition| id.matches(condition))
    }

    pub fn failed_conditions(&self) -> impl Iterator<Item = &NodeCondition> {
        self.conditions.iter().filter(|condition| condition.has_failed())
    }

    /// Whether the node is lost. It gets no lease until the store records its return.
    pub fn is_lost(&self) -> bool {
        self.health.as_ref().is_some_and(|health| health.state == NodeState::Lost)
    }

    /// Whether the node is lost and confirmed to be powered off.
    pub fn is_off(&self) -> bool {
        let losses = self.health.as_ref().map(|health| health.losses);
        self.is_lost() && self.fence.is_some_and(|fence| Some(fence.loss) == losses)
    }

    /// Whether the machine was confirmed to be off while the cluster was still waiting for it.
    pub fn is_fenced_in_advance(&self) -> bool {
        let losses = self.health.as_ref().map_or(0, |health| health.losses);
        self.fence.is_some_and(|fence| fence.loss > losses)
    }

    /// Whether the node's daemon has announced that it stops or restarts.
    pub fn is_restarting(&self) -> bool {
        self.absence.is_some_and(|absence| !absence.is_suspension)
    }

    /// Whether the node is in maintenance and must have no VMs.
    pub fn is_in_maintenance(&self) -> bool {
        self.maintenance.as_ref().is_some_and(|maintenance| !maintenance.returning)
    }

    /// The hold that is in force.
    pub fn active_hold(&self) -> Option<&Hold> {
        let boot_id = &self.report.as_ref()?.boot_id;
        self.hold.as_ref().filter(|hold| hold.holds(boot_id))
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// The node has never reported, is not a member of this cluster, or is an unreachable host of a
    /// remote hypervisor.
    #[default]
    Unknown,
    Ready,
    /// The node has not responded for a short time; no new VMs are placed on it.
    Suspect,
    /// The node has not responded for longer than its lease.
    Lost,
    /// The node is lost and confirmed to be powered off, so its VMs start elsewhere. When it
    /// returns, it first stops the guests that it no longer owns.
    Fenced,
    /// The node is reachable but in maintenance: its VMs are drained and no new ones are placed.
    Maintenance,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Allocation {
    /// The CPU that is reserved for VMs, in thousandths of a CPU.
    pub cpu: MilliCpu,
    /// The memory that is reserved for VMs, in bytes.
    pub memory: Bytes,
    /// The number of VMs that are placed on the node or are migrating to it.
    pub vms: u64,
    /// The part of `memory` that is backed by huge pages.
    #[serde(default)]
    pub huge_pages: Bytes,
}

/// Resource allocation of a NUMA cell.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CellUse {
    /// The cell's number.
    pub cell: u32,
    /// The CPU that is reserved for VMs in the cell, in thousandths of a CPU.
    pub cpu: MilliCpu,
    /// Allocatable CPU.
    pub cpu_max: MilliCpu,
    /// The memory that is reserved for VMs in the cell, in bytes.
    pub memory: Bytes,
    /// The cell's allocatable memory, in bytes.
    pub memory_max: Bytes,
    /// CPUs that are each pinned to one VM.
    pub pinned: CpuSet,
}

/// A NUMA cell: CPUs and their local memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Cell {
    /// The kernel's NUMA node number.
    pub cell: u32,
    /// CPUs available to guests.
    pub cpus: CpuSet,
    /// The cell's physical memory, in bytes.
    pub memory: Bytes,
    /// NUMA distance to each cell, in cell order: 10 is local, 20 is twice the latency.
    #[serde(default)]
    pub distances: Vec<u32>,
}

/// Host inventory, reported by the agent at startup and after changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeReport {
    /// The NovaCron version on the node.
    pub version: String,
    /// Host name of the machine.
    pub hostname: String,
    /// Changes with every boot of the host.
    pub boot_id: String,
    /// When the node's daemon started.
    pub started: Time,
    /// Physical CPUs that guests may use.
    pub cpus: u32,
    /// The model name of the host's CPU.
    pub cpu_model: String,
    /// The host's physical memory, in bytes.
    pub memory: Bytes,
    /// The part of `memory` that the kernel has set aside as 2 MiB pages.
    #[serde(default)]
    pub huge_pages: Bytes,
    /// NUMA cells, sorted by number.
    #[serde(default)]
    pub cells: Vec<Cell>,
    /// PCI, USB and mediated devices.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<HostDevice>,
    /// The node's own IPv4 addresses, which cannot be floating IPs. Sorted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>, format = Ipv4)]
    pub addresses: Vec<Ipv4Addr>,
    /// The host's Linux bridges, sorted; at most 256. Absent before cluster version 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bridges: Vec<String>,
    /// The host's NICs, sorted by name; at most 256. Absent before cluster version 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nics: Vec<HostNic>,
    /// The host's operating system. Absent for simulated nodes, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub system: Option<HostSystem>,
    /// Absent for simulated nodes, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ports: Option<HostPortPolicy>,
    /// The daemon lacks root or `nft`, so the other nodes accept no VXLAN packets from this one.
    /// Absent before cluster version 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_packet_filter: bool,
    /// The node has the privileges and programs for an encrypted overlay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub supports_wireguard: bool,
    /// The drivers that can run guests on the node, with their versions and capabilities.
    pub hypervisors: Vec<HypervisorReport>,
    /// Human-readable warnings about this node, such as missing KVM, or no cgroups without root.
    #[serde(default)]
    pub remarks: Vec<String>,
    /// Runs simulated guests only.
    #[serde(default)]
    pub simulated: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HypervisorReport {
    /// The name of the driver, such as `qemu` or `docker`.
    pub driver: String,
    /// The version of the hypervisor or container engine, such as that of QEMU.
    pub version: String,
    /// `kvm`, `tcg` or `sim`.
    pub accelerator: String,
    /// Why this accelerator was chosen.
    pub reason: String,
    /// Optional capabilities: `control`, `serial`, `screen`, `guest_agent`, `snapshots`, `bridges`,
    /// `affinity`.
    pub powers: Vec<String>,
    /// Features unavailable because host software is missing: `uefi`, `uefi_secure`, `tpm`,
    /// `pvpanic_pci`, `zstd`, `post_copy_preempt`, `live_backup`.
    #[serde(default)]
    pub lacks: Vec<String>,
    /// The most capable guest CPU on this node; absent if the hypervisor does not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu: Option<Cpu>,
    /// The versioned machine types that guests can have, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machine_types: Vec<String>,
}
