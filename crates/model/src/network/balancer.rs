//! Load balancers: listeners on one node that distribute traffic over a project's VMs.
//!
//! ```text
//!  planner ── selection ──▶ the load balancer's agent ──▶ proxy process
//!     │ ▲                            │
//!     │ └────────── proxy ───────────┘   health, and which targets are drained
//!     └── vm#balancers/NAME ──▶ the VM's agent: forwards ports, and delays a stop until drained
//! ```

mod check;
mod spec;
pub mod target;
pub mod traffic;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use check::parse_source;
pub use spec::{
    Acme, Algorithm, Backend, BackendProtocol, BackendTls, Certificate, CheckKind, DeniedSource,
    HealthCheck, HttpRoute, Listener, ListenerProtocol, LoadBalancerSpec, Protection,
    ProxyProtocol, Redirect,
};
pub use target::{TargetSet, TargetState, TargetStatus};

use crate::error::Error;
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, OnDelete, ProjectDeletion, Rbac, Redaction,
    Reference, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::secret::Secret;
use crate::units::Time;

/// Section with a [`BalancerPlacement`].
pub const PLACEMENT: &str = "placement";
/// Section with a [`TargetSet`].
pub const SELECTION: &str = "selection";
/// Section with a [`ProxyReport`].
pub const PROXY: &str = "proxy";
/// Section with an [`AcceptedSpec`]. The API does not return it.
pub const ACCEPTED: &str = "accepted";
/// Section with a [`RefusedSpec`].
pub const REFUSED: &str = "refused";
/// Section with an [`IssuedCertificate`]. The API does not return it.
pub const ISSUED: &str = "issued";
/// Section of a project, and of its load balancers that use ACME, with the project's [`AcmeKey`].
/// Writer: the load balancer controller. The API does not return it.
pub const ACME_KEY: &str = "acme_key";
/// Section with an [`AcmeKey`] for a project that has none yet. Writer: the agent of the load
/// balancer's node. The API does not return it.
pub const PROPOSED_ACME_KEY: &str = "proposed_acme_key";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LoadBalancer;

impl Kind for LoadBalancer {
    const KIND: &'static str = "load-balancer";
    const PLURAL: &'static str = "load-balancers";
    const SCOPE: Scope = Scope::Project;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::LoadBalancer,
        display_name: "load balancer",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac::of(Area::Workloads),
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::Blocks,
        fields: &[],
        references: &[
            Reference::new("backends.network", KindId::Network, OnDelete::Restrict),
            Reference::new("floating_ip", KindId::FloatingIp, OnDelete::ByAdmission),
            Reference::new("node", KindId::Node, OnDelete::Keep),
        ],
        agent: AgentWork::None,
    };
    type Spec = LoadBalancerSpec;
    type Status = LoadBalancerStatus;

    fn summarize(_meta: &Meta, spec: &LoadBalancerSpec, status: &mut LoadBalancerStatus) {
        let report = status.current_report();
        let planned = status.selection.iter().flat_map(|selection| &selection.targets);
        status.targets = planned.map(|target| TargetStatus::of(target, report)).collect();
        (status.state, status.reason) = status.derive_state(spec);
    }
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct LoadBalancerStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: LoadBalancerState,
    /// Derived: explains the state, if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Derived: one entry per VM and backend.
    #[serde(default)]
    pub targets: Vec<TargetStatus>,
    /// The node that runs the proxy. Writer: the load balancer controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<BalancerPlacement>,
    /// The VMs that are its targets. Writer: the load balancer controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selection: Option<TargetSet>,
    /// What the proxy reports. Writer: the agent of `placement.node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<ProxyReport>,
    /// The last change that was reverted. Writer: the load balancer controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedSpec>,
}

impl LoadBalancerStatus {
    /// The node that runs the proxy.
    pub fn node(&self) -> Option<&Name> {
        self.placement.as_ref()?.node.as_ref()
    }

    /// The proxy's report, unless it is from a previous node.
    pub fn current_report(&self) -> Option<&ProxyReport> {
        self.proxy.as_ref().filter(|report| Some(&report.node) == self.node())
    }

    /// The worst state of a VM over its backends; `None` if it is not a target.
    pub fn target_state(&self, vm: &str) -> Option<TargetState> {
        self.targets.iter().filter(|target| target.vm == vm).map(|target| target.state).max()
    }

    fn derive_state(&self, spec: &LoadBalancerSpec) -> (LoadBalancerState, Option<String>) {
        let problem = self.placement.as_ref().and_then(|placement| placement.reason.clone());
        let Some(report) = self.current_report() else {
            return (LoadBalancerState::Pending, problem);
        };
        if let Some(error) = &report.error {
            return (LoadBalancerState::Failed, Some(error.message.clone()));
        }

        let serves = |target: &TargetStatus| {
            matches!(target.state, TargetState::Healthy | TargetState::Migrating)
        };
        let unserved = spec.backends.iter().find(|backend| {
            !self.targets.iter().any(|target| target.backend == backend.name && serves(target))
        });
        if let Some(backend) = unserved {
            let reason = format!("backend \"{}\" has no healthy target", backend.name);
            return (LoadBalancerState::Unavailable, problem.or(Some(reason)));
        }

        let unhealthy = self.targets.iter().find(|target| target.state == TargetState::Unhealthy);
        let unhealthy = unhealthy.map(|target| format!("VM \"{}\" is unhealthy", target.vm));
        match problem.or(unhealthy).or_else(|| report.acme_error.clone()) {
            Some(reason) => (LoadBalancerState::Degraded, Some(reason)),
            None => (LoadBalancerState::Ready, None),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LoadBalancerState {
    /// The proxy has not started yet.
    #[default]
    Pending,
    Ready,
    /// It serves traffic, but a target, a certificate or its node has a problem.
    Degraded,
    /// It listens, but a backend has no healthy target.
    Unavailable,
    /// The node cannot apply the configuration. It keeps trying only one that has worked before.
    Failed,
}

/// Where the proxy runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BalancerPlacement {
    /// The node that runs the proxy; absent while it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
    /// The spec generation that it was planned for.
    #[serde(default)]
    pub generation: u64,
    /// The address that the listeners bind to.
    #[serde(default)]
    pub address: String,
    /// The host name or address that clients connect to.
    #[serde(default)]
    pub host: String,
    /// Why it has no node, or what is wrong with its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The state of the proxy, as its node observes it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct ProxyReport {
    /// The node that wrote this report.
    pub node: Name,
    /// The latest spec generation that the node has tried to apply.
    pub observed_generation: u64,
    /// Why that generation could not be applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// The version of `selection` that the proxy uses.
    #[serde(default)]
    pub selection_version: u64,
    /// The ID of the proxy's process on the node; absent if it has not started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// The health of each target, as the proxy sees it.
    #[serde(default)]
    pub targets: Vec<target::TargetReport>,
    /// When the first of its certificates expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_expiry: Option<Time>,
    /// Why clients may reject its certificates.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificate_warnings: Vec<String>,
    /// Why the last ACME order failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acme_error: Option<String>,
    /// Why the kernel does not enforce the deny list; the proxy then enforces it alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub firewall_error: Option<String>,
}

/// The last spec that a node has applied. Writer: the load balancer controller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedSpec {
    pub generation: u64,
    pub spec: LoadBalancerSpec,
}

/// A spec that the node could not apply, so that the previous one was restored.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct RefusedSpec {
    /// The generation of the spec that could not be applied.
    pub generation: u64,
    /// Why the spec could not be applied.
    pub error: Error,
}

/// A certificate from the ACME server. Writer: the agent of the load balancer's node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    pub domains: Vec<String>,
    /// In PEM.
    pub chain: String,
    /// The private key as JSON, after [`secret_prefix`], and any ACME account of its own.
    pub keys: Secret,
}

/// The key of a project's ACME accounts. A server has one account for each key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeKey {
    /// PKCS #8 in base64, after [`acme_key_prefix`].
    pub key: Secret,
}

/// As [`secret_prefix`], for the [`AcmeKey`] of a project.
pub fn acme_key_prefix(project: uuid::Uuid) -> String {
    format!("ACME key of project {project}\n")
}

/// Precedes the plain text of the secrets that a node seals for a load balancer. It ties them to
/// that object, so that a worker cannot have other secrets decrypted.
pub fn secret_prefix(uid: uuid::Uuid) -> String {
    format!("load-balancer {uid}\n")
}
