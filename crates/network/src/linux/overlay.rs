//! The links, routes, forwarding entries and neighbours of a managed network.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::Path;

use novacron_model::Result;
use novacron_model::network::MTU_MAX;
use novacron_model::network::addressing::{self, HOST_BLOCK, NODE_BLOCK, format_mac};
use serde_json::Value;
use uuid::Uuid;

use super::process::Holder;
use super::{VXLAN_PORT, checksums, lines};
use crate::driver::{NetworkConfig, Overlay};
use crate::namespace::Namespace;

/// The router's MAC address on every node, so that a migrated guest's ARP cache stays valid.
pub(super) const ROUTER_MAC: &str = "02:6e:63:00:00:01";
/// The node's address on every uplink.
pub(super) const HOST_ADDRESS: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);
/// The start of the names of uplinks on the node.
pub(crate) const UPLINK_PREFIX: &str = "ncu";
/// The connection marks of guests' outbound connections, by the way that they left this router.
pub(super) const VIA_GATEWAY: &str = "1";
pub(super) const VIA_UPLINK: &str = "2";
/// The forwarding entries of this address list the nodes that get broadcast and unknown frames.
const FLOOD: &str = "00:00:00:00:00:00";

/// The VXLAN identifiers of the guests' frames and of the router link.
pub(super) fn identifiers(network_number: u16) -> [u32; 2] {
    [0x6e_0000, 0x6f_0000].map(|base| base + u32::from(network_number))
}

/// The MAC address of a node's router towards the other nodes.
pub(super) fn node_mac(node: Ipv4Addr) -> String {
    let [_, _, high, low] = node.octets();
    format_mac([0x02, 0x6e, 0x63, 0x01, high, low])
}

/// The next hop of IPv6 packets on the router link.
fn node_link_local(node: Ipv4Addr) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfe80 << 112) | u128::from(node.to_bits()))
}

/// Creates the missing links, and sets their addresses and routes.
pub(super) fn ensure_links(holder: &Holder, uid: Uuid, overlay: &Overlay) -> Result<()> {
    let namespace = &holder.namespace;
    let pid = holder.pid;
    let mtu = overlay.mtu;
    let uplink = format!("{UPLINK_PREFIX}{}", overlay.number);

    namespace.sysctl(&[
        ("ipv4/ip_forward", "1"),
        // Replies of guests on other nodes return through the router link.
        ("ipv4/conf/all/rp_filter", "0"),
        ("ipv4/conf/default/rp_filter", "0"),
        ("ipv4/conf/all/send_redirects", "0"),
        ("ipv4/conf/default/send_redirects", "0"),
    ])?;
    if overlay.subnet6.is_some() {
        namespace
            .sysctl(&[("ipv6/conf/all/forwarding", "1"), ("ipv6/conf/default/accept_dad", "0")])?;
    } else if Path::new("/proc/sys/net/ipv6").exists() {
        namespace.sysctl(&[("ipv6/conf/default/disable_ipv6", "1")])?;
    }

    let existing = namespace.list("ip", &["link", "show"])?;
    let is_missing = |name: &str| existing.iter().all(|link| link["ifname"] != name);
    let mut on_host = Vec::new();
    // Created from the node's namespace, which then has their UDP socket.
    for (name, id) in ["vx0", "rt0"].into_iter().zip(identifiers(overlay.number)) {
        let options = format!("id {id} dstport {VXLAN_PORT} nolearning");
        let create = format!("link add {name} netns {pid} mtu {mtu} type vxlan {options}");
        on_host.extend(is_missing(name).then_some(create));
    }
    let create = format!("link add {uplink} mtu {mtu} type veth peer name up0 netns {pid}");
    on_host.extend(is_missing("up0").then_some(create));

    let block = addressing::host_block(overlay.number, overlay.subnet);
    let router = block.nth_v4(1);
    on_host.extend(lines(&format!(
        "link set {uplink} alias novacron:{uid} mtu {mtu} up
         address replace {HOST_ADDRESS}/32 dev {uplink} scope link
         route replace {block} via {router} dev {uplink} onlink src {HOST_ADDRESS}"
    )));
    Namespace::HOST.batch("ip", &[], &on_host)?;
    // Lets port forwards on loopback addresses leave through the uplink.
    Namespace::HOST.sysctl(&[(format!("ipv4/conf/{uplink}/route_localnet").as_str(), "1")])?;

    namespace.batch("ip", &[], &router_commands(overlay, &existing))?;
    checksums::ensure(namespace, &existing)?;
    remove_outgrown_address(namespace, overlay)?;
    ensure_guest_routes(namespace, "-4")?;
    ensure_ipv6(namespace, &uplink, overlay)?;

    // A connection keeps the translation of its first packet, which was for the other way out.
    let stale = if overlay.gateway.is_some() { VIA_UPLINK } else { VIA_GATEWAY };
    for family in ["ipv4"].into_iter().chain(overlay.subnet6.map(|_| "ipv6")) {
        // The program also fails if no connection matches.
        let _ = namespace.run("conntrack", &["-D", "-f", family, "--mark", stale], "");
    }
    Ok(())
}

/// The `ip` commands that set up the router's links, IPv4 addresses and routes. `existing` lists
/// the links of its namespace.
fn router_commands(overlay: &Overlay, existing: &[Value]) -> Vec<String> {
    let Overlay { subnet, mtu, node, .. } = overlay;
    let router = subnet.nth_v4(1);
    let prefix = subnet.prefix();
    let mac = node_mac(*node);
    let uplink_address = addressing::host_block(overlay.number, *subnet).nth_v4(1);
    let default = overlay.gateway.map_or_else(
        || "throw 0.0.0.0/0".to_owned(),
        |gateway| format!("default via {gateway} dev rt0"),
    );

    let find = |name: &str| existing.iter().find(|link| link["ifname"] == name);
    let create =
        if find("br0").is_none() { "link add br0 type bridge mcast_snooping 0" } else { "" };
    // Setting a link's address flushes its neighbours, even if the address stays the same.
    let [bridge_mac, link_mac] = [("br0", ROUTER_MAC), ("rt0", mac.as_str())].map(|(name, mac)| {
        let is_set = find(name).is_some_and(|link| link["address"] == mac);
        if is_set { String::new() } else { format!("address {mac}") }
    });

    // Running guests may have an earlier MTU of the network, so the bridge's ports set no limit.
    let is_small_port = |link: &&Value| link["master"] == "br0" && link["mtu"] != MTU_MAX;
    let ports = existing.iter().filter(is_small_port).filter_map(|link| link["ifname"].as_str());

    let mut commands = lines(&format!(
        "{create}
         link set lo up
         link set br0 {bridge_mac} up
         link set vx0 master br0 mtu {MTU_MAX} up
         link set rt0 {link_mac} mtu {mtu} up
         link set up0 mtu {mtu} up
         address replace {router}/{prefix} dev br0
         address replace {node}/16 dev rt0
         address replace {uplink_address}/32 dev up0
         route replace default via {HOST_ADDRESS} dev up0 onlink
         route replace throw {HOST_BLOCK} table 100
         route replace throw {NODE_BLOCK} table 100
         route replace throw {subnet} table 100
         route replace {default} table 100"
    ));

    commands.extend(ports.map(|name| format!("link set {name} mtu {MTU_MAX}")));
    // Last, because a bridge follows its ports until it is given another MTU than it has.
    commands.push(format!("link set br0 mtu {mtu}"));
    commands
}

/// Deletes the router's address with the prefix that the subnet had before it grew. Its broadcast
/// address may now be a guest's.
fn remove_outgrown_address(namespace: &Namespace, overlay: &Overlay) -> Result<()> {
    let links = namespace.list("ip", &["-4", "address", "show", "dev", "br0"])?;
    let addresses = links.iter().filter_map(|link| link["addr_info"].as_array()).flatten();
    let router = overlay.subnet.nth_v4(1);
    let deletions: Vec<String> = addresses
        .filter(|address| address["local"] == router.to_string())
        .filter_map(|address| address["prefixlen"].as_u64())
        .filter(|prefix| *prefix != u64::from(overlay.subnet.prefix()))
        .map(|prefix| format!("address delete {router}/{prefix} dev br0"))
        .collect();
    namespace.batch("ip", &[], &deletions)
}

/// Routes the guests' packets by table 100. The router's own use the node's uplink.
fn ensure_guest_routes(namespace: &Namespace, family: &str) -> Result<()> {
    let rules = namespace.list("ip", &[family, "rule", "show"])?;
    if rules.iter().any(|rule| rule["priority"] == 100) {
        return Ok(());
    }

    namespace.batch("ip", &[family], &lines("rule add pref 100 iif br0 lookup 100"))
}

fn ensure_ipv6(namespace: &Namespace, uplink: &str, overlay: &Overlay) -> Result<()> {
    let Some(subnet) = overlay.subnet6 else { return Ok(()) };
    let router = subnet.nth_v6(1);
    let transit = format!("fd6e:6f76:6163:{:x}", overlay.number);
    let on_host = format!("address replace {transit}::1/64 dev {uplink} nodad");
    Namespace::HOST.batch("ip", &["-6"], &[on_host])?;

    let default = overlay.gateway.map_or_else(
        || "throw ::/0".to_owned(),
        |gateway| format!("default via {} dev rt0", node_link_local(gateway)),
    );
    let commands = format!(
        "address replace {router}/64 dev br0 nodad
         address replace {transit}::2/64 dev up0 nodad
         route replace default via {transit}::1 dev up0
         route replace throw {subnet} table 100
         route replace {default} table 100"
    );
    namespace.batch("ip", &["-6"], &lines(&commands))?;
    ensure_guest_routes(namespace, "-6")
}

/// A link, a MAC address and an IP address.
type Entry = (String, String, String);

/// The static entries of a network. Nothing is learned from the underlay.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Entries {
    /// The underlay address to which frames for a MAC address are sent.
    forwarding: BTreeSet<Entry>,
    neighbours: BTreeSet<Entry>,
}

impl Entries {
    /// The entries for the other nodes' routers and for every port.
    pub fn of(network: &NetworkConfig, overlay: &Overlay) -> Self {
        fn entry(link: &str, mac: &str, address: &dyn std::fmt::Display) -> Entry {
            (link.to_owned(), mac.to_owned(), address.to_string())
        }

        let mut entries = Self::default();
        for (node, underlay) in &overlay.peers {
            let mac = node_mac(*node);
            entries.forwarding.extend(["vx0", "rt0"].map(|link| entry(link, &mac, underlay)));
            entries.neighbours.insert(entry("rt0", &mac, node));
            if overlay.gateway == Some(*node) {
                entries.forwarding.insert(entry("vx0", FLOOD, underlay));
                let next_hop = overlay.subnet6.map(|_| node_link_local(*node));
                entries.neighbours.extend(next_hop.map(|address| entry("rt0", &mac, &address)));
            }
        }

        for port in &network.ports {
            let mac = &port.spec.mac;
            let addresses = port.spec.addresses();
            entries.neighbours.extend(addresses.iter().map(|address| entry("br0", mac, address)));
            entries.forwarding.extend(port.remote.iter().map(|node| entry("vx0", FLOOD, node)));
            // Frames for a migrating guest are flooded, so no node has to follow its switchover.
            if let ([underlay], false) = (&port.remote[..], port.is_local) {
                entries.forwarding.insert(entry("vx0", mac, underlay));
            }
        }

        // Their routers must hear when a virtual address moves.
        let routers = network.routed_ports.iter().flat_map(|port| &port.remote);
        entries.forwarding.extend(routers.map(|node| entry("vx0", FLOOD, node)));
        entries
    }

    /// Adds the missing entries and deletes all others.
    pub fn apply(&self, namespace: &Namespace) -> Result<()> {
        let current = read(&namespace.list("bridge", &["fdb", "show"])?, ["ifname", "mac", "dst"]);
        let mut commands = Vec::new();
        for (link, mac, underlay) in self.forwarding.difference(&current) {
            let verb = if mac == FLOOD { "append" } else { "replace" };
            commands.push(format!("fdb {verb} {mac} dev {link} dst {underlay} self permanent"));
        }
        for (link, mac, underlay) in current.difference(&self.forwarding) {
            // `replace` has already overwritten the entry of a MAC address that has moved.
            if mac == FLOOD
                || !self.forwarding.iter().any(|entry| entry.0 == *link && entry.1 == *mac)
            {
                commands.push(format!("fdb delete {mac} dev {link} dst {underlay} self"));
            }
        }
        namespace.batch("bridge", &[], &commands)?;

        let listed = namespace.list("ip", &["neigh", "show", "nud", "permanent"])?;
        let current = read(&listed, ["dev", "lladdr", "dst"]);
        let deletions = current
            .difference(&self.neighbours)
            .map(|(link, _, address)| format!("neigh delete {address} dev {link}"));
        let additions = self.neighbours.difference(&current).map(|(link, mac, address)| {
            format!("neigh replace {address} lladdr {mac} dev {link} nud permanent")
        });
        namespace.batch("ip", &[], &deletions.chain(additions).collect::<Vec<_>>())
    }
}

/// The listed items that have all three fields.
fn read(items: &[Value], [link, mac, address]: [&str; 3]) -> BTreeSet<Entry> {
    let entry = |item: &Value| {
        let field = |name: &str| item[name].as_str().map(str::to_owned);
        Some((field(link)?, field(mac)?, field(address)?))
    };
    items.iter().filter_map(entry).collect()
}
