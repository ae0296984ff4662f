//! The power state of a machine, and the operations that change it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::Error;
use crate::units::Time;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = HostPowerState)]
pub enum PowerState {
    On,
    Off,
    /// The BMC has not answered, or the machine is between the two states.
    #[default]
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    On,
    Off,
    Cycle,
    /// The leader powers a lost node off.
    Fence,
}

/// Body of `power-off` and `power-cycle`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PowerOffRequest {
    /// Also if the node is not lost and has running guests, which lose their unsaved data.
    #[serde(default)]
    pub force: bool,
}

/// A requested change of the power state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PowerOperation {
    /// Incremented with every operation.
    pub number: u64,
    /// What the BMC is to do.
    pub action: PowerAction,
    /// When it was requested.
    pub requested_at: Time,
    /// The node's `health.losses`, if it was lost then. It is fenced only during that loss.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<u64>,
    /// When the node's daemon had started. A node that has restarted since is not powered off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon_started_at: Option<Time>,
}

/// How a power operation ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PowerResult {
    /// The number of the operation.
    pub operation: u64,
    /// When it ended.
    pub finished_at: Time,
    /// Why it failed; absent if the BMC has reported the requested state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Error>,
}

/// Marks a machine that is booting. It is not fenced before its daemon has started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PowerOn {
    /// The number of the operation that found the machine off, and powers it on.
    pub operation: u64,
    /// When the node's previous daemon had started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daemon_started_at: Option<Time>,
}
