//! The host's links as `ip` lists them, and what each NIC is used for.

use std::fs;
use std::net::IpAddr;

use novacron_model::network::host_nic::{HostNic, HostNicLink, HostNicUsage};
use novacron_model::{Error, Result};
use serde::Deserialize;
use serde_json::Value;

use super::layout::LinkNames;
use crate::namespace::Namespace;

const NICS_MAX: usize = 256;

/// One entry of `ip -json -details address`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct HostLink {
    #[serde(rename = "ifname")]
    pub name: String,
    ifindex: u32,
    link_type: String,
    address: String,
    permaddr: Option<String>,
    flags: Vec<String>,
    pub mtu: u32,
    /// The bridge or bond that it is a port of.
    pub master: Option<String>,
    /// The link that a VLAN or macvlan link sits on, or the other end of a veth pair.
    #[serde(rename = "link")]
    pub parent: Option<String>,
    linkinfo: Value,
    addr_info: Vec<Value>,
}

impl HostLink {
    /// `bridge`, `bond`, `vlan` and so on; `None` for hardware.
    pub fn kind(&self) -> Option<&str> {
        self.linkinfo["info_kind"].as_str()
    }

    /// The settings and the state that belong to its kind.
    pub fn details(&self) -> &Value {
        &self.linkinfo["info_data"]
    }

    pub fn is_ethernet(&self) -> bool {
        self.link_type == "ether"
    }

    pub fn is_enabled(&self) -> bool {
        self.flags.iter().any(|flag| flag == "UP")
    }

    pub fn has_carrier(&self) -> bool {
        self.flags.iter().any(|flag| flag == "LOWER_UP")
    }

    /// Every enabled link has a link-local IPv6 address, so those do not count.
    pub fn has_address(&self) -> bool {
        let is_assigned = |entry: &Value| entry["family"] == "inet" || entry["scope"] != "link";
        self.addr_info.iter().any(is_assigned)
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.addr_info.iter().filter_map(|entry| entry["local"].as_str()?.parse().ok())
    }

    /// The network manager that has a configuration for the link, and would undo changes to it.
    pub fn manager(&self) -> Option<&'static str> {
        let has_key = |directory: &str, key: &str| {
            let state = fs::read_to_string(format!("{directory}/{}", self.ifindex));
            state.is_ok_and(|state| state.lines().any(|line| line.starts_with(key)))
        };
        if has_key("/run/systemd/netif/links", "NETWORK_FILE=") {
            return Some("systemd-networkd");
        }
        has_key("/run/NetworkManager/devices", "connection-uuid=").then_some("NetworkManager")
    }

    /// In a container, the NICs are veth devices. Those of containers on this host are left out.
    pub fn is_nic(&self) -> bool {
        let is_own_end = ["nc", "veth", "vif"].iter().any(|prefix| self.name.starts_with(prefix));
        let is_device = match self.kind() {
            None => !self.name.starts_with("vif"),
            Some("bond" | "veth") => !is_own_end,
            Some(_) => false,
        };
        is_device && self.is_ethernet()
    }

    fn speed_mbps(&self) -> Option<u32> {
        let speed = fs::read_to_string(format!("/sys/class/net/{}/speed", self.name)).ok()?;
        speed.trim().parse().ok().filter(|_| self.has_carrier())
    }
}

/// Who depends on a link, apart from an uplink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Claim {
    /// It has an address of the host, or a VLAN link on it has.
    Host,
    /// The name of an interface that it is a port of, or that sits on it.
    Interface(String),
    Manager(&'static str),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Inventory(pub Vec<HostLink>);

impl Inventory {
    pub fn read() -> Result<Self> {
        let listed = Namespace::HOST.list("ip", &["-details", "address", "show"])?;
        let links = serde_json::from_value(Value::Array(listed));
        links.map(Self).map_err(|error| Error::unavailable(format!("cannot list links: {error}")))
    }

    pub fn get(&self, name: &str) -> Option<&HostLink> {
        self.0.iter().find(|link| link.name == name)
    }

    /// The VLAN link with this tag on a link.
    pub fn vlan_on(&self, parent: &str, tag: u16) -> Option<&HostLink> {
        let mut vlans = self.uppers(parent).filter(|link| link.kind() == Some("vlan"));
        vlans.find(|link| link.details()["id"] == tag && link.details()["protocol"] == "802.1Q")
    }

    fn uppers(&self, name: &str) -> impl Iterator<Item = &HostLink> {
        let is_upper = move |link: &&HostLink| {
            link.parent.as_deref() == Some(name) && link.kind() != Some("veth")
        };
        self.0.iter().filter(is_upper)
    }

    fn carries_addresses(&self, link: &HostLink) -> bool {
        let is_bridged = |upper: &HostLink| {
            let master = upper.master.as_deref().and_then(|master| self.get(master));
            master.is_some_and(HostLink::has_address)
        };
        let mut uppers = self.uppers(&link.name).filter(|upper| !LinkNames::is_any(&upper.name));
        link.has_address() || uppers.any(|upper| upper.has_address() || is_bridged(upper))
    }

    /// What keeps the uplink with these link names from taking a NIC.
    pub fn claim(&self, nic: &HostLink, own: &LinkNames) -> Option<Claim> {
        match &nic.master {
            Some(master) if own.contains(master) => return None,
            Some(master) => return Some(Claim::Interface(master.clone())),
            None => {}
        }

        if self.carries_addresses(nic) {
            return Some(Claim::Host);
        }

        let upper = self.uppers(&nic.name).find(|upper| !own.contains(&upper.name));
        let upper = upper.map(|upper| Claim::Interface(upper.name.clone()));
        upper.or_else(|| nic.manager().map(Claim::Manager))
    }

    /// Whether an uplink may change a NIC that it has taken. `NetworkManager` also lists a connection
    /// for a NIC that it only observes, so a manager's claim does not count here.
    pub fn is_still_own(&self, nic: &HostLink, own: &LinkNames) -> bool {
        matches!(self.claim(nic, own), None | Some(Claim::Manager(_)))
    }

    /// The host's NICs, given the names of its uplinks.
    pub fn nics(&self, uplinks: &[String]) -> Vec<HostNic> {
        let nobody = LinkNames::new("");
        let describe = |nic: &HostLink| {
            let master = nic.master.as_deref().unwrap_or_default();
            let uplink = uplinks.iter().find(|name| LinkNames::new(name).contains(master));
            let (usage, used_by) = match (uplink, self.claim(nic, &nobody)) {
                (Some(name), _) => (HostNicUsage::Uplink, Some(name.clone())),
                (None, None) => (HostNicUsage::Free, None),
                (None, Some(Claim::Host)) => (HostNicUsage::Host, None),
                (None, Some(Claim::Interface(name))) => (HostNicUsage::Other, Some(name)),
                (None, Some(Claim::Manager(name))) => (HostNicUsage::Other, Some(name.to_owned())),
            };

            let link = match (nic.is_enabled(), nic.has_carrier()) {
                (false, _) => HostNicLink::Disabled,
                (true, false) => HostNicLink::Down,
                (true, true) => HostNicLink::Up,
            };

            let mac = nic.permaddr.as_ref().unwrap_or(&nic.address).clone();
            HostNic {
                name: nic.name.clone(),
                mac,
                link,
                speed_mbps: nic.speed_mbps(),
                usage,
                used_by,
            }
        };

        let mut nics: Vec<HostNic> =
            self.0.iter().filter(|link| link.is_nic()).map(describe).collect();
        nics.sort_by(|first, second| first.name.cmp(&second.name));
        nics.truncate(NICS_MAX);
        nics
    }
}

/// Whether a route leads through a NIC. One without an address can have routes too.
pub(super) fn has_routes(nic: &str) -> Result<bool> {
    let is_automatic = |route: &Value| {
        route["dst"].as_str().is_some_and(|to| to.starts_with("fe80:") || to.starts_with("ff00:"))
    };
    let routes = Namespace::HOST.list("ip", &["route", "show", "table", "all", "dev", nic])?;
    Ok(!routes.iter().all(is_automatic))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_nic_is_claimed_by_whatever_depends_on_it() {
        let own = LinkNames::new("lan");
        let address = json!([{"family": "inet", "scope": "global"}]);
        let vlan = json!({"info_kind": "vlan"});
        let links = json!([
            {"ifname": "free", "addr_info": [{"family": "inet6", "scope": "link"}]},
            {"ifname": "slaac", "addr_info": [{"family": "inet6", "scope": "global"}]},
            {"ifname": "trunk"},
            {"ifname": "trunk.5", "link": "trunk", "linkinfo": vlan, "addr_info": address},
            {"ifname": "bridged"},
            {"ifname": "bridged.5", "link": "bridged", "linkinfo": vlan, "master": "br5"},
            {"ifname": "br5", "addr_info": address},
            {"ifname": "port", "master": "vmbr0"},
            {"ifname": "shared"},
            {"ifname": "macvtap0", "link": "shared", "linkinfo": {"info_kind": "macvtap"}},
            {"ifname": "taken", "master": own.bond()},
        ]);
        let inventory = Inventory(serde_json::from_value(links).unwrap());
        let claim = |name| inventory.claim(inventory.get(name).unwrap(), &own);
        assert_eq!([claim("free"), claim("taken")], [None, None]);
        for name in ["slaac", "trunk", "bridged"] {
            assert_eq!(claim(name), Some(Claim::Host), "{name}");
        }
        assert_eq!(claim("port"), Some(Claim::Interface("vmbr0".into())));
        assert_eq!(claim("shared"), Some(Claim::Interface("macvtap0".into())));
    }
}
