//! The path from an address to a VM, and through a floating IP or a port forward.

use std::net::IpAddr;

use novacron_model::network::floating_ip::FloatingIpBinding;
use novacron_model::network::port::PortSpec;
use novacron_model::network::{ATTACHED_INDEX, addressing};
use novacron_model::{FloatingIp, Name, Object, Port, Vm};
use novacron_store::object;

use super::path::{Finder, Path, contains, replies_elsewhere};
use super::traffic::ONLY_REQUESTS;
use super::{Crossing, Peer, Traffic};
use crate::events::display_ref;
use crate::network::port;

impl Finder<'_> {
    pub fn inbound(&self, from: IpAddr, to: &Object<Vm>) -> Path {
        let ports = port::of_vm(self.state, to.meta.uid);
        let found = ports.iter().find_map(|port| self.entering(from, port));
        found.unwrap_or_else(|| {
            let name = to.name();
            Path::blocked(format!("no floating IP or forward leads this traffic to VM \"{name}\""))
        })
    }

    fn entering(&self, from: IpAddr, port: &Object<Port>) -> Option<Path> {
        let target = &port.spec;
        let routed = self.routed_networks(target).into_iter().map(|network| network.meta.uid);
        let networks = [target.network_uid].into_iter().chain(routed);
        let guests: Vec<PortSpec> = networks.flat_map(|uid| self.ports_on(uid)).collect();
        let destination = || Peer::of(target, from.is_ipv4());
        if let Some(source) = guests.iter().find(|guest| guest.addresses().contains(&from)) {
            return Some(self.internal(source, target, destination()));
        }
        let has_virtually = |guest: &&PortSpec| {
            guest.allows(from)
                && guest.vm_uid != target.vm_uid
                && self.network(&guest.network).is_some_and(|network| contains(&network, from))
        };
        if let Some(source) = guests.iter().find(has_virtually) {
            let mut path = self.internal(source, target, destination());
            if let Some(ingress) = path.crossings.last_mut() {
                ingress.peer = Peer::at(from);
            }
            return Some(path);
        }
        if target.host_address.is_none() || addressing::NODE_BLOCK.contains(from) {
            let reason = format!("it is on network \"{}\"", target.network);
            return Some(Path::through(vec![self.ingress(target, Peer::at(from))], reason));
        }
        if from.is_ipv6() {
            return None;
        }
        let uid = target.network_uid.to_string();
        let attached = object::indexed::<FloatingIp>(self.state, ATTACHED_INDEX, &uid);
        let leads_here = |floating: &&Object<FloatingIp>| {
            self.receivers(floating).iter().any(|(port, _)| port == target)
        };
        match attached.iter().find(leads_here) {
            Some(floating) => Some(self.through_floating_ip(floating, &Peer::at(from))),
            None => {
                self.through_forward(port, |address| from.is_loopback() || !address.is_loopback())
            }
        }
    }

    /// The path through a port forward of a managed port whose host address is accepted.
    pub fn through_forward(
        &self,
        port: &Object<Port>,
        accepts: impl Fn(IpAddr) -> bool,
    ) -> Option<Path> {
        let forward = port.spec.forwards.iter().find(|forward| {
            self.traffic == Traffic::Port(forward.protocol, forward.host)
                && accepts(forward.address)
        })?;
        let node = port.status.binding.node.as_ref()?;
        let number = self.member(node).map_or(0, |member| member.spec.number);
        let crossing = Crossing {
            traffic: Traffic::Port(forward.protocol, forward.guest),
            ..self.ingress(&port.spec, Peer::at(addressing::node_address(number)))
        };
        let vm = &port.spec.vm;
        let reason = format!("port {} of its node is forwarded to VM \"{vm}\"", forward.host);
        Some(Path::through(vec![crossing], reason))
    }

    /// The project's floating IP with this address.
    pub fn floating_ip(&self, address: IpAddr) -> Option<Object<FloatingIp>> {
        let all = object::list::<FloatingIp>(self.state, Some(self.project));
        all.into_iter().find(|floating| floating.spec.address.is_some_and(|own| address == own))
    }

    pub fn through_floating_ip(&self, floating: &Object<FloatingIp>, client: &Peer) -> Path {
        let subject = format!("floating IP \"{}\"", floating.name());
        if !client.is_ipv4() {
            return Path::blocked(format!("{subject} is an IPv4 address"));
        }
        if !self.traffic.can_be_translated(true) {
            return Path::blocked(ONLY_REQUESTS.to_owned());
        }
        if let Some(holder) = &floating.status.holder {
            let reason = format!("{subject} belongs to {}", display_ref(&holder.object));
            return match self.traffic {
                Traffic::Port(_, port) if holder.ports.contains(&port) => {
                    Path::through(Vec::new(), reason)
                }
                Traffic::Icmp(_) => Path::through(Vec::new(), reason),
                _ => Path::blocked(format!("{reason}, which does not listen for this traffic")),
            };
        }
        let receivers = self.receivers(floating);
        let Some((first, _)) = receivers.first() else {
            return Path::blocked(format!("{subject} leads this traffic to no VM"));
        };
        if let Some((later, _)) = receivers.iter().find(|(port, _)| port.nic != 0) {
            return Path::blocked(replies_elsewhere(later));
        }
        let own = self.network(&first.network);
        let mut inside = own.into_iter().chain(self.routed_networks(first));
        if let Some(from) = client.address
            && let Some(network) = inside.find(|network| contains(network, from))
        {
            return Path::blocked(format!(
                "{from} is inside the subnet of network \"{}\", so the VM's replies do not leave it",
                network.name()
            ));
        }
        let enter = |(port, traffic): &(PortSpec, Traffic)| Crossing {
            traffic: *traffic,
            ..self.ingress(port, client.clone())
        };
        let reason = if receivers.len() == 1 { "the VM" } else { "a virtual address" };
        Path::through(receivers.iter().map(enter).collect(), format!("{subject} leads to {reason}"))
    }

    /// The ports that may receive the traffic from a floating IP, and the traffic as they see it.
    fn receivers(&self, floating: &Object<FloatingIp>) -> Vec<(PortSpec, Traffic)> {
        let Some(binding) = &floating.status.binding else { return Vec::new() };
        let spec = &floating.spec;
        let mut ports = self.ports_on(binding.network_uid);
        let mut forwards = spec.forwards.iter();
        let mut traffic = self.traffic;
        if let Some(forward) =
            forwards.find(|forward| traffic == Traffic::Port(forward.protocol, forward.port))
        {
            ports.retain(|port| is_target(binding, &forward.vm, port));
            traffic = Traffic::Port(forward.protocol, forward.guest_port);
        } else if let Some(target) = &spec.virtual_address {
            ports.retain(|port| port.allows(target.address) || port.ipv4 == Some(target.address));
        } else {
            ports.retain(|port| spec.vm.as_ref().is_some_and(|vm| is_target(binding, vm, port)));
        }
        ports.into_iter().map(|port| (port, traffic)).collect()
    }
}

fn is_target(binding: &FloatingIpBinding, vm: &Name, port: &PortSpec) -> bool {
    binding.target(vm).is_some_and(|target| port.host_address == Some(target.host_address))
}
