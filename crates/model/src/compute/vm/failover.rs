//! The records of a VM that leaves a node which cannot run it.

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
