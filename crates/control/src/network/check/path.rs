//! Finds the path of a connection: the ports that it crosses, or why there is none.

use std::net::IpAddr;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::check::{NetworkCheckRequest, NetworkCheckStep};
use novacron_model::network::port::PortSpec;
use novacron_model::network::security_group::{IpProtocol, TrafficDirection};
use novacron_model::network::{ATTACHED_INDEX, NetworkKind, addressing};
use novacron_model::{Error, FloatingIp, Member, Name, Network, Object, Port, Result, Vm};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

use super::{Crossing, Peer, Traffic, step};
use crate::network::{floating_ip, port};

type Path = (NetworkCheckStep, Vec<Crossing>);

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
        (Endpoint::Vm(from), Endpoint::Vm(to)) => Ok(finder.between(&from, &to)),
        (Endpoint::Vm(from), Endpoint::Address(to)) => Ok(finder.outbound(&from, to)),
        (Endpoint::Address(from), Endpoint::Vm(to)) => Ok(finder.inbound(from, &to)),
        (Endpoint::Address(_), Endpoint::Address(_)) => {
            Err(Error::invalid("to", "at least one side of a check must be a VM"))
        }
    }
}

fn blocked(reason: String) -> Path {
    (step("path", false, reason), Vec::new())
}

fn peer_of(port: &PortSpec) -> Peer {
    Peer { address: port.ipv4.map(IpAddr::V4), groups: port.security_groups.clone() }
}

fn external(address: IpAddr) -> Peer {
    Peer { address: Some(address), groups: Vec::new() }
}

struct Finder<'a> {
    state: &'a Snapshot,
    project: Uuid,
    traffic: Traffic,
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

    fn ports(&self, vm: &Object<Vm>) -> Vec<PortSpec> {
        port::of_vm(self.state, vm.meta.uid).into_iter().map(|port| port.spec).collect()
    }

    fn network(&self, name: &Name) -> Option<Object<Network>> {
        object::get(self.state, Some(self.project), name.as_str()).ok().flatten()
    }

    fn crossing(&self, port: &PortSpec, direction: TrafficDirection, peer: Peer) -> Crossing {
        Crossing { port: port.clone(), direction, peer, traffic: self.traffic }
    }

    /// The path between two ports of one network, with the addresses of one family.
    fn direct(&self, from: &PortSpec, to: &PortSpec, is_ipv6: bool) -> Path {
        let peer = |port: &PortSpec| {
            let peer = peer_of(port);
            if is_ipv6 { Peer { address: port.ipv6.map(IpAddr::V6), ..peer } } else { peer }
        };
        let crossings = vec![
            self.crossing(from, TrafficDirection::Egress, peer(to)),
            self.crossing(to, TrafficDirection::Ingress, peer(from)),
        ];
        (step("path", true, format!("both VMs are on network \"{}\"", from.network)), crossings)
    }

    fn between(&self, from: &Object<Vm>, to: &Object<Vm>) -> Path {
        let targets = self.ports(to);
        for source in self.ports(from) {
            if let Some(target) = targets.iter().find(|it| it.network_uid == source.network_uid) {
                return self.direct(&source, target, false);
            }
        }
        let names = |vm: &Object<Vm>| -> Vec<Name> {
            vm.spec.nics.iter().flatten().filter_map(|nic| nic.network.clone()).collect()
        };
        let is_bridge =
            |name: &Name| self.network(name).is_some_and(|it| it.spec.kind == NetworkKind::Bridge);
        match names(from).iter().find(|name| names(to).contains(*name) && is_bridge(name)) {
            Some(name) => {
                let reason = format!("both VMs are on network \"{name}\", which is not filtered");
                (step("path", true, reason), Vec::new())
            }
            None => blocked(format!(
                "VMs \"{}\" and \"{}\" share no managed or bridge network",
                from.name(),
                to.name()
            )),
        }
    }

    fn outbound(&self, from: &Object<Vm>, to: IpAddr) -> Path {
        let ports = self.ports(from);
        for source in &ports {
            let uid = source.network_uid.to_string();
            let neighbours = object::indexed::<Port>(self.state, ATTACHED_INDEX, &uid);
            if let Some(target) = neighbours.iter().find(|it| it.spec.addresses().contains(&to)) {
                return self.direct(source, &target.spec, to.is_ipv6());
            }
        }
        let Some(source) = ports.first() else {
            let reason = format!("VM \"{}\" is on no managed or filtered network", from.name());
            return (step("path", true, reason), Vec::new());
        };
        let network = self.network(&source.network);
        if let Some(reason) = network.and_then(|network| self.why_unreachable(&network, to)) {
            return blocked(reason);
        }
        let reason = format!("it leaves network \"{}\"", source.network);
        let crossing = self.crossing(source, TrafficDirection::Egress, external(to));
        (step("path", true, reason), vec![crossing])
    }

    fn why_unreachable(&self, network: &Object<Network>, to: IpAddr) -> Option<String> {
        let (name, spec) = (network.name(), &network.spec);
        let subnet = spec.subnet?;
        if spec.subnet.iter().chain(&spec.subnet6).any(|block| block.contains(to)) {
            let is_router =
                to == subnet.nth_v4(1) || spec.subnet6.is_some_and(|it| to == it.nth_v6(1));
            return (!is_router).then(|| format!("no VM on network \"{name}\" has address {to}"));
        }
        if to.is_ipv6() && spec.subnet6.is_none() {
            return Some(format!("network \"{name}\" has no IPv6 subnet"));
        }
        let is_node = object::list::<Member>(self.state, None).iter().any(|member| {
            member.spec.address.rsplit_once(':').is_some_and(|(host, _)| host.parse() == Ok(to))
        });
        let gateway = network.status.gateway.as_ref().and_then(|gateway| gateway.node.as_ref());
        let owner = match to {
            IpAddr::V4(to) => floating_ip::node_addresses(self.state).remove(&to),
            IpAddr::V6(_) => None,
        };
        let is_gateway = gateway.is_some_and(|node| owner.as_deref() == Some(node.as_str()));
        let is_reserved = addressing::RESERVED.iter().any(|block| block.contains(to));
        (is_node || is_gateway || is_reserved).then(|| format!("guests may not connect to {to}"))
    }

    fn inbound(&self, from: IpAddr, to: &Object<Vm>) -> Path {
        let ports = self.ports(to);
        let entered = |port: &PortSpec, traffic: Traffic, reason: String| {
            let crossing = self.crossing(port, TrafficDirection::Ingress, external(from));
            (step("path", true, reason), vec![Crossing { traffic, ..crossing }])
        };
        for target in &ports {
            let uid = target.network_uid.to_string();
            let neighbours = object::indexed::<Port>(self.state, ATTACHED_INDEX, &uid);
            if let Some(source) = neighbours.iter().find(|it| it.spec.addresses().contains(&from)) {
                return self.direct(&source.spec, target, from.is_ipv6());
            }
            if target.host_address.is_none() || addressing::NODE_BLOCK.contains(from) {
                return entered(
                    target,
                    self.traffic,
                    format!("it is on network \"{}\"", target.network),
                );
            }
            let floating = object::indexed::<FloatingIp>(self.state, ATTACHED_INDEX, &uid);
            for floating in floating.iter().filter(|_| from.is_ipv4()) {
                if let Some(traffic) = self.translate(floating, &target.vm) {
                    if self.is_on_link(target, from) {
                        return blocked(format!(
                            "{from} is inside the subnet of network \"{}\", so the VM's replies \
                             do not leave it",
                            target.network
                        ));
                    }
                    let reason = format!("floating IP \"{}\" leads to the VM", floating.name());
                    return entered(target, traffic, reason);
                }
            }
        }
        blocked(format!("no floating IP leads this traffic to VM \"{}\"", to.name()))
    }

    /// Whether the port's guest takes the address for a neighbour on its IPv4 subnet.
    fn is_on_link(&self, port: &PortSpec, address: IpAddr) -> bool {
        let subnet = self.network(&port.network).and_then(|network| network.spec.subnet);
        subnet.is_some_and(|subnet| subnet.contains(address))
    }

    /// The traffic that reaches the VM through a floating IP, if any.
    fn translate(&self, floating: &Object<FloatingIp>, vm: &Name) -> Option<Traffic> {
        let forward = floating.spec.forwards.iter().find(|forward| {
            let protocol =
                if forward.protocol == Protocol::Udp { IpProtocol::Udp } else { IpProtocol::Tcp };
            (protocol, Some(forward.port)) == (self.traffic.protocol, self.traffic.port)
        });
        match forward {
            Some(forward) => (forward.vm == *vm)
                .then_some(Traffic { port: Some(forward.guest_port), ..self.traffic }),
            None => (floating.spec.vm.as_ref() == Some(vm)).then_some(self.traffic),
        }
    }
}
