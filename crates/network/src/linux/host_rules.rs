//! The node's own nftables table: NAT, floating IPs and port forwards, and the rules that keep
//! guests from the node and from the underlay.

use std::collections::BTreeSet;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::addressing::HOST_BLOCK;
use novacron_model::storage::replication::PORTS;

use super::nftables::{Definition, base_chain, chain, set};
use super::overlay::{HOST_ADDRESS, UPLINK_PREFIX, identifiers};
use super::{DNS_RELAY, LinuxNetworks, VXLAN_PORT, egress_rules, lines, probe, wireguard};
use crate::driver::{NetworkConfig, NodeNetworks, ReplicationPorts, Translation};

/// The connection mark of a port forward on one of the node's own addresses.
const FORWARDED: &str = "0x10000000";
/// The range of the guests' dedicated user ids.
const GUEST_USERS: &str = "1879048192-2013265919";
/// Queries of a network's DNS forwarder, which has the first host address of its block.
const FROM_RESOLVER: &str = "ip saddr & 0.0.255.255 == 0.0.0.1 meta l4proto { tcp, udp }";

/// The chains of the table; none if the node needs no table. `confined` are the user ids that must
/// not connect to loopback addresses. With `block_root`, root must not connect to guests. With
/// `block_loopback`, restricted egress keeps the guests without a user id from loopback too.
pub(super) fn chains(
    desired: &NodeNetworks,
    confined: &BTreeSet<u32>,
    block_root: bool,
    block_loopback: bool,
) -> Vec<Definition> {
    let overlays = desired.networks.iter().filter_map(NetworkConfig::overlay);
    let unreadable = desired.unreadable.iter().filter_map(|network| network.number);
    let numbers = overlays.map(|overlay| overlay.number).chain(unreadable);
    let ids: Vec<u32> = numbers.flat_map(identifiers).collect();
    let (mut input, mut output) = replication(&desired.replication);
    let mut chains = Vec::new();

    if desired.encryption.is_some() && LinuxNetworks::can_filter() {
        chains.push(drop_plain_text(&ids, &desired.replication.own, &mut input, &mut output));
    }

    if !ids.is_empty() {
        // Only trusted members may send VXLAN packets for these networks. `@th,96,24` is the VXLAN
        // identifier.
        let trusted: Vec<_> = desired.members.difference(&desired.excluded).collect();
        if !trusted.is_empty() {
            input.push(format!("udp dport {VXLAN_PORT} ip saddr {} accept", set(trusted)));
        }
        input.push(format!("udp dport {VXLAN_PORT} @th,96,24 {} drop", set(&ids)));
    }

    input.extend(floating_input(desired));
    if !confined.is_empty() {
        output.push(format!("meta skuid {} ct state new jump loopback", set(confined)));
    }

    // A QEMU that runs as root could reach a storage service that listens on all addresses.
    let is_confined_by_group =
        block_loopback && desired.egress.is_some() && !desired.confined.is_empty();
    if is_confined_by_group {
        let groups = egress_rules::groups(&desired.confined);
        output.push(format!("meta skgid {} ct state new jump loopback", set(groups)));
    }
    if is_confined_by_group || !confined.is_empty() {
        chains.push(chain("loopback", &loopback(desired)));
    }

    if !ids.is_empty() || (desired.has_vxlan_peers && LinuxNetworks::can_filter()) {
        // Packets that the kernel encapsulates have no owner, unlike those of user-mode networks.
        output.push(format!(
            "udp dport {VXLAN_PORT} meta skuid 0-4294967294 @th,96,8 {{ 0x6e, 0x6f }} drop"
        ));
    }

    let is_router = desired.has_managed_networks || !ids.is_empty();
    if is_router {
        input.extend(guest_input());
        // A user-mode network connects from the node, where it would reach every tenant's ports.
        let guests = set([GUEST_USERS].into_iter().chain(block_root.then_some("0")));
        let to_ports = format!("ct original ip daddr {HOST_BLOCK} ip daddr != 255.255.255.255");
        output.push(format!("meta skuid {guests} ct state new {to_ports} reject"));
        // The user-mode network of a container runs as root, in a guest's group.
        output.push(format!("meta skgid {GUEST_USERS} ct state new {to_ports} reject"));
        chains.push(base_chain("forwarding", "filter hook forward priority -1", &forward(desired)));
        chains.extend(translation(desired));
        chains.extend(probe::chains());
    }

    if let Some(egress) = &desired.egress {
        if is_router || !desired.confined.is_empty() {
            chains.extend(egress_rules::shared_chains(egress));
        }
        if is_router {
            let probes = format!("iifname \"{}\"", probe::LINK);
            let exempt = [format!("{FROM_RESOLVER} th dport 53"), probes];
            chains.push(egress_rules::managed_chain(&exempt, &desired.floating));
        }
        if !desired.confined.is_empty() {
            let (jump, user_mode) = egress_rules::user_mode(egress, &desired.confined);
            output.push(jump);
            chains.push(user_mode);
        }
    }

    if !input.is_empty() {
        chains.push(base_chain("incoming", "filter hook input priority -1", &input));
    }
    if !output.is_empty() {
        chains.push(base_chain("outgoing", "filter hook output priority -1", &output));
    }
    chains
}

/// The rules that keep a confined guest's new connections from the node's loopback addresses.
fn loopback(desired: &NodeNetworks) -> Vec<String> {
    // QEMU forwards DNS queries to the node's resolver, which may be on a loopback address.
    let mut rules = lines("meta l4proto { tcp, udp } th dport 53 return");
    if let Some(egress) = &desired.egress {
        rules.extend(egress_rules::ceph_exemption(egress, &desired.confined));
    }

    rules.extend(lines("ct original ip daddr 127.0.0.0/8 reject\nip6 daddr ::1 reject"));
    rules
}

/// The input rules that keep floating IPs from the node's own services.
fn floating_input(desired: &NodeNetworks) -> Vec<String> {
    let mut input = Vec::new();
    for (address, ports) in &desired.held {
        // The node's services that listen on all addresses.
        input.push(format!("ip daddr {address} socket wildcard 1 drop"));
        if !ports.is_empty() {
            let ports = set(ports.iter().collect::<BTreeSet<_>>());
            input.push(format!(
                "ip daddr {address} meta l4proto {{ tcp, udp }} th dport {ports} accept"
            ));
        }
        input.push(format!("ip daddr {address} meta l4proto icmp accept"));
    }

    let floating = floating_addresses(desired);
    if !floating.is_empty() {
        input.push(format!(
            "ip daddr {} ct state != {{ established, related }} drop",
            set(floating)
        ));
    }
    input
}

/// The input and output rules that keep all but DRBD on a peer from the replication ports. The
/// kernel's own sockets have no owner, unlike those of user-mode networks.
fn replication(ports: &ReplicationPorts) -> (Vec<String>, Vec<String>) {
    if ports.inbound.is_empty() {
        return (Vec::new(), Vec::new());
    }

    let own = set(ports.inbound.iter().map(|(_, port)| port));
    let input = format!("tcp dport {own} ip saddr . tcp dport != {} drop", pairs(&ports.inbound));
    let output =
        format!("ip daddr . tcp dport {} meta skuid 0-4294967294 reject", pairs(&ports.outbound));
    (vec![input], vec![output])
}

fn pairs(pairs: &BTreeSet<(std::net::Ipv4Addr, u16)>) -> String {
    set(pairs.iter().map(|(address, port)| format!("{address} . {port}")))
}

/// Adds the input and output rules that drop VXLAN and replication packets outside WireGuard, and
/// returns the chain that they need. They name no peer, so they also cover a connection to an
/// address that the store no longer has.
fn drop_plain_text(
    ids: &[u32],
    own_ports: &BTreeSet<u16>,
    input: &mut Vec<String>,
    output: &mut Vec<String>,
) -> Definition {
    let links = format!("\"{}*\"", wireguard::LINK_PREFIX);
    if !ids.is_empty() {
        let vxlan = format!("udp dport {VXLAN_PORT} @th,96,24 {}", set(ids));
        input.push(format!("iifname != {links} {vxlan} drop"));
        output.push(format!("oifname != {links} {vxlan} drop"));
    }

    if !own_ports.is_empty() {
        input.push(format!("iifname != {links} tcp dport {} drop", set(own_ports)));
        output.push(format!("oifname != {links} tcp sport {} drop", set(own_ports)));
    }

    let (first, last) = (PORTS.start(), PORTS.end());
    output.push(format!("tcp dport {first}-{last} oifname != {links} jump drop_unless_owned"));
    chain("drop_unless_owned", &lines("meta skuid 0-4294967294 return\ndrop"))
}

/// The floating IPs that this node has.
pub(super) fn floating_addresses(desired: &NodeNetworks) -> BTreeSet<std::net::Ipv4Addr> {
    desired
        .floating
        .iter()
        .map(|floating| floating.address)
        .chain(desired.held.keys().copied())
        .collect()
}

fn guest_input() -> Vec<String> {
    let relay = format!("ip daddr {} th dport {}", DNS_RELAY.ip(), DNS_RELAY.port());
    lines(&format!(
        "iifname != \"{UPLINK_PREFIX}*\" meta l4proto {{ tcp, udp }} {relay} drop
         iifname != \"{UPLINK_PREFIX}*\" accept
         ct state established,related accept
         icmpv6 type {{ nd-neighbor-solicit, nd-neighbor-advert }} accept
         {FROM_RESOLVER} th dport 53 accept
         {FROM_RESOLVER} {relay} accept
         drop"
    ))
}

/// The rules of the forward chain for packets from and to managed networks.
fn forward(desired: &NodeNetworks) -> Vec<String> {
    let uplinks = format!("\"{UPLINK_PREFIX}*\"");
    let outbound = format!("iifname {uplinks} oifname != {uplinks} ct direction original");
    let egress = match desired.egress {
        Some(_) => format!("{outbound} jump {}", egress_rules::MANAGED_CHAIN),
        None => String::new(),
    };

    let mut rules = lines(&format!(
        "iifname != {uplinks} oifname != {uplinks} accept
         {egress}
         iifname {uplinks} udp dport {VXLAN_PORT} drop
         tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
         ct state established,related accept
         ct state invalid drop
         oifname {uplinks} ct status dnat accept
         oifname {uplinks} drop
         {FROM_RESOLVER} th dport 53 accept
         ct status dnat drop"
    ));

    if !desired.members.is_empty() {
        rules.push(format!("ip daddr {} drop", set(&desired.members)));
    }
    rules
}

/// The NAT chains: destination NAT for floating IPs and port forwards, and source NAT for the
/// guests' traffic.
fn translation(desired: &NodeNetworks) -> Vec<Definition> {
    let uplinks = format!("\"{UPLINK_PREFIX}*\"");
    let (all_ports, single_port): (Vec<&Translation>, Vec<&Translation>) =
        desired.floating.iter().partition(|entry| entry.port.is_none());
    // The first match wins, so a single port comes before a whole address.
    let floating: Vec<String> =
        single_port.iter().chain(&all_ports).map(|entry| dnat(entry, "")).collect();

    // A successful bind does not show that the address is the node's: see `ip_nonlocal_bind`.
    let mark = format!("fib daddr type local ct mark set ct mark | {FORWARDED}");
    let mut external = floating.clone();
    let mut local = floating;
    let floating_ips = floating_addresses(desired);
    if !floating_ips.is_empty() {
        let skip = format!("ip daddr {} accept", set(floating_ips));
        external.push(skip.clone());
        local.push(skip);
    }

    if !desired.forwards.is_empty() {
        // A forward never takes traffic from a service of the node.
        external.push("socket wildcard { 0, 1 } accept".to_owned());
    }
    for forward in desired.forwards.iter().filter(|forward| forward.check_free().is_ok()) {
        local.push(dnat(forward, &mark));
        if !forward.address.is_loopback() {
            external.push(dnat(forward, &mark));
        }
    }

    // The reply must return to this node, which need not be the network's gateway.
    let mut source =
        vec![format!("oifname {uplinks} ct mark & {FORWARDED} != 0 snat ip to {HOST_ADDRESS}")];
    source.extend(
        all_ports
            .iter()
            .map(|entry| format!("ip saddr {} snat ip to {}", entry.target, entry.address)),
    );
    // Not the node's address, which security groups trust as that of load balancers.
    source.push(format!("iifname {uplinks} oifname {uplinks} snat ip to ct original ip daddr"));
    if desired.egress.is_some() {
        source.extend(egress_rules::masquerade(&format!("iifname {uplinks}")));
    }
    source.push(format!("iifname {uplinks} masquerade"));

    vec![
        base_chain("external", "nat hook prerouting priority -101", &external),
        base_chain("local", "nat hook output priority -101", &local),
        base_chain("source", "nat hook postrouting priority 99", &source),
    ]
}

fn dnat(translation: &Translation, statement: &str) -> String {
    let Translation { address, port, target } = translation;
    let destination = if address.is_unspecified() {
        "meta nfproto ipv4 fib daddr type local".to_owned()
    } else {
        format!("ip daddr {address}")
    };

    let Some((protocol, port, guest)) = port else {
        return format!("{destination} {statement} dnat ip to {target}");
    };
    let protocol = if *protocol == Protocol::Udp { "udp" } else { "tcp" };
    format!("{destination} {protocol} dport {port} {statement} dnat ip to {target}:{guest}")
}
