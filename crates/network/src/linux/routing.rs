//! Reads the host's links, addresses and routes, which decide where guests may leave it.

use std::collections::BTreeSet;
use std::net::IpAddr;

use novacron_model::Result;
use novacron_model::network::Cidr;
use serde_json::Value;

use super::host::ADDRESS_LINK_PREFIX;
use super::overlay::UPLINK_PREFIX;
use super::probe::OUTSIDE;
use super::resolvers::Resolvers;
use crate::driver::{HostRouting, LinkNames};
use crate::namespace::Namespace;

/// Stands for the IPv6 internet. The block is that of RFC 5180, which no host has.
const OUTSIDE_IPV6: &str = "2001:2::1";

/// The links that lead to the internet.
pub fn default_links() -> LinkNames {
    LinkNames { ipv4: links_towards(&OUTSIDE.ip().to_string()), ipv6: links_towards(OUTSIDE_IPV6) }
}

pub(super) fn read() -> Result<HostRouting> {
    let default_links = default_links();
    let resolvers = Resolvers::read().servers.iter().map(|server| server.address).collect();
    let mut routing = HostRouting { default_links, resolvers, ..HostRouting::default() };

    for link in Namespace::HOST.list("ip", &["address", "show"])? {
        let Some(name) = link["ifname"].as_str().filter(|name| !is_ours(name)) else { continue };
        let addresses =
            link["addr_info"].as_array().into_iter().flatten().filter_map(stable_address);
        routing.addresses.extend(addresses.map(|address| (address, name.to_owned())));
    }

    for (family, everything) in [("-4", "0.0.0.0/0"), ("-6", "::/0")] {
        for route in Namespace::HOST.list("ip", &[family, "route", "show"])? {
            let destination = route["dst"].as_str().map(|text| text.replace("default", everything));
            let Some(Ok(destination)) = destination.map(|text| text.parse::<Cidr>()) else {
                continue;
            };
            let is_link_local =
                matches!(destination.address(), IpAddr::V6(first) if first.is_unicast_link_local());
            let link = links_of(&route).pop_first().filter(|name| !is_ours(name) && !is_link_local);
            routing.routes.extend(link.map(|link| (destination, link)));
        }
    }
    Ok(routing)
}

/// The links of the route that the kernel would choose, also by metrics and policy rules.
fn links_towards(address: &str) -> BTreeSet<String> {
    // The program also fails if there is no route.
    let routes = Namespace::HOST.list("ip", &["route", "get", "fibmatch", address]);
    routes.iter().flatten().flat_map(links_of).collect()
}

fn links_of(route: &Value) -> BTreeSet<String> {
    let next_hops = route["nexthops"].as_array().into_iter().flatten().chain([route]);
    next_hops.filter_map(|hop| hop["dev"].as_str()).map(str::to_owned).collect()
}

fn is_ours(link: &str) -> bool {
    link.starts_with(UPLINK_PREFIX) || link.starts_with(ADDRESS_LINK_PREFIX)
}

/// An address that other hosts can reach. Temporary IPv6 addresses change daily.
fn stable_address(address: &Value) -> Option<IpAddr> {
    let is_stable = address["scope"] == "global" && address["temporary"] != true;
    address["local"].as_str().filter(|_| is_stable)?.parse().ok()
}
