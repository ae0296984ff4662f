//! The operating system of a node's host: its state, and the commands that the cluster has it run.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::units::Time;

/// The node's status section with the [`HostOrder`].
pub const ORDER: &str = "host_order";
/// The node's status section with the [`HostResult`].
pub const RESULT: &str = "host_result";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostSystem {
    /// The release of the running kernel.
    pub kernel: String,
    /// Why the host needs a reboot; absent if it needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reboot_reason: Option<String>,
    /// The actions for which the node's settings have a command.
    #[serde(default)]
    pub actions: Vec<HostAction>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostAction {
    Update,
    Reboot,
    PowerOff,
}

impl HostAction {
    /// The key of the action's command, under `[host]` in the node's settings.
    pub fn setting(self) -> &'static str {
        match self {
            Self::Update => "update_command",
            Self::Reboot => "reboot_command",
            Self::PowerOff => "power_off_command",
        }
    }
}

/// A request that a node runs one of its own commands, once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostOrder {
    /// The task that the request belongs to.
    pub task: Uuid,
    /// Which command to run.
    pub action: HostAction,
    /// The host boot that it applies to. The command is not started in any other.
    pub boot_id: String,
    /// When it was requested.
    pub created_at: Time,
}

/// What has become of a [`HostOrder`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostResult {
    /// The task of the order.
    pub task: Uuid,
    /// The action of the order.
    pub action: HostAction,
    /// Whether the command has ended.
    pub is_finished: bool,
    /// Whether the host needed a reboot when the command ended.
    #[serde(default)]
    pub needs_reboot: bool,
    /// Why the command failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl HostResult {
    pub fn belongs_to(&self, order: &HostOrder) -> bool {
        self.task == order.task && self.action == order.action
    }
}
