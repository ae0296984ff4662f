//! Finds the path of a connection: the ports that it crosses, or why there is none.

use std::net::IpAddr;

use novacron_model::network::check::NetworkCheckRequest;
use novacron_model::network::port::PortSpec;
use novacron_model::network::security_group::TrafficDirection;
use novacron_model::network::{ATTACHED_INDEX, NetworkKind};
use novacron_model::{Error, Name, Network, Object, Port, Result, Vm};
use novacron_store::{ReadExt, Snapshot, object};
use uuid::Uuid;

use super::{Crossing, Peer, Traffic};
use crate::network::{port, router};

pub(super) struct Path {
    pub exists: bool,
    pub reason: String,
    pub crossings: Vec<Crossing>,
}

impl Path {
    pub fn through(crossings: Vec<Crossing>, reason: String) -> Self {
        Self { exists: true, reason, crossings }
    }

    pub fn blocked(reason: String) -> Self {
        Self { exists: false, reason, crossings: Vec::new() }
    }

    /// The path with another port at its start.
    pub fn preceded_by(mut self, first: Crossing) -> Self {
        self.crossings.insert(0, first);
        self
    }
}

enum Endpoint {
    Vm(Box<Object<Vm>>),
    Address(IpAddr),
}

pub(super) fn find(
    state: &Snapshot,
    project: Uuid,
    request: &NetworkCheckRequest,
    traffic: Traffic,
) -> Result<Path> {
    let finder = Finder { state, project, traffic };
    match (finder.endpoint(&request.from, "from")?, finder.endpoint(&request.to, "to")?) {
        (Endpoint::Vm(from), Endpoint::Vm(to)) => Ok(finder.between_vms(&from, &to)),
        (Endpoint::Vm(from), Endpoint::Address(to)) => Ok(finder.outbound(&from, to)),
        (Endpoint::Address(from), Endpoint::Vm(to)) => Ok(finder.inbound(from, &to)),
        (Endpoint::Address(from), Endpoint::Address(to)) => {
            let message = "one side of a check must be a VM, or the destination a floating IP";
            let floating = finder.floating_ip(to).ok_or_else(|| Error::invalid("to", message))?;
            Ok(finder.through_floating_ip(&floating, &Peer::at(from)))
        }
    }
}

pub(super) struct Finder<'a> {
    pub state: &'a Snapshot,
    pub project: Uuid,
    pub traffic: Traffic,
}

impl Finder<'_> {
    fn endpoint(&self, text: &str, field: &str) -> Result<Endpoint> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Endpoint::Address(address.to_canonical()));
        }

        let invalid =
            || Error::invalid(field, format!("{field} must be a VM's name or an IP address"));
        let name = Name::new(text).map_err(|_| invalid())?;
        Ok(Endpoint::Vm(Box::new(object::expect(self.state, Some(self.project), name.as_str())?)))
    }

    pub fn ports(&self, vm: Uuid) -> Vec<PortSpec> {
        port::of_vm(self.state, vm).into_iter().map(|port| port.spec).collect()
    }

    pub fn ports_on(&self, network: Uuid) -> Vec<PortSpec> {
        let ports = object::indexed::<Port>(self.state, ATTACHED_INDEX, &network.to_string());
        ports.into_iter().map(|port| port.spec).collect()
    }

    pub fn network(&self, name: &Name) -> Option<Object<Network>> {
        object::get(self.state, Some(self.project), name.as_str()).for_display()
    }

    /// The networks that are routed to that of the port; none if one of them cannot be decoded.
    pub fn routed_networks(&self, port: &PortSpec) -> Vec<Object<Network>> {
        let Some(network) = self.network(&port.network) else { return Vec::new() };
        router::siblings(self.state, self.project, &network).unwrap_or_default()
    }

    pub fn egress(&self, port: &PortSpec, peer: Peer) -> Crossing {
        Crossing { direction: TrafficDirection::Egress, ..self.ingress(port, peer) }
    }

    pub fn ingress(&self, port: &PortSpec, peer: Peer) -> Crossing {
        let direction = TrafficDirection::Ingress;
        Crossing { port: port.clone(), direction, peer, traffic: self.traffic }
    }

    /// The path between two ports of one network or router. `destination` is the address of `to`
    /// that is used.
    pub fn between_ports(&self, from: &PortSpec, to: &PortSpec, destination: Peer) -> Path {
        let source = Peer::of(from, destination.is_ipv4());
        let reason = if from.network_uid == to.network_uid {
            format!("both VMs are on network \"{}\"", from.network)
        } else if let Some(obstacle) = self.routing_obstacle(from, to, &source) {
            return Path::blocked(obstacle);
        } else {
            format!("network \"{}\" is routed to network \"{}\"", from.network, to.network)
        };

        Path::through(vec![self.egress(from, destination), self.ingress(to, source)], reason)
    }

    /// Why a connection between two networks of one router fails, if it does.
    fn routing_obstacle(&self, from: &PortSpec, to: &PortSpec, source: &Peer) -> Option<String> {
        if source.address.is_none() {
            return Some(format!("network \"{}\" has no IPv6 subnet", from.network));
        }

        // The target replies through its NIC on the source's network, or else through its first.
        let nics = self.ports(to.vm_uid);
        let is_on_link = nics.iter().any(|nic| nic.network_uid == from.network_uid);
        (is_on_link || to.nic != 0).then(|| replies_elsewhere(to))
    }

    /// The IPv4 path between two VMs: on a network that they share, or else through a router.
    fn between_vms(&self, from: &Object<Vm>, to: &Object<Vm>) -> Path {
        if from.meta.uid == to.meta.uid {
            return Path::through(Vec::new(), "it stays inside the VM".to_owned());
        }

        let sources = self.ports(from.meta.uid);
        let targets = self.ports(to.meta.uid);
        for source in &sources {
            if let Some(target) = targets.iter().find(|nic| nic.network_uid == source.network_uid) {
                return self.between_ports(source, target, Peer::ipv4_of(target));
            }
        }

        // NICs on an unfiltered bridge may have no ports, so the search above misses them.
        if let Some(name) = self.shared_bridge(from, to) {
            let reason = format!("both VMs are on network \"{name}\", which is not filtered");
            return Path::through(Vec::new(), reason);
        }

        // A guest reaches routed networks only by its default route.
        if let Some(source) = default_port(&sources) {
            let routed = self.routed_networks(source);
            let is_routed =
                |nic: &&PortSpec| routed.iter().any(|network| network.meta.uid == nic.network_uid);
            if let Some(target) = targets.iter().find(is_routed) {
                return self.between_ports(source, target, Peer::ipv4_of(target));
            }
        }

        Path::blocked(format!(
            "VMs \"{}\" and \"{}\" share no managed or bridge network, and no router",
            from.name(),
            to.name()
        ))
    }

    /// The first bridge network on which both VMs have a NIC.
    fn shared_bridge(&self, from: &Object<Vm>, to: &Object<Vm>) -> Option<Name> {
        let networks_of = |vm: &Object<Vm>| -> Vec<Name> {
            vm.spec.nics.iter().flatten().filter_map(|nic| nic.network.clone()).collect()
        };
        let is_bridge = |name: &Name| {
            self.network(name).is_some_and(|network| network.spec.kind == NetworkKind::Bridge)
        };

        let target_networks = networks_of(to);
        networks_of(from).into_iter().find(|name| target_networks.contains(name) && is_bridge(name))
    }
}

/// The port of the first NIC, which has a guest's default route.
pub(super) fn default_port(ports: &[PortSpec]) -> Option<&PortSpec> {
    ports.iter().find(|port| port.nic == 0)
}

pub(super) fn replies_elsewhere(port: &PortSpec) -> String {
    format!("VM \"{}\" replies through another NIC, unless it routes by source address", port.vm)
}

/// Whether the address is in one of a managed network's subnets.
pub(super) fn contains(network: &Object<Network>, address: IpAddr) -> bool {
    network.spec.subnet.iter().chain(&network.spec.subnet6).any(|block| block.contains(address))
}
