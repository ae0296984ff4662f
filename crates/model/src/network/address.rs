//! Gives each IP address one spelling when it is read.
//!
//! A socket treats `::ffff:192.0.2.1` as `192.0.2.1`, so every check of an address must do so too.

use std::net::IpAddr;

use serde::{Deserialize, Deserializer};

/// The length of the prefix of all IPv4-mapped addresses.
const MAPPED_PREFIX: u8 = 96;

/// Turns a block of IPv4-mapped addresses into the IPv4 block.
pub(crate) fn canonical_prefix(address: IpAddr, length: u8) -> (IpAddr, u8) {
    let canonical = address.to_canonical();
    match length.checked_sub(MAPPED_PREFIX) {
        Some(length) if canonical != address => (canonical, length),
        _ => (address, length),
    }
}

pub(crate) fn canonical<'de, D: Deserializer<'de>>(deserializer: D) -> Result<IpAddr, D::Error> {
    IpAddr::deserialize(deserializer).map(|address| address.to_canonical())
}

pub(crate) fn canonical_option<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<IpAddr>, D::Error> {
    Ok(Option::<IpAddr>::deserialize(deserializer)?.map(|address| address.to_canonical()))
}

pub(crate) fn canonical_list<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<IpAddr>, D::Error> {
    Ok(Vec::<IpAddr>::deserialize(deserializer)?.iter().map(IpAddr::to_canonical).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use crate::compute::vm::PortForward;
    use crate::network::Cidr;
    use crate::network::balancer::{LoadBalancerSpec, parse_source};

    #[test]
    fn a_mapped_address_is_read_as_ipv4_everywhere() {
        let plain = "192.0.2.1".parse().unwrap();
        for mapped in ["::ffff:192.0.2.1", "0:0:0:0:0:FFFF:c000:201"] {
            let forward = json!({"address": mapped, "host": 1, "guest": 1});
            assert_eq!(from_value::<PortForward>(forward).unwrap().address, plain);
            let balancer = json!({"address": mapped, "listeners": [], "backends": []});
            assert_eq!(from_value::<LoadBalancerSpec>(balancer).unwrap().address, Some(plain));
            assert_eq!(parse_source(mapped), Some((plain, 32)));
            assert_eq!(mapped.parse::<Cidr>().unwrap(), Cidr::host(plain));
        }
        let block = |text: &str| text.parse::<Cidr>().unwrap().to_string();
        assert_eq!(block("::ffff:192.0.2.0/120"), "192.0.2.0/24");
        assert_eq!(block("2001:db8::/120"), "2001:db8::/120");
    }
}
