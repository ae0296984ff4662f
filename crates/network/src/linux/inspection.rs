//! Checks what the host offers its managed networks: outbound traffic, DNS and an MTU.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use novacron_model::Error;
use novacron_model::network::Cidr;
use serde_json::Value;

use super::overlay::UPLINK_PREFIX;
use super::probe::{self, OUTSIDE, Probe};
use super::resolvers::{DNS_RELAY, Resolvers};
use crate::driver::Inspection;
use crate::namespace::Namespace;

/// A shorter prefix, such as the two halves that a VPN routes, stands for the internet.
const NETWORK_PREFIX_MIN: u8 = 8;

/// The part of the driver's state that an inspection needs, so that it runs without the lock.
#[derive(Clone)]
pub(super) struct Inspector {
    pub probe: Arc<Probe>,
    pub resolvers: Resolvers,
    /// One of the other nodes, if there is any.
    pub peer: Option<Ipv4Addr>,
    /// Why the DNS relay does not run although it is needed.
    pub relay_error: Option<Error>,
}

impl Inspector {
    pub fn inspect(&self) -> Inspection {
        let default_route_mtu = link_mtu_towards((*OUTSIDE.ip()).into());
        let is_online = default_route_mtu.is_some();
        let problem = if is_online && !self.probe.passes(OUTSIDE) {
            Some("a firewall drops the guests' outbound traffic".to_owned())
        } else {
            self.dns_problem(is_online)
        };

        let underlay_mtu = self.peer.and_then(|peer| link_mtu_towards(peer.into()));
        Inspection { problem, default_route_mtu, underlay_mtu, host_networks: host_networks() }
    }

    /// Why guests cannot resolve names, if they cannot.
    ///
    /// A host without a default route is not expected to have a resolver.
    fn dns_problem(&self, is_online: bool) -> Option<String> {
        let mut usable = self.resolvers.servers.clone();
        usable.retain(|server| {
            if server.is_local {
                probe::is_listening(server.address)
            } else {
                link_mtu_towards(server.address).is_some()
            }
        });
        if usable.is_empty() {
            let problem =
                "guests have no DNS, because no resolver in /etc/resolv.conf is reachable";
            return is_online.then(|| problem.to_owned());
        }

        if let Some(error) = &self.relay_error {
            return Some(format!("the guests' DNS relay does not start ({error})"));
        }

        let passes = if self.resolvers.need_relay() {
            self.probe.passes(DNS_RELAY)
        } else {
            usable.iter().any(|server| match server.address {
                IpAddr::V4(address) => self.probe.passes(SocketAddrV4::new(address, 53)),
                IpAddr::V6(_) => false,
            })
        };
        (!passes).then(|| "a firewall drops the guests' DNS queries".to_owned())
    }
}

/// The MTU of the link that the host routes an address through; `None` without a route.
pub(super) fn link_mtu_towards(address: IpAddr) -> Option<u32> {
    let routes = Namespace::HOST.list("ip", &["route", "get", &address.to_string()]).ok()?;
    let link = routes.first()?["dev"].as_str()?;
    let links = Namespace::HOST.list("ip", &["link", "show", "dev", link]).ok()?;
    links.first()?["mtu"].as_u64()?.try_into().ok()
}

/// The networks that the host has routes to, other than NovaCron's own.
pub fn host_networks() -> Vec<Cidr> {
    let routes = ["-4", "-6"].map(|family| Namespace::HOST.list("ip", &[family, "route", "show"]));
    routes.iter().flatten().flatten().filter_map(routed_network).collect()
}

fn routed_network(route: &Value) -> Option<Cidr> {
    let link = route["dev"].as_str().unwrap_or_default();
    let network: Cidr = route["dst"].as_str()?.parse().ok()?;
    // `type` is present for blackhole and other routes that lead nowhere.
    let is_foreign = !link.starts_with(UPLINK_PREFIX) && route["type"].is_null();
    (is_foreign && network.prefix() >= NETWORK_PREFIX_MIN).then_some(network)
}
