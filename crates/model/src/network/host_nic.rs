//! The network interfaces of a node's host.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostNic {
    /// The interface's name, such as `eno1`.
    pub name: String,
    /// Its permanent MAC address.
    pub mac: String,
    /// Whether it has a link.
    pub link: HostNicLink,
    /// The negotiated speed in Mbit/s; absent without a link, and for most virtual NICs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub speed_mbps: Option<u32>,
    /// What the NIC is used for.
    pub usage: HostNicUsage,
    /// The name of its uplink, or the interface or program that uses it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub used_by: Option<String>,
}

impl HostNic {
    /// Whether something depends on the NIC, and it has no link.
    pub fn has_lost_link(&self) -> bool {
        self.link == HostNicLink::Down && self.usage != HostNicUsage::Free
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostNicLink {
    Up,
    /// It is enabled and has no carrier.
    Down,
    /// It is administratively down, so its carrier is unknown.
    Disabled,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostNicUsage {
    /// An uplink can take it.
    Free,
    /// It carries addresses or routes of the host. An uplink can share it through macvtap.
    Host,
    Uplink,
    /// It belongs to a bridge, a bond or a network manager of the operator.
    Other,
}
