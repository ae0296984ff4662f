//! The nftables chains of a managed network's router.

use std::collections::BTreeSet;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::addressing::{self, LINK_LOCAL_BLOCK, NODE_BLOCK};
use novacron_model::network::security_group::TrafficDirection;

use super::nftables::{Definition, base_chain, chain, set};
use super::overlay::{HOST_ADDRESS, ROUTER_MAC, VIA_GATEWAY, VIA_UPLINK, node_mac};
use super::port_rules::{MARK_FORWARDED, group_jumps, tap_name};
use super::{VXLAN_PORT, lines};
use crate::driver::{HostAddresses, NetworkConfig, Overlay};

/// Chains of the `inet` table: map the subnet to its host addresses, and keep guests out of the
/// blocks that nodes use.
pub(super) fn routing(network: &NetworkConfig, overlay: &Overlay) -> Vec<Definition> {
    let Overlay { subnet, node, .. } = overlay;
    let block = addressing::host_block(overlay.number, *subnet);
    let offset = std::net::Ipv4Addr::from_bits(subnet.size() - 1);
    let (inner, outer) = (subnet.address(), block.address());
    let inbound = format!("iifname up0 ip daddr {block} dnat ip to ip daddr & {offset} | {inner}");
    let outbound = format!(
        "oifname up0 ip saddr {subnet} snat ip to ip saddr & {offset} | {outer}
         oifname up0 masquerade
         ip saddr {HOST_ADDRESS} snat ip to {node}"
    );
    // Other sources would leave with the router's address, which the node trusts for DNS queries.
    let (first, last) = (subnet.nth_v4(2), subnet.nth_v4(subnet.size() - 2));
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
    // A routed packet is tracked before the bridge sees it. If only the bridge dropped it, the
    // guest could still reply to it.
    let mut verdicts = Vec::new();
    for port in network.local_ports().filter(|port| !port.spec.security_groups.is_empty()) {
        let name = format!("to_{}", tap_name(&port.spec));
        chains.push(chain(&name, &group_jumps(network, port, TrafficDirection::Ingress)));
        verdicts.extend(port.spec.ipv4.map(|address| format!("{address} : goto {name}")));
    }
    if !verdicts.is_empty() {
        forward.push(format!("iifname up0 ip daddr vmap {}", set(verdicts)));
    }
    chains.extend([
        base_chain("inbound", "nat hook prerouting priority -100", &[inbound]),
        base_chain("outbound", "nat hook postrouting priority 100", &lines(&outbound)),
        base_chain("routing", "filter hook forward priority 0", &forward),
    ]);
    chains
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
    let (node, mac) = (overlay.node, node_mac(overlay.node));
    let receive = format!("ether daddr {mac} meta pkttype set host ether daddr set {ROUTER_MAC}");
    let input = "iifname vx0 arp operation reply accept
                 iifname vx0 drop
                 meta l4proto != tcp jump rogue";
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
        base_chain("router_input", "filter hook input priority -200", &lines(input)),
        base_chain("router_send", "filter hook output priority -210", &lines(&send)),
    ]
}
