//! Baseboard management controllers (BMCs), through which the cluster powers nodes on and off.

pub mod address;
pub mod power;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use self::power::{PowerOffRequest, PowerOn, PowerOperation, PowerResult, PowerState};
use crate::error::Error;
use crate::kind::{
    AgentWork, Allows, Area, Body, Descriptor, KindId, ProjectDeletion, Rbac, Redaction, Verb,
    VerbResponse, Visibility, WriteCheck,
};
use crate::meta::{Kind, Scope};
use crate::name::Name;
use crate::secret::Secret;
use crate::units::{Seconds, Time};

/// The BMC of the node with the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bmc;

impl Kind for Bmc {
    const KIND: &'static str = "bmc";
    const PLURAL: &'static str = "bmcs";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::Bmc,
        display_name: "BMC",
        allows: Allows::ALL,
        verbs: VERBS,
        // A BMC makes the voters connect to any address, and decides when a node counts as off.
        rbac: Rbac {
            admin_only: &["create", "update", "delete"],
            ..Rbac::of(Area::Infrastructure)
        },
        visibility: Visibility::ByPermission,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[],
        references: &[],
        agent: AgentWork::None,
    };
    type Spec = BmcSpec;
    type Status = BmcStatus;
}

const VERBS: &[Verb] = &[
    Verb::new(
        "check",
        "Reads the power state now, from every node that can become the leader.",
        None,
        VerbResponse::Task,
    ),
    Verb::new("power-on", "Powers the node's machine on.", None, VerbResponse::Task),
    Verb::new(
        "power-off",
        "Cuts the power of the node's machine, without a shutdown. A lost node is then fenced, if \
         the BMC has ever reported it as on while it responded.",
        Some(Body::optional::<PowerOffRequest>()),
        VerbResponse::Task,
    ),
    Verb::new(
        "power-cycle",
        "Powers the node's machine off, as `power-off` does, and on again.",
        Some(Body::optional::<PowerOffRequest>()),
        VerbResponse::Task,
    ),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BmcSpec {
    /// `redfish://HOST[:PORT][/PATH]` or `ipmi://HOST[:PORT]`. Redfish always uses TLS. Its path
    /// selects one of several systems, as in `/redfish/v1/Systems/2`.
    pub url: String,
    /// The user name on the BMC.
    pub user: String,
    /// The user's password; required. It must be given again when the URL, the trusted certificate
    /// or the cipher suite changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<Secret>,
    /// For Redfish: the SHA-256 fingerprint of the only certificate to accept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
    /// For Redfish: the CA certificates to trust instead of the host's, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// For IPMI: the cipher suite, 3 or 17. By default `ipmitool` chooses the better one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(minimum = 3, maximum = 17)]
    pub cipher_suite: Option<u8>,
    /// Power the node off and fence it once it has been lost for `fencing_delay`.
    #[serde(default)]
    pub fencing: bool,
    /// How long the node must be lost before it is powered off: 10 seconds to one day.
    #[serde(default = "default_fencing_delay")]
    pub fencing_delay: Seconds,
}

fn default_fencing_delay() -> Seconds {
    Seconds(120)
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BmcStatus {
    /// The overall state. Derived when read.
    #[serde(default)]
    pub state: BmcState,
    /// Why the state is `error`. Derived when read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The machine's power state at the latest check. Derived when read.
    #[serde(default)]
    pub power: PowerState,
    /// Why the node would not be powered off now, although `fencing` is on. Derived when read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fencing_suspended: Option<String>,
    /// The number of the node's member when the password was given. Another machine that takes
    /// the node's name gets another number, and does not inherit the BMC. Writer: admission.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_number: Option<u64>,
    /// When the BMC first reported `on` while the node was responding. Until then its `off` fences
    /// nothing. Writer: the first checking node; admission removes it when the BMC changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified_at: Option<Time>,
    /// The number of `check` requests so far. Writer: admission of `check`.
    #[serde(default)]
    pub requested_checks: u64,
    /// The latest check by each responding node that can become the leader. Writer: that node.
    #[serde(default)]
    pub checks: Vec<BmcCheck>,
    /// The latest change of the power state that was requested. Writers: admission, and the leader
    /// when it fences the node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<PowerOperation>,
    /// The result of the latest finished operation. Writer: the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<PowerResult>,
    /// The latest time that the machine was off and was powered on. Writer: the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub power_on: Option<PowerOn>,
}

impl BmcStatus {
    /// The operation that has no result yet.
    pub fn pending(&self) -> Option<&PowerOperation> {
        let finished = self.result.as_ref().map_or(0, |result| result.operation);
        self.operation.as_ref().filter(|operation| operation.number > finished)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BmcState {
    /// No check has finished since the spec last changed.
    #[default]
    Connecting,
    Ready,
    /// A node cannot connect or log in, or the BMC may belong to another machine.
    Error,
}

/// One node's latest attempt to read the power state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BmcCheck {
    /// The node that connected to the BMC.
    pub node: Name,
    /// The generation of the spec that was used.
    pub generation: u64,
    /// The value of `requested_checks` when the check began.
    pub request: u64,
    /// When this result was first seen. A periodic check with the same result is not stored.
    pub changed_at: Time,
    /// The power state; `unknown` after an error.
    pub power: PowerState,
    /// Why the check failed; absent if it succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}
