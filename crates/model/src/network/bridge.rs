//! The link between a NIC and a host bridge, and its errors. Hypervisor and network drivers share
//! them.

use crate::error::Error;

/// The message shown when the `bridges` capability is missing.
pub const BRIDGES_NEED_ROOT: &str = "bridge networks need root (CAP_NET_ADMIN)";

/// Whether a NIC is attached to its bridge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NicLink {
    /// Attached to its bridge, or not on a bridge network.
    Attached,
    /// Detached, although its bridge exists.
    Detached,
    /// Detached and cannot be attached; holds the reason as a sentence.
    Unavailable(String),
}

/// The error for a NIC whose bridge does not exist on this host.
pub fn no_such_bridge(bridge: &str) -> Error {
    Error::conflict(format!("bridge \"{bridge}\" does not exist"))
        .hint("create the bridge or choose another; see docs/network/networks.md")
}
