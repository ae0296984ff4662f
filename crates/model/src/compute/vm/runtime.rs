//! The runtime status of a VM, as observed by the agent.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use super::device::Disk;
use super::hardware::Hardware;
use super::live::StartedChange;
use super::{GuestAgentInstallation, Placement, SavedState, VmState};
use crate::compute::profile::TuningState;
use crate::error::Error;
use crate::task::Action;
use crate::units::Time;

/// Writer: the agent of the VM's node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Runtime {
    /// The VM's state, as its node observes it.
    pub state: VmState,
    /// When the VM entered this state.
    pub since: Time,
    /// Explains the state, if needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The latest spec generation that the agent has applied.
    pub observed_generation: u64,
    /// The epoch of the last start or start attempt.
    #[serde(default)]
    pub epoch: u64,
    /// Any process of the VM is frozen or killed when the node's lease expires, so the VM may be
    /// started elsewhere once the node is lost.
    #[serde(default)]
    pub leased: bool,
    /// Persisted driver handle: the driver and the data that it needs to reattach to the guest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub handle: Option<serde_json::Value>,
    /// The ID of the guest's process on the node; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pid: Option<u32>,
    /// The node's QEMU was replaced after the guest's process had started. A restart or a live
    /// migration puts the guest on the installed one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outdated_hypervisor: bool,
    /// The names of the known defects of QEMU whose workaround the running guest lacks. Empty before
    /// cluster version 7.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub qemu_defects: Vec<String>,
    /// When the guest was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Time>,
    /// Restarts since a user last requested a start; determines the back-off.
    #[serde(default)]
    pub restarts: u32,
    /// Time of the next retry, while `state` is `failed` and the restart policy retries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_at: Option<Time>,
    /// The last start may have failed only because an earlier guest still had its disks locked.
    /// Absent before cluster version 7.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_lock: bool,
    /// The guest is stopped only because its node has stopped all guests, or because others start
    /// before it.
    #[serde(default)]
    pub held: bool,
    /// How the last run ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit: Option<Exit>,
    /// Completed requests; compare with `orders`.
    #[serde(default)]
    pub done: CompletedRequests,
    /// The last verb that failed; the guest's state was unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The information that the guest agent reports; absent until the agent responds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<GuestAgent>,
    /// Set while the guest is installing its agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_installation: Option<GuestAgentInstallation>,
    /// The NICs of the running guest, in order.
    #[serde(default)]
    pub nics: Vec<NicState>,
    /// The hardware of the running guest, which may lag behind `spec`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hardware: Option<Hardware>,
    /// The options of the running guest's profile, as applied when its process started.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tuning: Vec<TuningState>,
    /// A disk that is being hot-plugged; the guest may already have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugging: Option<Disk>,
    /// Media and port forward changes that were started and are not known to have completed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub begun: Vec<StartedChange>,
    /// Hardware changes that could not be applied live; they take effect at the next start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedChange>,
    /// What was saved for `orders.suspend`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_state: Option<Box<SavedState>>,
}

impl Runtime {
    /// Whether the last snapshot restore has failed.
    pub fn has_failed_restore(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| {
            failure.action == Action::Restore && failure.order == self.done.restore
        })
    }
}

impl Runtime {
    /// Whether the agent has reported a live guest.
    pub fn has_guest(&self) -> bool {
        self.handle.is_some() || self.pid.is_some()
    }

    /// Whether this status is from a previous node, and the current node has not reported yet.
    pub fn is_stale(&self, placement: &Placement) -> bool {
        self.epoch != 0 && self.epoch < placement.epoch && !placement.owns_epoch(self.epoch)
    }
}

/// Why a hardware change could not be applied to the running guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedChange {
    /// Name of the drive, `nic0` and so on, `CPUs`, `RAM` or `NICs`.
    pub device: String,
    /// The generation that was tried.
    pub generation: u64,
    /// Why the change could not be applied.
    pub error: Error,
}

/// The state of a NIC of a running guest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NicState {
    /// `52:1f:…`; the same for the life of the VM.
    pub mac: String,
    /// The node's bridge, for a network of kind `bridge`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bridge: Option<String>,
    /// Why the NIC is disconnected from its bridge. It is reconnected once the cause is resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unplugged: Option<String>,
}

/// Why a verb failed, such as a stop timeout or a missing snapshot. Tasks report it. A failed start
/// is reported through `state` and `exit` instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Failure {
    /// The operation that failed.
    pub action: Action,
    /// The generation that requested it.
    pub generation: u64,
    /// The request number for restart, reset and restore; the hold number for `stop-guests`;
    /// otherwise zero.
    #[serde(default)]
    pub order: u64,
    /// Why the operation failed.
    pub error: Error,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = OrdersDone)]
pub struct CompletedRequests {
    /// The value of `orders.restart` that the node has handled.
    #[serde(default)]
    pub restart: u64,
    /// The value of `orders.reset` that the node has handled.
    #[serde(default)]
    pub reset: u64,
    /// The value of `orders.restore` that the node has handled.
    #[serde(default)]
    pub restore: u64,
    /// The number of the last node hold handled, even if stopping the guest failed.
    #[serde(default)]
    pub hold: u64,
    /// The volume of the last `orders.suspend` that the node has handled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspend: Option<Uuid>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Exit {
    /// Why the guest stopped.
    pub cause: ExitCause,
    /// When the guest stopped, or failed to start.
    pub time: Time,
    /// The generation that was running.
    pub generation: u64,
    /// The hypervisor's last output, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Why the start was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<Error>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ExitCause {
    /// The guest shut itself down.
    Guest,
    /// A user or controller asked for it.
    Requested,
    /// The hypervisor process exited unexpectedly or failed to start.
    Crash,
    /// The host rebooted.
    HostBoot,
    /// The node's lease expired, so the cluster may start the VM elsewhere.
    Lease,
}

/// Information reported by the guest agent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GuestAgent {
    /// The guest agent's version.
    pub version: String,
    /// The guest's host name; empty if unknown.
    #[serde(default)]
    pub hostname: String,
    /// `PRETTY_NAME` of the guest's os-release.
    #[serde(default)]
    pub os: String,
    /// IP addresses, excluding loopback and link-local.
    #[serde(default)]
    pub addresses: Vec<String>,
}
