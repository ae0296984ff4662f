//! The chains of the node's table that limit what guests reach with the node's address.
//!
//! They see every packet of an outbound connection, so a new rule also ends existing connections.

use std::collections::BTreeSet;
use std::net::IpAddr;

use novacron_model::network::Cidr;

use super::lines;
use super::nftables::{Definition, chain, set};
use crate::driver::{Egress, TenantGuest, Translation};
use crate::{SHARED_GUEST_ID, guest_id};

/// The chain for the packets that managed networks send out.
pub(super) const MANAGED_CHAIN: &str = "managed_egress";
const USER_MODE_CHAIN: &str = "user_mode_egress";
/// Servers take a lower source port as proof that root on the host has connected.
const UNPRIVILEGED_PORT_MIN: u16 = 1024;

/// The chains that both kinds of network jump to.
pub(super) fn shared_chains(egress: &Egress) -> [Definition; 2] {
    [chain("protected", &protected(egress)), chain("allowed_links", &allowed_links(egress))]
}

/// `exempt` matches the packets that are not a guest's own.
pub(super) fn managed_chain(exempt: &[String], floating: &[Translation]) -> Definition {
    let mut rules: Vec<String> = exempt.iter().map(|rule| format!("{rule} return")).collect();
    rules.extend(lines("jump protected\njump allowed_links"));

    // A connection that was opened before the restriction may have a privileged port of the node.
    // A guest with a whole floating IP has the ports of its own address.
    let with_own_address = floating.iter().filter(|entry| entry.port.is_none());
    rules.extend(with_own_address.map(|entry| format!("ip saddr {} return", entry.target)));
    rules.push(format!(
        "ct status snat meta l4proto {{ tcp, udp }} ct reply proto-dst < {UNPRIVILEGED_PORT_MIN} reject"
    ));
    chain(MANAGED_CHAIN, &rules)
}

/// The source NAT rules that give the packets of `selector` the node's address.
pub(super) fn masquerade(selector: &str) -> [String; 3] {
    ["tcp", "udp", "sctp"].map(|protocol| {
        format!("{selector} meta l4proto {protocol} masquerade to :{UNPRIVILEGED_PORT_MIN}-65535")
    })
}

/// The group ids of the processes that connect for these guests.
pub(super) fn groups(guests: &[TenantGuest]) -> BTreeSet<u32> {
    let mut groups: BTreeSet<u32> = guests.iter().map(|guest| guest_id(guest.uid)).collect();
    if guests.iter().any(|guest| guest.is_container) {
        groups.insert(SHARED_GUEST_ID);
    }
    groups
}

/// The output rule that selects the processes of user-mode networks, and the chain that it needs.
pub(super) fn user_mode(egress: &Egress, guests: &[TenantGuest]) -> (String, Definition) {
    // The process forwards the guest's DNS queries to the node's resolver, wherever that is.
    let dns = "meta l4proto { tcp, udp } th dport 53 return";
    let mut rules = vec!["ct direction reply return".to_owned(), format!("oifname lo {dns}")];
    rules.extend(destinations(hosts(&egress.resolvers)).map(|to| format!("{to} {dns}")));

    // A guest can send from the socket of a forwarded UDP port.
    rules.extend(ceph_exemption(egress, guests));
    rules.push(format!("meta l4proto {{ tcp, udp }} th sport < {UNPRIVILEGED_PORT_MIN} reject"));
    rules.push("jump protected".to_owned());

    // Ceph's daemons may be on any link, and its configuration may give them other ports.
    let other_ports = format!("tcp dport >= {UNPRIVILEGED_PORT_MIN} return");
    rules.extend(ceph_clients(guests).map(|clients| format!("{clients} {other_ports}")));
    rules.push("jump allowed_links".to_owned());

    (
        format!("meta skgid {} jump {USER_MODE_CHAIN}", set(groups(guests))),
        chain(USER_MODE_CHAIN, &rules),
    )
}

/// The rule that returns for the connections of QEMU to its disks on Ceph.
pub(super) fn ceph_exemption(egress: &Egress, guests: &[TenantGuest]) -> Option<String> {
    let clients = ceph_clients(guests).filter(|_| !egress.ceph_ports.is_empty())?;
    Some(format!("{clients} tcp dport {} return", set(&egress.ceph_ports)))
}

fn ceph_clients(guests: &[TenantGuest]) -> Option<String> {
    let clients = guests.iter().filter(|guest| guest.uses_ceph);
    let groups: BTreeSet<u32> = clients.map(|guest| guest_id(guest.uid)).collect();
    (!groups.is_empty()).then(|| format!("meta skgid {}", set(groups)))
}

fn protected(egress: &Egress) -> Vec<String> {
    let mut rules = Vec::new();
    for (ports, blocks) in &egress.blocklist {
        let service = if ports.is_empty() {
            String::new()
        } else {
            format!("meta l4proto {{ tcp, udp }} th dport {}", set(ports))
        };
        rules.extend(destinations(blocks.clone()).map(|to| format!("{to} {service} reject")));
    }
    rules
}

fn allowed_links(egress: &Egress) -> Vec<String> {
    let floating = egress.floating_ranges.iter();
    let mut rules: Vec<String> =
        floating.map(|range| format!("ip daddr {}-{} return", range.first, range.last)).collect();

    if !egress.ceph_ports.is_empty() {
        rules.push(format!("tcp dport {} reject", set(&egress.ceph_ports)));
    }

    // A user-mode network reaches the node's addresses through `lo`, whichever link has them.
    rules.extend(destinations(hosts(&egress.closed_addresses)).map(|to| format!("{to} reject")));
    rules.push("oifname lo return".to_owned());

    for (family, links) in [("ipv4", &egress.links.ipv4), ("ipv6", &egress.links.ipv6)] {
        let names = links.iter().map(|name| format!("\"{name}\""));
        rules.extend(names.map(|name| format!("meta nfproto {family} oifname {name} return")));
    }
    rules.push("reject".to_owned());
    rules
}

fn hosts(addresses: &[IpAddr]) -> BTreeSet<Cidr> {
    addresses.iter().copied().map(Cidr::host).collect()
}

/// One match for each address family that has a block.
fn destinations(blocks: BTreeSet<Cidr>) -> impl Iterator<Item = String> {
    let (ipv4, ipv6): (Vec<Cidr>, Vec<Cidr>) =
        blocks.into_iter().partition(|block| block.is_ipv4());
    let families = [("ip", ipv4), ("ip6", ipv6)].into_iter();
    families
        .filter(|(_, blocks)| !blocks.is_empty())
        .map(|(family, blocks)| format!("{family} daddr {}", set(blocks)))
}
