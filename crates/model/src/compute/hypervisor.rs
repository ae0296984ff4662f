//! Remote hypervisors: vCenter servers, ESXi hosts and Hyper-V hosts that NovaCron manages through
//! their APIs.

pub mod discovered;
pub mod inventory;
pub mod source;
pub mod vmx;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::inventory::{HostInfo, HostState};
use super::driver::Driver;
use crate::cluster::node::NodeState;
use crate::error::Error;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, FieldRule, KindId, OnDelete, ProjectDeletion, Rbac,
    Redaction, Reference, Verb, VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Meta, Scope};
use crate::name::Name;
use crate::secret::Secret;
use crate::tenancy::project::{self, ProjectName};
use crate::units::Time;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hypervisor;

impl Kind for Hypervisor {
    const KIND: &'static str = "hypervisor";
    const PLURAL: &'static str = "hypervisors";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Hypervisor,
        display_name: "hypervisor",
        allows: Allows::ALL,
        verbs: VERBS,
        // A hypervisor makes a node connect to any address, and adoption writes into any project.
        rbac: Rbac {
            admin_only: &["create", "update", "delete", "adopt", "release"],
            ..Rbac::of(Area::Infrastructure)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[FieldRule::immutable("kind").hint("add another hypervisor")],
        references: &[Reference::new("projects", KindId::Project, OnDelete::Detach)],
        agent: AgentWork::None,
    };
    type Spec = HypervisorSpec;
    type Status = HypervisorStatus;

    fn summarize(meta: &Meta, _spec: &HypervisorSpec, status: &mut HypervisorStatus) {
        let current = status
            .connection
            .as_ref()
            .filter(|connection| connection.generation >= meta.generation);
        (status.state, status.reason) = match current.map(|connection| &connection.error) {
            None => (HypervisorState::Connecting, None),
            Some(Some(error)) => (HypervisorState::Unreachable, Some(error.with_hint())),
            Some(None) => {
                let error = current.and_then(|connection| connection.datastore_error.as_ref());
                (HypervisorState::Ready, error.map(Error::with_hint))
            }
        };
    }
}

const VERBS: &[Verb] = &[
    Verb::new(
        "adopt",
        "Starts to manage a discovered VM, without changing it.",
        Some(Body::required::<AdoptRequest>()),
        VerbResponse::Object,
    ),
    Verb::new(
        "release",
        "Stops managing a VM, and leaves it on the hypervisor as it is.",
        Some(Body::required::<ReleaseRequest>()),
        VerbResponse::Object,
    ),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HypervisorSpec {
    /// The type of the hypervisor: `vsphere` or `hyperv`. It cannot be changed.
    pub kind: Driver,
    /// `https://HOST[:PORT][/PATH]` of the management API.
    pub url: String,
    /// The user name for the management API.
    pub user: String,
    /// The user's password; required. It must be given again when the URL or the trusted
    /// certificate changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// The SHA-256 fingerprint of the only certificate to accept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// The CA certificates to trust instead of the host's, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// The projects that may create VMs here and clone its templates.
    #[serde(default = "default_projects")]
    #[schema(max_items = 256)]
    pub projects: Vec<ProjectName>,
    /// The networks or virtual switches that new VMs may use. The first is the default.
    #[serde(default)]
    #[schema(max_items = 256)]
    pub networks: Vec<String>,
    /// The datastore or directory for new VMs. By default the driver chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore: Option<String>,
}

fn default_projects() -> Vec<ProjectName> {
    ProjectName::new(project::DEFAULT).into_iter().collect()
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HypervisorStatus {
    /// The overall state, derived from the other fields.
    #[serde(default)]
    pub state: HypervisorState,
    /// Why the hypervisor is unreachable, or cannot create VMs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The node that talks to the hypervisor. Writer: the hypervisor controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<HypervisorGateway>,
    /// The result of the latest connection. Writer: the gateway node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connection: Option<HypervisorConnection>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HypervisorState {
    /// No connection has been tried since the spec last changed.
    #[default]
    Connecting,
    Ready,
    /// The gateway node cannot connect or log in. It keeps trying.
    Unreachable,
}

/// The only node that may call a hypervisor, for as long as it holds its node lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HypervisorGateway {
    /// The name of the gateway node.
    pub node: Name,
    /// Incremented at each takeover.
    pub epoch: u64,
}

/// The result of the gateway node's latest contact with a hypervisor.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HypervisorConnection {
    /// The generation of the spec that was used.
    pub generation: u64,
    /// When the hypervisor became reachable or unreachable.
    pub since: Time,
    /// The product and its version.
    #[serde(default)]
    pub product: String,
    /// The number of hosts in the hypervisor's inventory.
    #[serde(default)]
    pub hosts: u64,
    /// The number of discovered VMs and templates, including the managed ones.
    #[serde(default)]
    pub vms: u64,
    /// Why the latest contact failed; absent if it succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
    /// Present if no host has the datastore that the spec names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub datastore_error: Option<Error>,
}

/// A node that stands for a host of a remote hypervisor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemoteHost {
    /// The name of the hypervisor that the host belongs to.
    pub hypervisor: Name,
    /// The hypervisor's driver: `vsphere` or `hyperv`.
    pub driver: Driver,
    /// Whether the hypervisor is reachable. If not, `host` is out of date.
    pub reachable: bool,
    /// The host as the hypervisor last reported it.
    pub host: HostInfo,
}

impl RemoteHost {
    pub fn node_state(&self) -> NodeState {
        match (self.reachable, self.host.state) {
            (true, HostState::Connected) => NodeState::Ready,
            (true, HostState::Maintenance) => NodeState::Maintenance,
            _ => NodeState::Unknown,
        }
    }
}

/// Body of `adopt`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AdoptRequest {
    /// The VM's name or ID on the hypervisor.
    pub vm: String,
    /// The project that gets the VM.
    pub project: ProjectName,
    /// Its name in the project. By default it is derived from its name on the hypervisor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Name>,
}

/// Body of `release`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ReleaseRequest {
    /// The VM's name in its project.
    pub vm: Name,
    /// The project that the VM is in.
    pub project: ProjectName,
}

/// Turns a hypervisor's name for something into a DNS label, which may be empty.
pub fn to_label(text: &str) -> String {
    let text = text.to_ascii_lowercase();
    let words = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut label = words.collect::<Vec<_>>().join("-");
    label.truncate(63);
    label.trim_end_matches('-').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_names_become_labels() {
        assert_eq!(to_label("DC0_C0 (Büro) web.example"), "dc0-c0-b-ro-web-example");
        assert_eq!(to_label("数据"), "");
        assert!(Name::new(to_label(&"ab-".repeat(40))).is_ok());
    }
}
