//! Evaluates whether a new connection passes, and which rule decides.

mod inbound;
mod outbound;
mod path;
mod traffic;

use std::net::IpAddr;

use novacron_model::network::check::{NetworkCheck, NetworkCheckRequest, NetworkCheckStep};
use novacron_model::network::port::PortSpec;
use novacron_model::network::security_group::{SecurityRule, TrafficDirection};
use novacron_model::{Name, Result, SecurityGroup};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

use traffic::Traffic;

/// One side of a connection, as the other side's rules see it.
#[derive(Debug, Clone)]
struct Peer {
    /// Unknown for a NIC on a bridge, and for the address that a node translates to.
    address: Option<IpAddr>,
    groups: Vec<Name>,
}

impl Peer {
    /// A port by its IPv4 address.
    fn ipv4_of(port: &PortSpec) -> Self {
        Self { address: port.ipv4.map(IpAddr::V4), groups: port.security_groups.clone() }
    }

    fn of(port: &PortSpec, is_ipv4: bool) -> Self {
        let address = if is_ipv4 { port.ipv4.map(IpAddr::V4) } else { port.ipv6.map(IpAddr::V6) };
        Self { address, groups: port.security_groups.clone() }
    }

    /// An address that belongs to no security group.
    fn at(address: impl Into<IpAddr>) -> Self {
        Self { address: Some(address.into()), groups: Vec::new() }
    }

    fn is_ipv4(&self) -> bool {
        self.address.is_none_or(|address| address.is_ipv4())
    }
}

/// A port that the connection leaves or enters.
#[derive(Debug, Clone)]
struct Crossing {
    port: PortSpec,
    direction: TrafficDirection,
    peer: Peer,
    traffic: Traffic,
}

/// Finds a connection's path, and evaluates each port on it up to the first that blocks it.
pub fn check(
    state: &Snapshot,
    project: Uuid,
    request: &NetworkCheckRequest,
) -> Result<NetworkCheck> {
    let traffic = Traffic::from_request(request)?;
    let path = path::find(state, project, request, traffic)?;

    let mut steps = vec![step("path", path.exists, path.reason)];
    for crossing in &path.crossings {
        if steps.iter().all(|step| step.passes) {
            steps.push(evaluate_crossing(state, project, crossing)?);
        }
    }

    let blocker = steps.iter().find(|step| !step.passes);
    let verdict = match blocker {
        Some(step) => format!("is blocked: {}", step.reason),
        None => "passes".to_owned(),
    };
    let summary = format!("{traffic} from {} to {} {verdict}", request.from, request.to);
    Ok(NetworkCheck { passes: blocker.is_none(), summary, steps })
}

fn step(stage: &str, passes: bool, reason: String) -> NetworkCheckStep {
    NetworkCheckStep { stage: stage.to_owned(), passes, reason, group: None, rule: None }
}

fn passing_step(stage: &str, reason: String) -> NetworkCheckStep {
    step(stage, true, reason)
}

/// Applies a NIC's security groups to a connection that leaves or enters it, as `crossing`
/// describes. Any rule that matches allows the connection.
fn evaluate_crossing(
    state: &Snapshot,
    project: Uuid,
    crossing: &Crossing,
) -> Result<NetworkCheckStep> {
    let PortSpec { vm, security_groups: groups, .. } = &crossing.port;
    let is_egress = crossing.direction == TrafficDirection::Egress;
    let side = if is_egress { "egress" } else { "ingress" };

    // IPv6 neighbour discovery and router messages pass or fail regardless of security groups.
    if let Some((passes, reason)) = crossing.traffic.fixed_verdict(crossing.peer.is_ipv4()) {
        return Ok(step(side, passes, reason.to_owned()));
    }
    if groups.is_empty() {
        return Ok(passing_step(side, format!("VM \"{vm}\" has no security group")));
    }

    // Any group restricts ingress, but only a group with an egress rule restricts egress.
    let mut is_restricted = !is_egress;
    for name in groups {
        let group = object::expect::<SecurityGroup>(state, Some(project), name.as_str())?;
        for rule in group.spec.rules.iter().filter(|rule| rule.direction == crossing.direction) {
            is_restricted = true;
            if allows(rule, crossing) {
                let reason = format!("rule {rule} of security group \"{name}\" allows it");
                let passed = passing_step(side, reason);
                let rule = Some(rule.to_string());
                return Ok(NetworkCheckStep { group: Some(name.clone()), rule, ..passed });
            }
        }
    }

    let names = groups.iter().map(Name::as_str).collect::<Vec<_>>().join(", ");
    let reason = if is_restricted {
        format!("no {side} rule in the security groups of VM \"{vm}\" ({names}) allows it")
    } else {
        format!("the security groups of VM \"{vm}\" ({names}) have no egress rule")
    };
    Ok(step(side, !is_restricted, reason))
}

fn allows(rule: &SecurityRule, crossing: &Crossing) -> bool {
    let Crossing { peer, traffic, .. } = crossing;
    // Only 0.0.0.0/0 is certain to contain an unknown address.
    let is_in_block = rule.cidr.is_none_or(|cidr| match peer.address {
        Some(address) => cidr.contains(address),
        None => cidr.prefix() == 0 && cidr.is_ipv4(),
    });

    // A group stands for its members' addresses, so a port without one belongs to none.
    let is_member = |group: &Name| peer.address.is_some() && peer.groups.contains(group);

    traffic.matches(rule, peer.is_ipv4())
        && is_in_block
        && rule.group.as_ref().is_none_or(is_member)
}
