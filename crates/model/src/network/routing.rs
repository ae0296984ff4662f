//! The status sections from which nodes build a managed network's overlay.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::name::Name;

/// The section with a [`Segment`].
pub const SEGMENT: &str = "segment";
/// The section with a [`NetworkGateway`].
pub const GATEWAY: &str = "gateway";
/// The section with the MTU that the nodes' links allow, unless that is the default.
pub const MTU: &str = "mtu";
/// The section with a list of [`UnderlayNode`]. The API does not show it. Writer: the network's
/// planner.
pub const UNDERLAY: &str = "underlay";

/// The identity of a managed network on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = NetworkSegment)]
pub struct Segment {
    /// Unique in the cluster. The VXLAN identifiers and host addresses are derived from it.
    pub number: u16,
}

/// The node that translates a managed network's outbound traffic and floating IPs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NetworkGateway {
    /// Absent while the network has no ports, or no node can be its gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Name>,
}

/// A cluster member as a VXLAN endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnderlayNode {
    pub node: Name,
    /// The member number.
    pub number: u64,
    /// The member's `HOST:PORT`; may be empty in a single-node cluster.
    pub address: String,
    /// Its guests could forge VXLAN packets, so the other nodes accept none from it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_excluded: bool,
    /// Present while the cluster encrypts its overlay, once the node has published it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wireguard_key: Option<super::wireguard::PublicKey>,
}
