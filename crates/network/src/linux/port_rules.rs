//! The ruleset of a network's namespace: spoofing protection, security groups and bandwidth limits.
//!
//! The rules are in the bridge family, which knows a frame's ports. That family has no connection
//! tracking on every kernel, so the `inet` table marks the packets of known connections, which
//! `br_netfilter` shows to it. Rules match taps by name and exist before the taps do.
//!
//! Every base chain slows down each packet, so a bridged packet passes only three, and two more if
//! a port on its node has egress rules or a bandwidth limit.

use std::collections::BTreeSet;
use std::net::IpAddr;

use novacron_model::Name;
use novacron_model::compute::vm::MacAddress;
use novacron_model::network::port::PortSpec;
use novacron_model::network::security_group::{IpProtocol, SecurityRule, TrafficDirection};
use novacron_model::network::{Cidr, addressing};

use super::nftables::{Definition, Table, base_chain, chain, named_set, set};
use super::{bridged, lines, router_rules};
use crate::driver::{NetworkConfig, PortConfig, Transport};

/// The virtual router MAC addresses of VRRP, for IPv4 and IPv6.
const VRRP_MACS: &str = "00:00:5e:00:01:00-00:00:5e:00:02:ff";
/// Lets a migrated guest continue its TCP connections. It cannot open one: see [`ESSENTIAL`].
pub(super) const CONTINUE_TCP: &str = "tcp flags & (syn | ack) == ack accept";
/// Passes security groups in both directions. A SYN is always checked against the rules.
/// 0x8035 is RARP, with which QEMU announces a migrated guest. Only the router sends fragments
/// through these rules, and the first one decides, because the others have no ports.
const ESSENTIAL: &str = "meta mark 1 tcp flags & (syn | ack) != syn accept
    meta mark 1 meta l4proto != tcp accept
    ip frag-off & 0x1fff != 0 accept
    frag frag-off != 0 accept
    ether type { arp, 0x8035 } accept
    icmpv6 type { 130-136, 143 } accept";
/// DHCP replies, router advertisements and redirects.
const ROGUE_SERVERS: &str = "udp sport 67 udp dport 68 drop
    udp sport 547 udp dport 546 drop
    icmpv6 type { nd-router-advert, nd-redirect } drop";
/// Neighbour discovery of a guest that has no address yet.
const UNSPECIFIED_SOURCE: &str = "ip6 saddr :: icmpv6 type { 131, 133, 135, 143 } accept
    drop";
/// The first rules of the `inet` table's forward chain, which bridged and routed packets pass.
pub(super) const MARK_FORWARDED: &str =
    "oifname br0 ct state established,related meta mark set 1 accept
    meta mark set 0";

/// The `inet` and the `bridge` table.
pub(super) fn tables(network: &NetworkConfig) -> [Table; 2] {
    let mut bridge = group_rules(network);
    let mut inet =
        vec![base_chain("local", "filter hook output priority -150", &lines("meta mark set 1"))];
    if let Some(overlay) = network.overlay() {
        inet.extend(bridge.clone());
        inet.extend(router_rules::routing(network, overlay));
        bridge.extend(router_rules::anycast(overlay));
        bridge.extend(network.tunnel_payload.map(|payload| clamp_mss("vx0", payload)));
        inet.extend(network.tunnel_payload.map(|payload| clamp_mss("rt0", payload)));
    } else {
        inet.push(base_chain("bridged", "filter hook forward priority 0", &lines(MARK_FORWARDED)));
    }

    bridge.extend([
        chain("essential", &lines(ESSENTIAL)),
        chain("rogue", &lines(ROGUE_SERVERS)),
        chain("unspecified", &lines(UNSPECIFIED_SOURCE)),
        chain("services", &services(network)),
    ]);

    let mut restricted = Vec::new();
    for port in network.local_ports() {
        let tap = tap_name(&port.spec);
        let egress = egress(network, port);
        bridge.push(chain(&format!("spoof_{tap}"), &spoofing(network, &port.spec)));
        bridge.push(chain(&format!("to_{tap}"), &ingress(network, port)));
        if !egress.is_empty() {
            bridge.push(chain(&format!("from_{tap}"), &egress));
            restricted.push(format!("\"{tap}\" : goto from_{tap}"));
        }
    }

    // These base chains slow down every packet, so they exist only while a port needs them.
    if !restricted.is_empty() {
        let track = lines("ct state established,related meta mark set 1 accept\nmeta mark set 0");
        inet.push(base_chain("track", "filter hook prerouting priority -150", &track));
        let by_port = format!("iifname vmap {}", set(restricted));
        bridge.push(base_chain("egress", "filter hook prerouting priority 100", &[by_port]));
    }

    bridge.extend(dispatch(network));
    [("inet", inet), ("bridge", bridge)]
        .map(|(family, objects)| Table { name: format!("{family} novacron"), objects })
}

/// Keeps TCP segments that leave through a VXLAN link small enough for WireGuard to send them
/// without fragments. The kernel never raises the MSS.
fn clamp_mss(link: &str, payload: u32) -> Definition {
    let rules = [("ip", 40), ("ip6", 60)].map(|(family, headers)| {
        let mss = payload.saturating_sub(addressing::VXLAN_OVERHEAD + headers);
        format!(
            "tcp flags & (syn | rst) == syn oifname \"{link}\" meta protocol {family} \
             tcp option maxseg size set {mss}"
        )
    });
    base_chain("clamp_mss", "filter hook postrouting priority 200", &rules)
}

pub(super) fn tap_name(port: &PortSpec) -> String {
    crate::tap_name(port.vm_uid, usize::try_from(port.nic).unwrap_or_default())
}

fn mac_of(port: &PortSpec) -> [u8; 6] {
    let derived = addressing::mac(port.vm_uid, usize::try_from(port.nic).unwrap_or_default());
    port.mac.parse().map_or(derived, MacAddress::octets)
}

/// The base chains of every network. A tap without a port can neither send nor receive.
fn dispatch(network: &NetworkConfig) -> [Definition; 3] {
    let (uplink, from_uplink) = match &network.transport {
        Transport::Overlay(_) => ("vx0", "goto router_receive"),
        Transport::Bridge { vlan, .. } => (bridged::uplink(*vlan), "accept"),
    };
    let by_port = |selector: &str, for_uplink: &str, prefix: &str| {
        let taps = network.local_ports().map(|port| tap_name(&port.spec));
        let verdicts: Vec<_> = taps.map(|tap| format!("\"{tap}\" : goto {prefix}_{tap}")).collect();
        let mut rules = vec![format!("{selector} \"{uplink}\" {for_uplink}")];
        rules.extend((!verdicts.is_empty()).then(|| format!("{selector} vmap {}", set(verdicts))));
        rules.push("drop".to_owned());
        rules
    };

    let incoming = by_port("iifname", from_uplink, "spoof");
    // Clear the mark, or VXLAN would look up a route per packet, using the node's rules for it.
    let outgoing = by_port("oifname", "meta mark set 0 accept", "to");
    let mut bridged = vec![format!("meta l4proto != tcp iifname != \"{uplink}\" jump rogue")];
    bridged.extend(outgoing.clone());

    [
        // Before the bridge learns the source, and before connection tracking at priority 0.
        base_chain("spoof", "filter hook prerouting priority -300", &incoming),
        // After `br_netfilter` has run the `inet` table's forward chain.
        base_chain("bridged", "filter hook forward priority 100", &bridged),
        base_chain("routed", "filter hook output priority -200", &outgoing),
    ]
}

/// The MAC addresses that a port may use. On a bridge, the LAN's router may have those of VRRP.
fn macs(network: &NetworkConfig, port: &PortSpec) -> String {
    let own = addressing::format_mac(mac_of(port));
    let may_use_vrrp = network.overlay().is_some() && !port.allowed_addresses.is_empty();
    if may_use_vrrp { set([own.as_str(), VRRP_MACS]) } else { own }
}

/// The rules that drop a port's frames unless they come from its own MAC and IP addresses.
fn spoofing(network: &NetworkConfig, port: &PortSpec) -> Vec<String> {
    let macs = macs(network, port);
    let mut rules = vec![format!("ether saddr != {macs} drop")];

    let own =
        port.addresses().into_iter().chain([IpAddr::V6(addressing::link_local(mac_of(port)))]);
    let mut blocks: Vec<Cidr> = own.map(Cidr::host).chain(port.allowed_addresses.clone()).collect();
    // A bridge network assigns no addresses. A NIC that names none may use all that it offers.
    if let Transport::Bridge { guest_addresses, .. } = &network.transport {
        let names_ipv6 = port.allowed_addresses.iter().any(|block| !block.is_ipv4());
        let is_open =
            |block: &Cidr| if block.is_ipv4() { port.ipv4.is_none() } else { !names_ipv6 };
        blocks.extend(guest_addresses.iter().copied().filter(is_open));
    }
    let (v4, v6): (Vec<Cidr>, Vec<Cidr>) =
        disjoint(&blocks).into_iter().partition(|block| block.is_ipv4());

    let v4 = set(v4);
    rules.extend(lines(&format!(
        "ether type ip ip saddr {v4} accept
         ether type ip ip saddr 0.0.0.0 udp dport 67 accept
         ether type arp arp saddr ether {macs} arp saddr ip {v4} accept
         ether type arp arp saddr ether {macs} arp saddr ip 0.0.0.0 accept
         ether type 0x8035 accept
         ether type != ip6 drop"
    )));

    for block in &v6 {
        // The target address of a neighbour advertisement.
        let mask = !block.host_mask();
        let value = block.bits();
        let target =
            if mask == 0 { String::new() } else { format!("@th,64,128 & {mask:#x} == {value:#x}") };
        rules.push(format!("icmpv6 type nd-neighbor-advert {target} accept"));
    }
    rules.push("icmpv6 type nd-neighbor-advert drop".to_owned());
    rules.extend(v6.iter().map(|block| format!("ip6 saddr {block} accept")));
    rules.push("goto unspecified".to_owned());
    rules
}

/// The blocks that no other block contains; a set must not have overlapping elements.
fn disjoint(blocks: &[Cidr]) -> BTreeSet<Cidr> {
    let is_covered = |block: &Cidr| {
        blocks.iter().any(|other| other.prefix() < block.prefix() && other.overlaps(*block))
    };
    blocks.iter().copied().filter(|block| !is_covered(block)).collect()
}

fn limit(port: &PortSpec) -> Option<String> {
    let bytes_per_second = u64::from(port.bandwidth_mbps?) * 125_000;
    Some(format!("limit rate over {bytes_per_second} bytes/second drop"))
}

/// Accepts requests to DHCP servers and to the network's own DNS server.
fn services(network: &NetworkConfig) -> Vec<String> {
    let mut rules = lines("udp sport 68 udp dport 67 accept\nudp sport 546 udp dport 547 accept");
    if let Some(overlay) = network.overlay() {
        let dns = "meta l4proto { tcp, udp } th dport 53 accept";
        rules.push(format!("ip daddr {} {dns}", overlay.subnet.nth_v4(1)));
        let router6 = overlay.subnet6.map(|subnet| subnet.nth_v6(1));
        rules.extend(router6.map(|router| format!("ip6 daddr {router} {dns}")));
    }
    rules
}

fn egress(network: &NetworkConfig, port: &PortConfig) -> Vec<String> {
    let mut rules = Vec::from_iter(limit(&port.spec));
    let own = port.spec.security_groups.iter().filter_map(|name| network.groups.get(name));
    if own.flatten().any(|rule| rule.direction == TrafficDirection::Egress) {
        rules.extend(lines("jump essential\njump services"));
        rules.extend(group_jumps(network, port, TrafficDirection::Egress));
    }
    rules
}

fn ingress(network: &NetworkConfig, port: &PortConfig) -> Vec<String> {
    // The bridge floods frames for addresses that it has not learned.
    let unicast = "ether daddr & 01:00:00:00:00:00 == 00:00:00:00:00:00";
    let mut rules = vec![format!("ether daddr != {} {unicast} drop", macs(network, &port.spec))];
    rules.extend(limit(&port.spec));

    if !port.spec.security_groups.is_empty() {
        rules.push("jump essential".to_owned());
        if network.overlay().is_none() {
            rules.push("udp sport 67 udp dport 68 accept".to_owned());
            rules.push("udp sport 547 udp dport 546 accept".to_owned());
        }
        rules.extend(group_jumps(network, port, TrafficDirection::Ingress));
    }
    rules
}

/// The rules that decide on a new connection of a port.
pub(super) fn group_jumps(
    network: &NetworkConfig,
    port: &PortConfig,
    direction: TrafficDirection,
) -> Vec<String> {
    let known = port.spec.security_groups.iter().filter(|name| network.groups.contains_key(*name));
    let jumps = known.map(|name| format!("jump {}", group_chain(name, direction)));
    let continues = port.migrated.then(|| CONTINUE_TCP.to_owned());
    continues.into_iter().chain(jumps).chain(["drop".to_owned()]).collect()
}

/// Names contain only letters, digits and hyphens.
fn identifier(prefix: &str, group: &Name) -> String {
    format!("{prefix}_{}", group.as_str().replace('-', "_"))
}

fn group_chain(group: &Name, direction: TrafficDirection) -> String {
    identifier(if direction == TrafficDirection::Ingress { "ingress" } else { "egress" }, group)
}

/// The member sets of the groups that rules refer to, and two chains for each group.
fn group_rules(network: &NetworkConfig) -> Vec<Definition> {
    let mut parts = Vec::new();
    let referenced: BTreeSet<&Name> =
        network.groups.values().flatten().filter_map(|rule| rule.group.as_ref()).collect();
    for group in referenced {
        let reachable = network.ports.iter().chain(&network.routed_ports);
        let members = reachable.filter(|port| port.spec.security_groups.contains(group));
        let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) =
            members.flat_map(|port| port.spec.addresses()).partition(IpAddr::is_ipv4);
        for (prefix, kind, addresses) in [("ip", "ipv4_addr", v4), ("ip6", "ipv6_addr", v6)] {
            let elements: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            parts.push(named_set(&identifier(prefix, group), kind, &elements));
        }
    }

    for (name, rules) in &network.groups {
        for direction in [TrafficDirection::Ingress, TrafficDirection::Egress] {
            let selected = rules.iter().filter(|rule| rule.direction == direction);
            let rendered: Vec<String> = selected.flat_map(render).collect();
            parts.push(chain(&group_chain(name, direction), &rendered));
        }
    }
    parts
}

/// The nftables rules that accept what a security rule allows.
fn render(rule: &SecurityRule) -> Vec<String> {
    let protocol = match (rule.protocol, rule.ports()) {
        (IpProtocol::Any, _) => String::new(),
        (IpProtocol::Icmp, _) => "meta l4proto { 1, 58 }".to_owned(),
        (IpProtocol::Icmpv4, _) => icmp(rule, "icmp", 1),
        (IpProtocol::Icmpv6, _) => icmp(rule, "icmpv6", 58),
        (IpProtocol::Ip, _) => format!("meta l4proto {}", rule.protocol_number.unwrap_or_default()),
        (protocol, None) => format!("meta l4proto {}", protocol.as_str()),
        (protocol, Some((first, last))) if first == last => {
            format!("{} dport {first}", protocol.as_str())
        }
        (protocol, Some((first, last))) => format!("{} dport {first}-{last}", protocol.as_str()),
    };

    let side = if rule.direction == TrafficDirection::Ingress { "saddr" } else { "daddr" };
    let peers = match (&rule.group, rule.cidr) {
        (Some(group), _) => ["ip", "ip6"]
            .into_iter()
            .filter(|family| rule.applies_to(*family == "ip"))
            .map(|family| format!("{family} {side} @{}", identifier(family, group)))
            .collect(),
        (None, Some(cidr)) if cidr.is_ipv4() => vec![format!("ip {side} {cidr}")],
        (None, Some(cidr)) => vec![format!("ip6 {side} {cidr}")],
        (None, None) => vec![String::new()],
    };

    peers.iter().map(|peer| format!("{peer} {protocol} accept")).collect()
}

fn icmp(rule: &SecurityRule, name: &str, number: u8) -> String {
    match (rule.icmp_type, rule.icmp_code) {
        (Some(kind), Some(code)) => format!("{name} type {kind} {name} code {code}"),
        (Some(kind), None) => format!("{name} type {kind}"),
        (None, _) => format!("meta l4proto {number}"),
    }
}
