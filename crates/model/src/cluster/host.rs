//! The operating system of a node's host: its state, and the commands that the cluster has it run.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::units::{Bytes, Time};

/// The node's status section with the [`HostCommandRequest`].
pub const COMMAND: &str = "host_command";
/// The node's status section with the [`HostCommandResult`].
pub const COMMAND_RESULT: &str = "host_command_result";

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
    /// The memory for ZFS's cache: `zfs_arc_max` if that is set, and otherwise the cache's minimum.
    /// Absent without a ZFS pool, and before cluster version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zfs_arc_bytes: Option<Bytes>,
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
pub struct HostCommandRequest {
    /// The task that the request belongs to.
    pub task: Uuid,
    /// Which command to run.
    pub action: HostAction,
    /// The host boot that it applies to. The command is not started in any other.
    pub boot_id: String,
    /// When it was requested.
    pub created_at: Time,
    /// The node is only to confirm that it is ready to power off. The request follows without this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_announcement: bool,
}

/// What has become of a [`HostCommandRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostCommandResult {
    /// The task of the request.
    pub task: Uuid,
    /// The action of the request.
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

impl HostCommandResult {
    pub fn belongs_to(&self, request: &HostCommandRequest) -> bool {
        self.task == request.task && self.action == request.action
    }
}
