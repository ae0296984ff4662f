//! Evaluates whether a new connection passes, and which rule decides.

mod path;

use std::net::IpAddr;

use novacron_model::network::check::{NetworkCheck, NetworkCheckRequest, NetworkCheckStep};
use novacron_model::network::port::PortSpec;
use novacron_model::network::security_group::{IpProtocol, SecurityRule, TrafficDirection};
use novacron_model::{Error, Name, Result, SecurityGroup};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

/// The protocol and destination port of a connection.
#[derive(Debug, Clone, Copy)]
struct Traffic {
    protocol: IpProtocol,
    port: Option<u16>,
}

/// One side of a connection, as the other side's rules see it.
#[derive(Debug, Clone)]
struct Peer {
    address: Option<IpAddr>,
    groups: Vec<Name>,
}

/// A port that the connection leaves or enters.
#[derive(Debug, Clone)]
struct Crossing {
    port: PortSpec,
    direction: TrafficDirection,
    peer: Peer,
    traffic: Traffic,
}

pub fn check(
    state: &Snapshot,
    project: Uuid,
    request: &NetworkCheckRequest,
) -> Result<NetworkCheck> {
    let traffic = traffic(request)?;
    let (path, crossings) = path::find(state, project, request, traffic)?;
    let mut steps = vec![path];
    for crossing in &crossings {
        if steps.iter().all(|step| step.passes) {
            steps.push(evaluate(state, project, crossing)?);
        }
    }
    let port = traffic.port.map(|port| format!(" port {port}")).unwrap_or_default();
    let (protocol, NetworkCheckRequest { from, to, .. }) = (traffic.protocol.as_str(), request);
    let blocker = steps.iter().find(|step| !step.passes);
    let verdict =
        blocker.map_or_else(|| "passes".to_owned(), |it| format!("is blocked: {}", it.reason));
    let (passes, summary) =
        (blocker.is_none(), format!("{protocol}{port} from {from} to {to} {verdict}"));
    Ok(NetworkCheck { passes, summary, steps })
}

fn traffic(request: &NetworkCheckRequest) -> Result<Traffic> {
    let port = request.port;
    let default = if port.is_some() { IpProtocol::Tcp } else { IpProtocol::Icmp };
    let protocol = request.protocol.unwrap_or(default);
    if protocol == IpProtocol::Any {
        return Err(Error::invalid("protocol", "the protocol must be tcp, udp or icmp"));
    }
    if port == Some(0) || protocol.has_ports() != port.is_some() {
        return Err(Error::invalid(
            "port",
            "tcp and udp need a port from 1 to 65535; icmp has none",
        ));
    }
    Ok(Traffic { protocol, port })
}

fn step(stage: &str, passes: bool, reason: String) -> NetworkCheckStep {
    NetworkCheckStep { stage: stage.to_owned(), passes, reason, group: None, rule: None }
}

fn evaluate(state: &Snapshot, project: Uuid, crossing: &Crossing) -> Result<NetworkCheckStep> {
    let (vm, groups) = (&crossing.port.vm, &crossing.port.security_groups);
    let is_egress = crossing.direction == TrafficDirection::Egress;
    let side = if is_egress { "egress" } else { "ingress" };
    if groups.is_empty() {
        return Ok(step(side, true, format!("VM \"{vm}\" has no security group")));
    }
    let mut is_restricted = !is_egress;
    for name in groups {
        let group = object::expect::<SecurityGroup>(state, Some(project), name.as_str())?;
        for rule in group.spec.rules.iter().filter(|rule| rule.direction == crossing.direction) {
            is_restricted = true;
            if allows(rule, crossing) {
                let reason = format!("rule {rule} of security group \"{name}\" allows it");
                let (group, rule) = (Some(name.clone()), Some(rule.to_string()));
                return Ok(NetworkCheckStep { group, rule, ..step(side, true, reason) });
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
    let has_port =
        |(first, last): (u16, u16)| traffic.port.is_some_and(|it| (first..=last).contains(&it));
    // A group stands for its members' addresses, so a port without one belongs to none.
    (rule.protocol == IpProtocol::Any || rule.protocol == traffic.protocol)
        && rule.ports().is_none_or(has_port)
        && rule
            .cidr
            .is_none_or(|cidr| peer.address.map_or(cidr.prefix() == 0, |it| cidr.contains(it)))
        && rule
            .group
            .as_ref()
            .is_none_or(|group| peer.address.is_some() && peer.groups.contains(group))
}
