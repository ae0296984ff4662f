//! The routing rules that select VXLAN and replication traffic, and the table that sends it to the
//! WireGuard links.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use novacron_model::Result;
use novacron_model::storage::replication::PORTS;

use crate::linux::VXLAN_PORT;
use crate::namespace::Namespace;

const TABLE: &str = "7602";
const PRIORITY: u32 = 76;
/// The metric of the `unreachable` routes, which apply when a link is gone.
const FALLBACK_METRIC: u32 = 1000;
const TCP_IP_HEADERS: u32 = 40;

#[derive(Clone)]
pub(super) struct Route {
    pub link: String,
    /// The largest packet that needs no fragments.
    pub payload: u32,
}

/// Adds the rules, and the routes that make these peers unreachable unless they have another.
pub(super) fn block(peers: impl Iterator<Item = Ipv4Addr>) -> Result<()> {
    let route =
        |peer| format!("route replace unreachable {peer} metric {FALLBACK_METRIC} table {TABLE}");
    let mut commands: Vec<String> = peers.map(route).collect();

    let selectors = selectors();
    let existing = rule_count()?;
    if existing != selectors.len() {
        commands.extend(rule_deletions(existing));
        commands.extend(
            selectors.map(|selector| format!("rule add pref {PRIORITY} {selector} lookup {TABLE}")),
        );
    }

    Namespace::HOST.batch("ip", &[], &commands)
}

/// After [`block`], makes the table hold exactly these peers; one without a route is unreachable.
/// Returns `false` if the host cannot reach one of them now.
pub(super) fn apply(wanted: &BTreeMap<Ipv4Addr, Option<Route>>) -> Result<bool> {
    let mut commands = Vec::new();
    let mut routed = Vec::new();
    for (peer, route) in wanted {
        if let Some((Route { link, payload }, source)) = route.as_ref().zip(source_towards(*peer)) {
            let mss = payload.saturating_sub(TCP_IP_HEADERS);
            commands.push(format!("route replace {peer} dev {link} src {source} advmss {mss}"));
            routed.push(*peer);
        }
    }

    // The table does not exist before its first route.
    for route in Namespace::HOST.list("ip", &["route", "show", "table", TABLE]).unwrap_or_default()
    {
        let Some(Ok(peer)) = route["dst"].as_str().map(str::parse::<Ipv4Addr>) else { continue };
        if route["type"] == "unreachable" {
            let deletion = format!("route delete unreachable {peer} metric {FALLBACK_METRIC}");
            commands.extend((!wanted.contains_key(&peer)).then_some(deletion));
        } else if !routed.contains(&peer) {
            commands.push(format!("route delete unicast {peer}"));
        }
    }

    let commands: Vec<_> = commands.iter().map(|line| format!("{line} table {TABLE}")).collect();
    Namespace::HOST.batch("ip", &[], &commands)?;
    Ok(routed.len() == wanted.values().flatten().count())
}

pub(super) fn remove() -> Result<()> {
    Namespace::HOST.batch("ip", &[], &rule_deletions(rule_count()?))?;
    // It fails if the table does not exist.
    let _ = Namespace::HOST.run("ip", &["route", "flush", "table", TABLE], "");
    Ok(())
}

/// `iif lo` matches the node's own packets, and not those that it forwards for guests.
fn selectors() -> [String; 3] {
    let replication = format!("{}-{}", PORTS.start(), PORTS.end());
    [
        format!("iif lo ipproto udp dport {VXLAN_PORT}"),
        format!("iif lo ipproto tcp dport {replication}"),
        format!("iif lo ipproto tcp sport {replication}"),
    ]
}

fn rule_count() -> Result<usize> {
    let rules = Namespace::HOST.list("ip", &["-N", "rule", "show"])?;
    Ok(rules.iter().filter(|rule| rule["priority"] == PRIORITY && rule["table"] == TABLE).count())
}

fn rule_deletions(count: usize) -> Vec<String> {
    vec![format!("rule delete pref {PRIORITY} lookup {TABLE}"); count]
}

/// The source address of unencrypted packets to the peer. It sends nothing.
fn source_towards(peer: Ipv4Addr) -> Option<IpAddr> {
    const DISCARD_PORT: u16 = 9;
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((peer, DISCARD_PORT)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}
