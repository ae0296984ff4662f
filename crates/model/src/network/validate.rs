//! Validation of network specs.

use super::addressing::RESERVED;
use super::uplink::is_segment_name;
use super::{Cidr, MTU_MAX, NetworkKind, NetworkSpec};
use crate::error::{Error, Result};

/// Maximum length of a Linux interface name in bytes (`IFNAMSIZ` without the final zero).
const LINK_NAME_MAX: usize = 15;
const GUEST_BLOCKS_MAX: usize = 16;

impl NetworkSpec {
    /// Checks that the spec has exactly the fields of its kind, with valid values.
    pub fn check(&self) -> Result<()> {
        let fields = [
            ("bridge", self.bridge.is_some(), NetworkKind::Bridge),
            ("uplink", self.uplink.is_some(), NetworkKind::Bridge),
            ("vlan", self.vlan.is_some(), NetworkKind::Bridge),
            ("filter", self.filter, NetworkKind::Bridge),
            ("guest_addresses", !self.guest_addresses.is_empty(), NetworkKind::Bridge),
            ("allow_mac_addresses", self.allow_mac_addresses, NetworkKind::Bridge),
            ("subnet", self.subnet.is_some(), NetworkKind::Managed),
            ("subnet6", self.subnet6.is_some(), NetworkKind::Managed),
            ("mtu", self.mtu.is_some(), NetworkKind::Managed),
            ("dns_servers", !self.dns_servers.is_empty(), NetworkKind::Managed),
            ("search_domains", !self.search_domains.is_empty(), NetworkKind::Managed),
            ("router", self.router.is_some(), NetworkKind::Managed),
            ("isolated", self.isolated, NetworkKind::Managed),
        ];
        let misplaced = fields.into_iter().find(|(_, is_set, kind)| *is_set && *kind != self.kind);
        if let Some((field, _, kind)) = misplaced {
            let message = format!("a network of kind {} has no {field}", self.kind.as_str());
            return Err(Error::invalid(format!("spec.{field}"), message)
                .hint(format!("set spec.kind to {}", kind.as_str())));
        }

        match self.kind {
            NetworkKind::User => Ok(()),
            NetworkKind::Bridge => self.check_bridge(),
            NetworkKind::Managed => self.check_managed(),
        }
    }

    fn check_bridge(&self) -> Result<()> {
        if self.vlan.is_some_and(|vlan| !(1..=4094).contains(&vlan)) {
            return Err(Error::invalid("spec.vlan", "a VLAN tag must be between 1 and 4094"));
        }
        self.check_guest_addresses()?;
        if self.allow_mac_addresses && !self.filter {
            let message = "only a filtered network restricts MAC addresses";
            return Err(Error::invalid("spec.allow_mac_addresses", message).hint("leave it out"));
        }

        let message = match &self.bridge {
            None if self.uplink.is_some() => return Ok(()),
            Some(_) if self.uplink.is_some() => {
                return Err(Error::invalid("spec.bridge", "set either a bridge or an uplink"));
            }
            Some(bridge) if is_segment_name(bridge) => {
                let message = format!("bridge \"{bridge}\" belongs to an uplink");
                return Err(
                    Error::invalid("spec.bridge", message).hint("use an uplink (CLI: --uplink)")
                );
            }
            Some(bridge) if is_link_name(bridge) => return Ok(()),
            Some(_) => format!(
                "a bridge's name has 1 to {LINK_NAME_MAX} ASCII characters, without spaces, \
                 \"/\" and \":\""
            ),
            None => "a network of kind bridge needs the name of its bridge or uplink".to_owned(),
        };
        Err(Error::invalid("spec.bridge", message)
            .hint("`ip -brief link show type bridge` lists the bridges of a node"))
    }

    fn check_guest_addresses(&self) -> Result<()> {
        let blocks = &self.guest_addresses;
        let field = "spec.guest_addresses";
        if self.filter && !blocks.iter().any(|block| block.is_ipv4()) {
            let message = "a filtered network needs the IPv4 addresses that its guests may use";
            return Err(Error::invalid(field, message).hint(
                "for example 192.0.2.128/25 (CLI: --guest-addresses 192.0.2.128/25); 0.0.0.0/0 \
                 allows all",
            ));
        }
        if !self.filter && !blocks.is_empty() {
            return Err(Error::invalid(field, "only a filtered network restricts addresses")
                .hint("turn on filtering (CLI: --filter)"));
        }
        if blocks.len() > GUEST_BLOCKS_MAX {
            let message = format!("a network has at most {GUEST_BLOCKS_MAX} address blocks");
            return Err(Error::invalid(field, message));
        }
        Ok(())
    }

    fn check_managed(&self) -> Result<()> {
        let is_valid = |subnet: &Cidr| subnet.is_ipv4() && (16..=29).contains(&subnet.prefix());
        let Some(subnet) = self.subnet.filter(is_valid) else {
            let message = "a managed network needs an IPv4 subnet from /16 to /29";
            return Err(Error::invalid("spec.subnet", message).hint("for example 10.10.0.0/24"));
        };
        if let Some(reserved) = RESERVED.into_iter().find(|reserved| reserved.overlaps(subnet)) {
            let message = format!("subnet {subnet} overlaps the reserved block {reserved}");
            return Err(Error::invalid("spec.subnet", message));
        }

        if self.subnet6.is_some_and(|subnet| !is_unicast_64(subnet)) {
            let message = "an IPv6 subnet must be a global or unique local /64";
            return Err(Error::invalid("spec.subnet6", message).hint("for example fd10::/64"));
        }

        if self.mtu.is_some_and(|mtu| !(1280..=MTU_MAX).contains(&mtu)) {
            return Err(Error::invalid("spec.mtu", "the MTU must be between 1280 and 8950"));
        }
        self.check_dns()
    }
}

/// Whether the block is a /64 in `2000::/3` or `fc00::/7`.
fn is_unicast_64(subnet: Cidr) -> bool {
    let is_unicast = subnet.bits() >> 125 == 1 || subnet.bits() >> 121 == 0x7e;
    subnet.prefix() == 64 && is_unicast
}

/// Whether the kernel accepts the interface name (`dev_valid_name`); ASCII only.
pub(super) fn is_link_name(name: &str) -> bool {
    let invalid = |b: u8| !b.is_ascii_graphic() || b == b'/' || b == b':';
    !matches!(name, "" | "." | "..") && name.len() <= LINK_NAME_MAX && !name.bytes().any(invalid)
}
