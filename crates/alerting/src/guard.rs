//! Keeps the routes of projects away from the hosts and their link-local services.
//!
//! A host name is resolved once, every address is checked, and the connection uses only those
//! addresses. Redirects and proxies are not used, because they would bypass the check.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
pub use ipnet::IpNet;
use novacron_http::address::is_denied;
use novacron_model::{Code, Error, Result};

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

/// The addresses of all network interfaces of this host.
pub fn local_addresses() -> Result<Vec<IpAddr>> {
    let mut first: *mut libc::ifaddrs = std::ptr::null_mut();
    // SAFETY: `first` is a valid place for the pointer to the list.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        let error = std::io::Error::last_os_error();
        return Err(Error::internal(format!("cannot list the host's addresses: {error}")));
    }

    let mut addresses = Vec::new();
    let mut next = first;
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
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn local_addresses_include_loopback() {
        assert!(local_addresses().unwrap().contains(&Ipv4Addr::LOCALHOST.into()));
    }
}
