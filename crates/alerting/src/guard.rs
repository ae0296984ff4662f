//! Keeps the routes of projects away from the hosts and their link-local services.
//!
//! A host name is resolved once, every address is checked, and the connection uses only those
//! addresses. Redirects and proxies are not used, because they would bypass the check.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use async_trait::async_trait;
pub use ipnet::IpNet;
use novacron_model::{Code, Error, Result};

/// Metadata services of clouds that are outside the link-local ranges.
const METADATA: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

/// The cluster's hosts.
#[async_trait]
pub trait Hosts: Send + Sync {
    /// The known addresses of the other hosts.
    async fn addresses(&self) -> Vec<IpAddr>;
}

pub struct Guard {
    pub hosts: Arc<dyn Hosts>,
    /// Further networks that the operator has denied.
    pub denied: Vec<IpNet>,
}

impl Guard {
    /// The addresses of a host name or literal, if all of them are allowed.
    pub async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>> {
        let resolved = tokio::net::lookup_host((host, 0)).await;
        let unknown = |_| Error::unavailable(format!("cannot resolve \"{host}\""));
        let addresses: Vec<IpAddr> = resolved.map_err(unknown)?.map(|found| found.ip()).collect();
        let mut hosts = self.hosts.addresses().await;
        hosts.extend(local_addresses()?);
        if addresses.is_empty() || addresses.iter().any(|ip| is_denied(*ip, &hosts, &self.denied)) {
            let message = format!(
                "\"{host}\" has an address that a project's route may not reach: loopback, \
                 link-local, a host of the cluster or a denied network"
            );
            return Err(Error::new(Code::Denied, message));
        }
        Ok(addresses)
    }
}

/// Whether a project's route must not connect to an address.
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

/// The addresses of all network interfaces of this host.
pub fn local_addresses() -> Result<Vec<IpAddr>> {
    let mut first: *mut libc::ifaddrs = std::ptr::null_mut();
    // SAFETY: `first` is a valid place for the pointer to the list.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        let error = std::io::Error::last_os_error();
        return Err(Error::internal(format!("cannot list the host's addresses: {error}")));
    }
    let (mut addresses, mut next) = (Vec::new(), first);
    // SAFETY: each entry of the list is valid until `freeifaddrs`.
    while let Some(entry) = unsafe { next.as_ref() } {
        addresses.extend(address_of(entry));
        next = entry.ifa_next;
    }
    // SAFETY: `first` came from `getifaddrs`, and no reference to the list remains.
    unsafe { libc::freeifaddrs(first) };
    Ok(addresses)
}

/// `entry` must come from `getifaddrs`.
fn address_of(entry: &libc::ifaddrs) -> Option<IpAddr> {
    // SAFETY: `ifa_addr` is null or points to a socket address.
    match i32::from(unsafe { entry.ifa_addr.as_ref() }?.sa_family) {
        libc::AF_INET => {
            // SAFETY: the family determines the type of the address.
            let v4 = unsafe { entry.ifa_addr.cast::<libc::sockaddr_in>().read_unaligned() };
            Some(IpAddr::from(v4.sin_addr.s_addr.to_ne_bytes()))
        }
        libc::AF_INET6 => {
            // SAFETY: the family determines the type of the address.
            let v6 = unsafe { entry.ifa_addr.cast::<libc::sockaddr_in6>().read_unaligned() };
            Some(IpAddr::from(v6.sin6_addr.s6_addr))
        }
        _ => None,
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
    fn local_addresses_include_loopback() {
        assert!(local_addresses().unwrap().contains(&Ipv4Addr::LOCALHOST.into()));
    }
}
