//! The conditions of a node: what is observed to work on it, and what does not.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::Time;

/// The node's status section with the conditions that its agent observes.
pub const SECTION: &str = "conditions";
/// The node's status section with the condition that the leader observes.
pub const STATE_SECTION: &str = "state_condition";
/// The most conditions that a node reports.
pub const CONDITIONS_MAX: usize = 512;
/// The longest reason, in characters.
pub const REASON_MAX: usize = 300;

/// The observed state of one thing that guests on a node depend on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeCondition {
    /// What was observed.
    #[serde(rename = "type")]
    pub kind: ConditionType,
    /// The name of the driver, pool, uplink, bridge or link, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Whether it works.
    pub status: ConditionStatus,
    /// Why it has failed or is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When `status` last changed.
    pub changed_at: Time,
    /// The status has lasted long enough to move VMs away from the node, or to it.
    #[serde(default)]
    pub is_stable: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConditionType {
    /// The node receives the cluster's state.
    State,
    /// A driver can start guests.
    Driver,
    /// A pool that the node has used before responds.
    Pool,
    /// An uplink has a link.
    Uplink,
    /// The bridge of a network has a NIC with a link.
    Bridge,
    /// The link of the default route is up.
    DefaultRoute,
    /// The link with the node's cluster address, which carries the overlay, is up.
    ClusterLink,
    /// The encrypted overlay reaches other nodes.
    Overlay,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConditionStatus {
    Ok,
    Failed,
    /// It has not been observed yet, or cannot be.
    Unknown,
}

impl ConditionType {
    /// Whether a guest can run without it, although nobody may reach it.
    pub fn is_network(self) -> bool {
        match self {
            Self::State | Self::Driver | Self::Pool => false,
            Self::Uplink
            | Self::Bridge
            | Self::DefaultRoute
            | Self::ClusterLink
            | Self::Overlay => true,
        }
    }

    /// Whether a node has one such condition for each name. The others exist once, and their name
    /// only tells the link.
    fn is_per_name(self) -> bool {
        match self {
            Self::Driver | Self::Pool | Self::Uplink | Self::Bridge => true,
            Self::State | Self::DefaultRoute | Self::ClusterLink | Self::Overlay => false,
        }
    }
}

impl std::fmt::Display for ConditionType {
    /// Formats the type as in the API.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

impl std::fmt::Display for ConditionStatus {
    /// Formats the status as in the API.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Identifies the same condition on every node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConditionId {
    pub kind: ConditionType,
    name: Option<String>,
}

impl ConditionId {
    pub const fn of(kind: ConditionType) -> Self {
        Self { kind, name: None }
    }

    pub fn named(kind: ConditionType, name: impl Into<String>) -> Self {
        Self { kind, name: kind.is_per_name().then(|| name.into()) }
    }

    pub fn matches(&self, condition: &NodeCondition) -> bool {
        self.kind == condition.kind && (!self.kind.is_per_name() || self.name == condition.name)
    }
}

impl NodeCondition {
    pub fn id(&self) -> ConditionId {
        match &self.name {
            Some(name) => ConditionId::named(self.kind, name),
            None => ConditionId::of(self.kind),
        }
    }

    pub fn has_failed(&self) -> bool {
        self.status == ConditionStatus::Failed
    }

    /// What a failure means, as the rest of a sentence whose subject is the node. Tenants read it,
    /// so it names no link of the host.
    pub fn failure(&self) -> String {
        let name = self.name.as_deref().unwrap_or_default();
        match self.kind {
            ConditionType::State => "does not receive the cluster's state".to_owned(),
            ConditionType::Driver => format!("cannot start guests with driver {name}"),
            ConditionType::Pool => format!("has lost pool \"{name}\""),
            ConditionType::Uplink => format!("has no link on uplink \"{name}\""),
            ConditionType::Bridge => format!("has no link on bridge \"{name}\""),
            ConditionType::DefaultRoute => "has no link to its default gateway".to_owned(),
            ConditionType::ClusterLink => "has no link to the cluster network".to_owned(),
            ConditionType::Overlay => "reaches no other node through the overlay".to_owned(),
        }
    }

    /// [`Self::failure`] with the reason, for operators.
    pub fn failure_with_reason(&self) -> String {
        match &self.reason {
            Some(reason) => format!("{}: {reason}", self.failure()),
            None => self.failure(),
        }
    }

    /// What was observed, such as `pool "nfs"`.
    pub fn subject(&self) -> String {
        let kind = self.kind.to_string().replace('_', " ");
        match &self.name {
            Some(name) if self.kind.is_per_name() => format!("{kind} \"{name}\""),
            _ => format!("the {kind}"),
        }
    }
}

/// Whether JSON is a list of conditions that an agent may report.
pub fn is_valid_report(json: &str) -> bool {
    let is_short =
        |text: &Option<String>| text.iter().all(|text| text.chars().count() <= REASON_MAX);
    let is_valid = |condition: &NodeCondition| {
        condition.kind != ConditionType::State
            && is_short(&condition.name)
            && is_short(&condition.reason)
    };
    serde_json::from_str::<Vec<NodeCondition>>(json)
        .is_ok_and(|all| all.len() <= CONDITIONS_MAX && all.iter().all(is_valid))
}
