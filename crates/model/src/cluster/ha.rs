//! The state of high availability in the whole cluster, and its suspension.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::{Seconds, Time};

/// The kind of the event that a guest stays frozen although its node has a lease again.
pub const FROZEN: &str = "vm.frozen";
/// The kind of the event that a frozen guest continues.
pub const THAWED: &str = "vm.thawed";
/// The kind of the event that a VM is given to another node.
pub const FAILED_OVER: &str = "vm.rescued";

/// The longest suspension.
pub const SUSPENSION_MAX: Seconds = Seconds(24 * 3600);

/// Response of `GET /v1/cluster/ha`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HaStatus {
    /// How long a node may be silent before its HA guests are frozen and their VMs fail over.
    pub timeout_seconds: Seconds,
    /// While there is one, no node is marked as lost.
    pub suspensions: Vec<HaSuspension>,
    /// The nodes with HA guests that have yet to extend their leases for a suspension.
    pub unprotected_nodes: Vec<String>,
    /// The nodes whose leases are extended. Their VMs cannot fail over until the node gives the
    /// extension up, it runs out, or the node is fenced.
    pub extended_nodes: Vec<String>,
}

/// A period in which HA guests keep running without contact with the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HaSuspension {
    /// The user who has asked for it, or the node that is restarting.
    pub requested_by: String,
    /// The time that was left when the leader last recorded it, which it does every minute.
    pub remaining_seconds: Seconds,
    /// When it is expected to end. It lasts longer if the cluster has no leader for a while.
    pub expires_at: Time,
}

/// Body of `POST /v1/cluster/ha/suspend`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SuspendHaRequest {
    /// How long to suspend HA, from now on: at most one day.
    pub duration_seconds: Seconds,
}
