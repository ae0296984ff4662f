//! The targets of a load balancer, and the VM sections that connect them to it.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::ProxyReport;
use crate::compute::vm::Protocol;
use crate::name::Name;
use crate::units::Seconds;

/// The VM label that holds a target's weight, from 1 to [`WEIGHT_MAX`]. The default is 1.
pub const WEIGHT_LABEL: &str = "lb-weight";
pub const WEIGHT_MAX: u32 = 256;
/// The most targets of one load balancer, over all its backends.
pub const TARGETS_MAX: usize = 256;

/// The host ports through which proxies reach targets on `user` networks. They are above Linux's
/// ephemeral ports, so that outgoing connections do not take them.
pub const FORWARD_PORTS: RangeInclusive<u16> = 61_000..=64_999;

/// VM sections `balancers/NAME` hold a [`Membership`] each. The API does not return them.
pub const MEMBERSHIPS: &str = "balancers";
/// VM section with [`TargetForwards`]. The API does not return it.
pub const FORWARDS: &str = "balancer_forwards";

/// The VMs that the backends select.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetSet {
    /// Incremented with every change.
    pub version: u64,
    /// One entry per VM and backend.
    pub targets: Vec<Target>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerTarget)]
pub struct Target {
    /// Identifies the VM, the backend and the guest's boot, so that a new boot is checked afresh.
    pub id: String,
    /// The VM's name.
    pub vm: String,
    /// The VM's UID.
    pub uid: Uuid,
    /// The backend that selects the VM.
    pub backend: Name,
    /// The target's relative share of the traffic, from the VM's label `lb-weight`; 1 without it.
    pub weight: u32,
    /// Whether the target may receive new traffic.
    pub mode: TargetMode,
    /// Absent while the guest cannot be reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Endpoint>,
    /// Why it is not active, or has no endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Whether a target may receive new traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TargetMode {
    Active,
    /// Its memory is being copied: only if no other target is healthy.
    Migrating,
    /// It is switching to another node: no, but requests wait for it if there is no other target.
    Switching,
    /// Its guest does not run yet.
    Starting,
    Draining,
}

/// How the proxy reaches a guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BalancerEndpoint)]
pub struct Endpoint {
    /// One address; with `mac`, the addresses that the guest claims to have.
    #[schema(value_type = Vec<String>, format = "ip")]
    pub addresses: Vec<IpAddr>,
    /// The port that the proxy sends traffic to.
    pub port: u16,
    /// The port that the proxy sends health checks to.
    pub check_port: u16,
    /// The bridge or managed network. Absent for a port forward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Name>,
    /// The bridge that leads to the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// An address is used only while it resolves to this MAC address on `device`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mac: Option<String>,
}

/// The proxy's view of a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetReport {
    /// The `id` in `selection`.
    pub id: String,
    /// `pending`, `healthy` or `unhealthy`.
    pub health: TargetState,
    /// The address that the proxy connects to; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why it is not healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// It is not active, and its VM need not wait any longer.
    #[serde(default)]
    pub drained: bool,
}

/// The state of a target, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TargetState {
    Healthy,
    Migrating,
    /// No health check has passed since the guest started.
    Pending,
    /// It gets no new traffic and has none left. This includes stopped VMs.
    Drained,
    /// It gets no new traffic, but has open requests or connections.
    Draining,
    Unhealthy,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetStatus {
    /// The VM's name.
    pub vm: String,
    /// The backend that selects the VM.
    pub backend: Name,
    /// The target's health, or that it is migrating or being drained.
    pub state: TargetState,
    /// The target's relative share of the traffic, from the VM's label `lb-weight`; 1 without it.
    pub weight: u32,
    /// The address that the proxy connects to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Why the target is not healthy or gets no traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl TargetStatus {
    pub(super) fn of(target: &Target, proxy: Option<&ProxyReport>) -> Self {
        let report =
            proxy.and_then(|proxy| proxy.targets.iter().find(|report| report.id == target.id));
        let state = match target.mode {
            TargetMode::Active => report.map_or(TargetState::Pending, |report| report.health),
            TargetMode::Migrating | TargetMode::Switching => TargetState::Migrating,
            TargetMode::Starting => TargetState::Pending,
            TargetMode::Draining if report.is_none_or(|report| report.drained) => {
                TargetState::Drained
            }
            TargetMode::Draining => TargetState::Draining,
        };

        Self {
            vm: target.vm.clone(),
            backend: target.backend.clone(),
            state,
            weight: target.weight,
            address: report.and_then(|report| report.address.clone()),
            reason: target.reason.clone().or_else(|| report?.reason.clone()),
        }
    }
}

/// A load balancer's requirements on a VM's node. Writer: the load balancer controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub load_balancer: String,
    /// The node of the proxy.
    pub node: Option<Name>,
    /// The proxy may have requests on the guest, or send it new ones.
    pub serving: bool,
    pub drain_timeout: Seconds,
    /// Ports on `user` networks, which the VM's node must forward.
    pub ports: Vec<GuestPort>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestPort {
    pub nic: usize,
    pub protocol: Protocol,
    pub port: u16,
}

/// The port forwards that a node has added for load balancers. Writer: the VM's agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetForwards {
    /// The epoch and the process that have the forwards.
    pub process: (u64, Option<u32>),
    pub forwards: Vec<TargetForward>,
    /// Why a forward is missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetForward {
    pub guest: GuestPort,
    /// It is for a proxy on another node, so it listens on the node's cluster address.
    pub remote: bool,
    pub host: SocketAddr,
}
