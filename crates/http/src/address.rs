//! Keeps a URL that a user has chosen from directing the daemon to loopback, link-local or metadata
//! addresses.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

const PROXY_VARIABLES: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];
const DENIED: &str = "loopback, link-local and metadata addresses are not allowed";

/// Metadata services of clouds that are outside the link-local ranges.
const METADATA: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// Whether an address is special, one of `hosts` or in a `denied` network, in any notation.
pub fn is_denied(address: IpAddr, hosts: &[IpAddr], denied: &[IpNet]) -> bool {
    let is_special = match address {
        IpAddr::V4(v4) => v4.is_link_local() || matches!(v4.octets()[0], 0 | 240..),
        IpAddr::V6(v6) => {
            v6.is_unicast_link_local()
                || embedded_v4(v6).is_some_and(|v4| is_denied(v4.into(), hosts, denied))
        }
    };

    is_special
        || address.is_loopback()
        || address.is_multicast()
        || METADATA.contains(&address)
        || hosts.contains(&address)
        || denied.iter().any(|network| network.contains(&address))
}

/// The IPv4 address inside a mapped, compatible, NAT64 or 6to4 address.
fn embedded_v4(address: Ipv6Addr) -> Option<Ipv4Addr> {
    match address.segments() {
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, _, _, _, _, high, low]
        | [0x2002, high, low, ..] => Some(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low))),
        _ => None,
    }
}

/// Checks the hosts that [`Addresses::Except`](crate::Addresses::Except) does not: IP literals, and
/// the name of the proxy. Fails with the reason why the URL is refused.
pub fn check_host(url: &Url, is_denied: fn(IpAddr) -> bool) -> Result<(), &'static str> {
    let Some(host) = url.host_str() else { return Ok(()) };
    if is_proxy(host) {
        return Err("the host of the node's proxy is not allowed");
    }

    let literal = host.trim_matches(['[', ']']).parse().ok();
    if literal.is_some_and(is_denied) { Err(DENIED) } else { Ok(()) }
}

/// Whether the daemon's environment names this host as its proxy. The operator has chosen it, so it
/// may be on a loopback address, but users must not name it.
fn is_proxy(host: &str) -> bool {
    let proxies = PROXY_VARIABLES.iter().filter_map(|name| std::env::var(name).ok());
    let mut urls = proxies.filter_map(|proxy| {
        let without_scheme = proxy.split_once("://").map_or(proxy.as_str(), |(_, rest)| rest);
        Url::parse(&format!("http://{without_scheme}")).ok()
    });
    urls.any(|url| url.domain() == Some(host))
}

/// Checks the addresses that the connection will use, so a second DNS response cannot differ.
pub(crate) struct GuardedResolver {
    pub is_denied: fn(IpAddr) -> bool,
}

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let is_denied = self.is_denied;
        Box::pin(async move {
            let found: Vec<SocketAddr> =
                tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            if !is_proxy(name.as_str()) && found.iter().any(|address| is_denied(address.ip())) {
                return Err(DENIED.into());
            }

            let addresses: Addrs = Box::new(found.into_iter());
            Ok(addresses)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_special_addresses_are_denied_in_every_notation() {
        let hosts: [IpAddr; 2] = ["10.0.0.7".parse().unwrap(), "2001:db8::7".parse().unwrap()];
        let denied: [IpNet; 1] = ["192.168.9.0/24".parse().unwrap()];
        let check = |text: &str| is_denied(text.parse().unwrap(), &hosts, &denied);
        let forbidden = "127.0.0.1 127.9.9.9 0.0.0.0 0.1.2.3 169.254.169.254 224.0.0.1 \
            255.255.255.255 100.100.100.200 10.0.0.7 192.168.9.200 :: ::1 fe80::1 ff02::1 \
            fd00:ec2::254 2001:db8::7 ::ffff:127.0.0.1 ::ffff:10.0.0.7 ::169.254.0.1 \
            64:ff9b::a9fe:a9fe 2002:7f00:1:: ::ffff:192.168.9.1";
        for address in forbidden.split_whitespace() {
            assert!(check(address), "{address}");
        }
        for address in ["10.0.0.8", "203.0.113.5", "2001:db8::8", "64:ff9b::cb00:7105"] {
            assert!(!check(address), "{address}");
        }
    }

    #[test]
    fn a_denied_literal_is_refused_without_a_lookup() {
        let check = |url: &str| check_host(&url.parse().unwrap(), |address| address.is_loopback());
        for url in ["https://127.0.0.1/", "https://0x7f.1/", "https://[::1]:5000/"] {
            assert_eq!(check(url), Err(DENIED), "{url}");
        }
        assert_eq!(check("https://registry.test/"), Ok(()));
    }
}
