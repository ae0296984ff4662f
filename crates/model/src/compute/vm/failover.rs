//! The records of a VM whose node cannot run it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::name::Name;

/// The VM's list of [`Eviction`]s, with a section for each node.
pub const EVICTIONS: &str = "evictions";

/// A node that has yet to kill the VM's earlier guest. The VM does not start until it has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Eviction {
    /// The node's name.
    pub node: Name,
}

/// The nodes that a failover has tried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FailoverAttempts {
    /// The VM's generation at the failover. A later one starts no further attempt.
    pub generation: u64,
    /// The earlier nodes on which the guest has failed to start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_nodes: Vec<Name>,
}

/// The VM's status section with the [`Freeze`].
pub const FREEZE: &str = "freeze";

/// A guest that stays frozen although its node has a lease again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Freeze {
    /// The ID of the guest's process. The record means nothing for another one.
    pub pid: u32,
    /// The epoch that the process was started for.
    pub epoch: u64,
    /// Why it cannot be thawed.
    pub reason: String,
}

/// What is known of a guest whose last reported state no longer holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ObservedState {
    /// Fencing has frozen its process. It answers nothing, and continues if it is thawed.
    Frozen,
    /// Its node does not respond. It may be running, frozen or gone.
    Unknown,
    /// Its node was confirmed to be powered off.
    Stopped,
}

impl std::fmt::Display for ObservedState {
    /// Formats the state as in the API.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}
