//! Which of the host's links have a carrier, and which of them lead where.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::Result;

use super::inventory::{HostLink, Inventory};
use crate::linux::default_links;

/// Observes a host's links.
#[async_trait]
pub trait LinkMonitor: Send + Sync {
    async fn carriers(&self) -> Result<Carriers>;

    /// Yields after any link or address of the host has changed.
    fn changes(&self) -> BoxStream<'static, ()>;
}

/// The host's links at one instant.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Carriers {
    /// Whether each link is enabled and has a carrier. A bridge without a NIC is left out, because
    /// it leads nowhere.
    pub links: BTreeMap<String, bool>,
    /// The link that has each of the host's addresses.
    pub addresses: BTreeMap<IpAddr, String>,
    /// The links of the default route: for IPv4, or else for IPv6.
    pub default_links: BTreeSet<String>,
}

impl Carriers {
    pub(super) fn read() -> Result<Self> {
        let routes = default_links();
        let default_links = if routes.ipv4.is_empty() { routes.ipv6 } else { routes.ipv4 };
        Ok(Self { default_links, ..Self::of(&Inventory::read()?) })
    }

    fn of(inventory: &Inventory) -> Self {
        let mut carriers = Self::default();
        for link in &inventory.0 {
            if let Some(has_carrier) = has_carrier(inventory, link) {
                carriers.links.insert(link.name.clone(), has_carrier);
            }
            carriers.addresses.extend(link.addresses().map(|ip| (ip, link.name.clone())));
        }
        carriers
    }
}

/// A bridge keeps its own carrier for as long as one guest is on it, and passes that on to its VLAN
/// links. So its NICs decide.
fn has_carrier(inventory: &Inventory, link: &HostLink) -> Option<bool> {
    if link.kind() == Some("vlan")
        && let Some(parent) = link.parent.as_deref().and_then(|parent| inventory.get(parent))
        && parent.kind() == Some("bridge")
    {
        return Some(link.is_enabled() && has_carrier(inventory, parent)?);
    }
    if link.kind() != Some("bridge") {
        return Some(link.has_carrier());
    }

    let ports = inventory.0.iter().filter(|port| port.master.as_ref() == Some(&link.name));
    let nics = ports.filter(|port| port.is_nic() || port.kind() == Some("vlan"));
    let has_carrier = nics.map(HostLink::has_carrier).max()?;
    Some(link.is_enabled() && has_carrier)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_guest_does_not_hide_the_pulled_cable_of_a_bridge() {
        let up = ["UP", "LOWER_UP"];
        let kind = |kind: &str| json!({"info_kind": kind});
        let links = json!([
            {"ifname": "eno1", "link_type": "ether", "flags": ["UP"], "master": "br0"},
            {"ifname": "tap0", "link_type": "ether", "flags": up, "master": "br0", "linkinfo": kind("tun")},
            {"ifname": "br0", "flags": up, "linkinfo": kind("bridge")},
            {"ifname": "br0.5", "flags": up, "link": "br0", "linkinfo": kind("vlan")},
            {"ifname": "eno2", "link_type": "ether", "flags": up, "master": "br1"},
            {"ifname": "br1", "flags": up, "linkinfo": kind("bridge")},
            {"ifname": "internal", "flags": up, "linkinfo": kind("bridge")},
        ]);

        let links = Carriers::of(&Inventory(serde_json::from_value(links).unwrap())).links;
        let carriers = ["br0", "br0.5", "br1", "internal"].map(|name| links.get(name).copied());
        assert_eq!(carriers, [Some(false), Some(false), Some(true), None]);
    }
}
