//! The nftables chains of a managed network's router.

use std::collections::BTreeSet;
use std::net::IpAddr;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::addressing::{self, LINK_LOCAL_BLOCK, NODE_BLOCK};
use novacron_model::network::security_group::TrafficDirection;

use super::nftables::{Definition, base_chain, chain, set};
use super::overlay::{HOST_ADDRESS, ROUTER_MAC, VIA_GATEWAY, VIA_UPLINK, node_mac};
use super::port_rules::{MARK_FORWARDED, group_jumps, tap_name};
use super::router_links::LINK_PREFIX;
use super::{VXLAN_PORT, lines};
use crate::driver::{HostAddresses, NetworkConfig, Overlay, PortConfig};

/// Chains of the `inet` table: map the subnet to its host addresses, and keep guests out of the
/// blocks that nodes use.
pub(super) fn routing(network: &NetworkConfig, overlay: &Overlay) -> Vec<Definition> {
    let Overlay { subnet, node, .. } = overlay;
    let block = addressing::host_block(overlay.number, *subnet);
    let offset = std::net::Ipv4Addr::from_bits(subnet.size() - 1);
    let inner = subnet.address();
    let outer = block.address();
    let inbound = format!("iifname up0 ip daddr {block} dnat ip to ip daddr & {offset} | {inner}");
    let outbound = format!(
        "oifname up0 ip saddr {subnet} snat ip to ip saddr & {offset} | {outer}
         oifname up0 masquerade
         ip saddr {HOST_ADDRESS} snat ip to {node}"
    );

    // Other sources would leave with the router's address, which the node trusts for DNS queries.
    let (first, last) = addressing::guest_range(*subnet).into_inner();
    // Invalid packets are not translated, nor are connections that began on another interface.
    let mut forward = lines(&format!(
        "{MARK_FORWARDED}
         oifname up0 meta nfproto ipv4 ct state {{ invalid, untracked }} drop
         oifname up0 meta nfproto ipv4 ct status & (confirmed | snat | dnat) == confirmed drop
         ct state established,related accept
         oifname up0 ip saddr != {first}-{last} drop
         iifname up0 ip saddr {{ {subnet}, {NODE_BLOCK} }} drop
         ip daddr {{ {LINK_LOCAL_BLOCK}, {NODE_BLOCK}, 240.0.0.0-255.255.255.254 }} drop
         oifname \"rt0\" ct mark set {VIA_GATEWAY}
         oifname up0 ct mark set {VIA_UPLINK}
         oifname up0 udp dport {VXLAN_PORT} drop"
    ));

    if overlay.is_isolated {
        forward.push("oifname { up0, \"rt0\" } drop".to_owned());
    }

    // The node's table blocks these too, but a reload of the host's firewall may flush that table.
    let mut chains = Vec::new();
    let nodes: BTreeSet<_> = overlay.peers.values().chain(&overlay.underlay).collect();
    if !nodes.is_empty() {
        forward.push(format!("oifname up0 ip daddr {} drop", set(nodes)));
    }
    chains.push(chain("to_host", &to_host(&network.host)));
    if !network.host.addresses.is_empty() {
        forward.push(format!("oifname up0 ip daddr {} jump to_host", set(&network.host.addresses)));
    }

    forward.extend(between_networks(overlay));
    forward.extend(routed_ingress(network, overlay, &mut chains));

    chains.extend([
        base_chain("inbound", "nat hook prerouting priority -100", &[inbound]),
        base_chain("outbound", "nat hook postrouting priority 100", &lines(&outbound)),
        base_chain("routing", "filter hook forward priority 0", &forward),
    ]);
    chains
}

/// The rules for new connections from and to the other networks of the router. Their security
/// groups trust the source address, so it must be one of the network's.
fn between_networks(overlay: &Overlay) -> Vec<String> {
    if overlay.routed.is_empty() {
        return Vec::new();
    }

    let links = format!("\"{LINK_PREFIX}*\"");
    let mut rules = lines(&format!(
        "iifname {links} oifname != br0 drop
         oifname {links} iifname != br0 drop
         oifname {links} ip saddr != {} drop",
        overlay.subnet
    ));
    rules.extend(overlay.subnet6.map(|own| format!("oifname {links} ip6 saddr != {own} drop")));

    for subnet in overlay.routed.iter().flat_map(|routed| routed.subnets(overlay)) {
        let family = if subnet.is_ipv4() { "ip" } else { "ip6" };
        rules.push(format!("iifname up0 {family} saddr {subnet} drop"));
        // While its link is missing, the default route would lead outside.
        rules.push(format!("oifname {{ up0, \"rt0\" }} {family} daddr {subnet} drop"));
    }
    rules
}

/// The rules that apply security groups to new connections that are routed to a guest. Such a
/// packet is tracked before the bridge sees it. If only the bridge dropped it, the guest could still
/// reply to it.
fn routed_ingress(
    network: &NetworkConfig,
    overlay: &Overlay,
    chains: &mut Vec<Definition>,
) -> Vec<String> {
    let jumps = |port: &PortConfig| group_jumps(network, port, TrafficDirection::Ingress);

    // An address, its chain, and whether it is certain to be on this node.
    let mut targets: Vec<(IpAddr, String, bool)> = Vec::new();
    let is_settled = |port: &PortConfig| port.is_local && port.remote.is_empty();
    for port in network.local_ports().filter(|port| !port.spec.security_groups.is_empty()) {
        let name = format!("to_{}", tap_name(&port.spec));
        chains.push(chain(&name, &jumps(port)));
        let addresses = port.spec.addresses().into_iter();
        targets.extend(addresses.map(|address| (address, name.clone(), is_settled(port))));
    }

    for address in virtual_addresses(network, overlay) {
        let holders = || network.ports.iter().filter(|port| port.spec.allows(address));
        if holders().any(|port| port.spec.security_groups.is_empty()) {
            continue;
        }

        // Any of them may have the address, so what one of them accepts passes here.
        let mut rules: Vec<String> = holders().flat_map(jumps).collect();
        rules.retain(|rule| rule != "drop");
        rules.push("drop".to_owned());
        let name = format!("to_virtual_{}", address.to_string().replace(['.', ':'], "_"));
        chains.push(chain(&name, &rules));
        targets.push((address, name, holders().all(is_settled)));
    }

    // From a routed network, replies to a guest on another node look like new connections.
    let mut rules = Vec::new();
    for (link, family) in [("up0", "ip"), (LINK_PREFIX, "ip"), (LINK_PREFIX, "ip6")] {
        let selected = targets.iter().filter(|(address, _, is_settled)| {
            address.is_ipv4() == (family == "ip")
                && (link == "up0" || (*is_settled && !overlay.linked().is_empty()))
        });
        let verdicts: Vec<_> =
            selected.map(|(address, name, _)| format!("{address} : goto {name}")).collect();
        if !verdicts.is_empty() {
            rules.push(format!("iifname \"{link}*\" {family} daddr vmap {}", set(verdicts)));
        }
    }
    rules
}

/// The single addresses of the subnets that guests of this node may use in addition to their own.
fn virtual_addresses(network: &NetworkConfig, overlay: &Overlay) -> BTreeSet<IpAddr> {
    let blocks = network.local_ports().flat_map(|port| &port.spec.allowed_addresses);
    let mut addresses: BTreeSet<IpAddr> =
        blocks.filter(|block| block.host_mask() == 0).map(|block| block.address()).collect();
    addresses.retain(|address| {
        overlay.subnet6.iter().chain([&overlay.subnet]).any(|subnet| subnet.contains(*address))
            && network.ports.iter().all(|port| !port.spec.addresses().contains(address))
    });
    addresses
}

/// The rules for connections to the node's own addresses: only port forwards pass.
fn to_host(host: &HostAddresses) -> Vec<String> {
    let mut rules = Vec::new();
    for forward in &host.forwards {
        let Some((protocol, port, _)) = forward.port else { continue };
        let protocol = if protocol == Protocol::Udp { "udp" } else { "tcp" };
        rules.push(match forward.address {
            address if address.is_unspecified() => format!("{protocol} dport {port} return"),
            address => format!("ip daddr {address} {protocol} dport {port} return"),
        });
    }
    rules.push("drop".to_owned());
    rules
}

/// Chains of the `bridge` table. Every node has the router's addresses, so each serves only its
/// own guests, and uses addresses of its own on the overlay.
pub(super) fn anycast(overlay: &Overlay) -> Vec<Definition> {
    let node = overlay.node;
    let mac = node_mac(overlay.node);
    let receive = format!("ether daddr {mac} meta pkttype set host ether daddr set {ROUTER_MAC}");

    // A gratuitous ARP request announces that a virtual address has moved.
    let guests = addressing::guest_range(overlay.subnet);
    let input = format!(
        "iifname vx0 arp operation reply accept
         iifname vx0 arp operation request arp daddr ip {}-{} accept
         iifname vx0 drop
         meta l4proto != tcp jump rogue",
        guests.start(),
        guests.end()
    );

    let unicast = "ether daddr & 01:00:00:00:00:00 == 00:00:00:00:00:00";
    let sender = format!("arp saddr ether set {mac} arp saddr ip set {node}");
    let send = format!(
        "oifname != vx0 accept
         ether type {{ ip, ip6 }} {unicast} ether saddr set {mac} accept
         arp operation request {sender} ether saddr set {mac} accept
         drop"
    );

    vec![
        chain("router_receive", &[receive]),
        base_chain("router_input", "filter hook input priority -200", &lines(&input)),
        base_chain("router_send", "filter hook output priority -210", &lines(&send)),
    ]
}
