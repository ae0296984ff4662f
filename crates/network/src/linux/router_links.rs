//! The links between the networks of one router.
//!
//! A node with a guest on one of them has all of them, and a veth pair between each two. A packet
//! is routed on the node that sends it, and then crosses the destination's overlay. Its reply is
//! routed on the other node, so only the node of a guest sees both directions in the guest's network.

use novacron_model::Result;
use novacron_model::network::MTU_MAX;
use serde_json::Value;
use uuid::Uuid;

use super::overlay::ROUTER_MAC;
use super::process::Holder;
use super::{lines, link_names};
use crate::driver::{Overlay, RoutedNetwork};

/// The start of the name of a link to another network; the rest is that network's number.
pub(super) const LINK_PREFIX: &str = "net";

/// Creates the missing links of a network, sets their routes, and deletes the other links.
/// `holder_of` finds a network whose rules are in effect. A link to another one waits for it.
pub(super) fn ensure<'a>(
    holder: &Holder,
    overlay: &Overlay,
    holder_of: impl Fn(Uuid) -> Option<&'a Holder>,
) -> Result<()> {
    let namespace = &holder.namespace;
    let mut existing = namespace.list("ip", &["link", "show"])?;
    existing.retain(|link| name_of(link).starts_with(LINK_PREFIX));

    let is_stale =
        |name: &&str| overlay.linked().iter().all(|other| link_name(other.number) != *name);
    let stale = existing.iter().map(name_of).filter(is_stale);
    let mut commands: Vec<String> = stale.map(|name| format!("link delete {name}")).collect();

    let mut added = Vec::new();
    for routed in overlay.linked() {
        let name = link_name(routed.number);
        let link = existing.iter().find(|link| name_of(link) == name);
        if link.is_none() {
            let Some(other) = holder_of(routed.uid) else { continue };
            commands.push(creation(&name, &link_name(overlay.number), other)?);
        }

        let flags = link.and_then(|link| link["flags"].as_array());
        if !flags.is_some_and(|flags| flags.contains(&"UP".into())) {
            added.extend(routed.subnets(overlay));
        }
        commands.push(format!("link set {name} arp off up"));
        commands.extend(routes(overlay, routed));
    }
    namespace.batch("ip", &[], &commands)?;

    // Connections to these addresses have left the network so far, and would stay translated.
    for subnet in added {
        let family = if subnet.is_ipv4() { "ipv4" } else { "ipv6" };
        let arguments = ["-D", "-f", family, "--src-nat", "--orig-dst", &subnet.to_string()];
        // The program also fails if no connection matches.
        let _ = namespace.run("conntrack", &arguments, "");
    }
    Ok(())
}

/// The command that creates a link with its other end in the namespace of `other`.
fn creation(name: &str, other_name: &str, other: &Holder) -> Result<String> {
    // That end may remain from a namespace that this network no longer uses.
    if link_names(&other.namespace)?.iter().any(|link| link == other_name) {
        other.namespace.batch("ip", &[], &[format!("link delete {other_name}")])?;
    }

    // Without ARP, a link sends to its own MAC address, so both ends have the same.
    let options = format!("address {ROUTER_MAC} mtu {MTU_MAX}");
    let pid = other.pid;
    Ok(format!("link add {name} {options} type veth peer name {other_name} {options} netns {pid}"))
}

fn name_of(link: &Value) -> &str {
    link["ifname"].as_str().unwrap_or_default()
}

fn link_name(number: u16) -> String {
    format!("{LINK_PREFIX}{number}")
}

/// Table 100 is for the guests' packets, and the main table for the router's ICMP errors.
fn routes(overlay: &Overlay, routed: &RoutedNetwork) -> Vec<String> {
    let name = link_name(routed.number);
    let both_tables = |subnet, source: &dyn std::fmt::Display| {
        lines(&format!(
            "route replace {subnet} dev {name} src {source}
             route replace {subnet} dev {name} table 100"
        ))
    };

    let mut commands = both_tables(routed.subnet, &overlay.subnet.nth_v4(1));
    if let Some((own, other)) = overlay.subnet6.zip(routed.subnet6) {
        commands.extend(both_tables(other, &own.nth_v6(1)));
    }
    commands
}
