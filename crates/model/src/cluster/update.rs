//! Rolling updates of the nodes' hosts.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::compute::placement::DryRunVm;
use crate::name::Name;
use crate::units::{Seconds, Time};

/// Body of `POST /v1/cluster/update` and of its dry run. It cannot name a command: each node runs
/// the one in its own settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterUpdateRequest {
    /// When a node is drained and rebooted. Defaults to `never`.
    #[serde(default)]
    pub reboot: RebootPolicy,
    /// The nodes to update. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Name>,
    /// Shut down the VMs that cannot migrate, and start them after their node's reboot.
    #[serde(default)]
    pub stop: bool,
    /// Reboot a voter although the others have no quorum without it. HA guests may be stopped.
    #[serde(default)]
    pub allow_quorum_loss: bool,
    /// How long to wait for a node to return, or for a check to pass: 10 seconds to one day.
    /// Defaults to 30 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_timeout_seconds: Option<Seconds>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RebootPolicy {
    #[default]
    Never,
    /// The node is updated first, and drained and rebooted if it then needs a reboot.
    IfNeeded,
    /// The node is drained, updated and rebooted.
    Always,
}

/// The progress of an update. Writers: the leader, and admission of `pause` and `resume`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterUpdate {
    /// The options that it was started with.
    pub request: ClusterUpdateRequest,
    /// No further node is started.
    #[serde(default)]
    pub is_paused: bool,
    /// When the current step began.
    pub step_started_at: Time,
    /// What the update is doing or waiting for, or how it ended.
    pub summary: String,
    /// The nodes of the update.
    pub nodes: Vec<NodeUpdate>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeUpdate {
    /// The node's name.
    pub node: Name,
    /// How far the node has got.
    pub step: UpdateStep,
    /// The step has passed its checks, and waits for its result.
    #[serde(default)]
    pub is_step_requested: bool,
    /// The node's update command has succeeded.
    #[serde(default)]
    pub is_updated: bool,
    /// The update has put the node into maintenance, and will end that.
    #[serde(default)]
    pub is_drained: bool,
    /// What was wrong with the node before its update.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preexisting_faults: Vec<String>,
    /// The drivers and links that were observed to work before its update, and must be again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub working_before: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum UpdateStep {
    Waiting,
    Draining,
    Updating,
    Rebooting,
    /// The update waits until the node, its pools and its uplinks work.
    Verifying,
    /// Its VMs migrate back.
    Restoring,
    Done,
    Failed,
}

/// Response of `POST /v1/cluster/update/dry-run`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterUpdatePlan {
    /// The nodes, in the order of their update.
    pub nodes: Vec<NodeUpdatePlan>,
    /// Why the update would be refused.
    pub problems: Vec<String>,
    /// What it would interrupt or leave out.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeUpdatePlan {
    /// The node's name.
    pub node: Name,
    /// The number of its VMs that would migrate away and back for a reboot.
    pub migrations: u64,
    /// The running VMs that cannot migrate. With `stop` they are down during the reboot.
    pub blocked_vms: Vec<DryRunVm>,
}

/// Response of `GET /v1/cluster/update`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CurrentUpdate {
    /// The task of the running update, in the project `default`; absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Uuid>,
    /// Its progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<ClusterUpdate>,
}
