//! What a node reports about its copy of a volume.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::name::Name;
use crate::units::Bytes;

/// The state of one copy, as its node observes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
pub struct ReplicaReport {
    /// The node's name.
    pub node: Name,
    /// The host's boot in which this was observed.
    pub boot_id: String,
    /// The host's boot in which the copy last got writes from its peer. Absent if it has been a
    /// primary since.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secondary_boot_id: Option<String>,
    /// The generation of the set that the node knew.
    pub set_generation: u64,
    /// The state of the copy's data.
    pub disk: ReplicaDisk,
    /// The copy has existed on this node, whether or not it still does.
    pub was_created: bool,
    /// The size of the logical volume.
    pub size: Bytes,
    /// The device can be opened on this node.
    pub is_primary: bool,
    /// The node accepts that its peer is a primary too.
    pub allows_two_primaries: bool,
    /// The connected peer has no usable data.
    pub has_peer_failed: bool,
    /// The TCP port on which the node waits for its peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The X25519 key from which the two nodes derive their shared secret, in base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<String>,
    /// The progress of a running resync, in steps of five percent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resync_percent: Option<u8>,
    /// Why the node's last step failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The state of a copy's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaDisk {
    /// The node has nothing of the volume.
    Absent,
    /// The copy is not attached, as after a boot.
    Detached,
    /// An I/O error has detached it, or it cannot be attached.
    Failed,
    /// A resync has begun to overwrite it.
    Inconsistent,
    /// It has the volume's content at one point in time.
    Consistent,
}

impl ReplicaReport {
    /// Whether the copy has lost its data, or access to it.
    pub fn has_failed(&self) -> bool {
        self.disk == ReplicaDisk::Failed || (self.disk == ReplicaDisk::Absent && self.was_created)
    }
}
