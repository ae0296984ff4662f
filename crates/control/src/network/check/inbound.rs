//! The path from an address to a VM, and through a floating IP or a port forward.

use std::net::IpAddr;

use novacron_model::network::floating_ip::FloatingIpBinding;
use novacron_model::network::port::PortSpec;
use novacron_model::network::{ATTACHED_INDEX, addressing};
use novacron_model::{FloatingIp, Name, Object, Port, Vm};
use novacron_store::object;

use super::path::{Finder, Path, contains, replies_elsewhere};
use super::traffic::NAT_NEEDS_ICMP_REQUEST;
use super::{Crossing, Peer, Traffic};
use crate::events::display_ref;
use crate::network::port;

impl Finder<'_> {
    pub fn inbound(&self, from: IpAddr, to: &Object<Vm>) -> Path {
        let ports = port::of_vm(self.state, to.meta.uid);
        let found = ports.iter().find_map(|port| self.path_to_port(from, port));
        found.unwrap_or_else(|| {
            let name = to.name();
            Path::blocked(format!("no floating IP or forward leads this traffic to VM \"{name}\""))
        })
    }

    /// The path from an address to the port of one of a VM's NICs; `None` if nothing leads there.
    fn path_to_port(&self, from: IpAddr, port: &Object<Port>) -> Option<Path> {
        let target = &port.spec;
        if let Some(path) = self.path_from_guest(from, target) {
            return Some(path);
        }

        // Any client reaches a port on a bridge network directly. A port on a managed network, the
        // only kind with a `host_address`, is reached directly only by nodes, whose source
        // addresses are in `NODE_BLOCK`.
        let is_managed = target.host_address.is_some();
        if !is_managed || addressing::NODE_BLOCK.contains(from) {
            let reason = format!("it is on network \"{}\"", target.network);
            return Some(Path::through(vec![self.ingress(target, Peer::at(from))], reason));
        }

        // Floating IPs and port forwards carry only IPv4.
        if from.is_ipv6() {
            return None;
        }

        let uid = target.network_uid.to_string();
        let attached = object::indexed::<FloatingIp>(self.state, ATTACHED_INDEX, &uid);
        let leads_here = |floating: &&Object<FloatingIp>| {
            self.receivers(floating).iter().any(|(port, _)| port == target)
        };
        if let Some(floating) = attached.iter().find(leads_here) {
            return Some(self.through_floating_ip(floating, &Peer::at(from)));
        }

        // A forward on a loopback address serves only clients on the node itself.
        self.through_forward(port, |address| from.is_loopback() || !address.is_loopback())
    }

    /// The path to `target` from the guest that uses the address `from`; `None` if no guest on the
    /// target's network or on a routed one does.
    fn path_from_guest(&self, from: IpAddr, target: &PortSpec) -> Option<Path> {
        let mut guests = self.ports_on(target.network_uid);
        for network in self.routed_networks(target) {
            guests.extend(self.ports_on(network.meta.uid));
        }

        let destination = Peer::of(target, from.is_ipv4());
        if let Some(source) = guests.iter().find(|guest| guest.addresses().contains(&from)) {
            return Some(self.between_ports(source, target, destination));
        }

        // No guest owns the address, but it may be a virtual one that guests share, as with VRRP.
        // The first other VM that is allowed to use it stands for the sender.
        let has_virtual_address = |guest: &&PortSpec| {
            guest.allows(from)
                && guest.vm_uid != target.vm_uid
                && self.network(&guest.network).is_some_and(|network| contains(&network, from))
        };
        let source = guests.iter().find(has_virtual_address)?;

        // The target sees the virtual address, which belongs to no security group. The last
        // crossing is the one that enters the target; a blocked path has none.
        let mut path = self.between_ports(source, target, destination);
        if let Some(ingress) = path.crossings.last_mut() {
            ingress.peer = Peer::at(from);
        }
        Some(path)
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

        // The guest sees its node as the client.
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

    /// The path from a client to the VMs that a floating IP leads to, or to its holder: an object,
    /// such as a load balancer, that has reserved the address.
    pub fn through_floating_ip(&self, floating: &Object<FloatingIp>, client: &Peer) -> Path {
        let subject = format!("floating IP \"{}\"", floating.name());
        if !client.is_ipv4() {
            return Path::blocked(format!("{subject} is an IPv4 address"));
        }
        if !self.traffic.can_pass_nat(client.is_ipv4()) {
            return Path::blocked(NAT_NEEDS_ICMP_REQUEST.to_owned());
        }

        // A holder listens on the node itself, so no security group applies.
        if let Some(holder) = &floating.status.holder {
            let reason = format!("{subject} belongs to {}", display_ref(&holder.object));
            return match self.traffic {
                Traffic::Port(_, port_number) if holder.ports.contains(&port_number) => {
                    Path::through(Vec::new(), reason)
                }
                Traffic::Icmp(_) => Path::through(Vec::new(), reason),
                _ => Path::blocked(format!("{reason}, which does not listen for this traffic")),
            };
        }

        // Each receiver is the port of a VM's NIC, with the traffic as it arrives there.
        let receivers = self.receivers(floating);
        let Some((first, _)) = receivers.first() else {
            return Path::blocked(format!("{subject} leads this traffic to no VM"));
        };

        // Replies must return through the gateway. They do so only by the first NIC's default
        // route, and only to a client outside the subnets that the guest reaches directly.
        if let Some((secondary, _)) = receivers.iter().find(|(port, _)| port.nic != 0) {
            return Path::blocked(replies_elsewhere(secondary));
        }
        // All receivers are on one network, so the first stands for all.
        let own = self.network(&first.network);
        let mut direct_networks = own.into_iter().chain(self.routed_networks(first));
        if let Some(from) = client.address
            && let Some(network) = direct_networks.find(|network| contains(network, from))
        {
            return Path::blocked(format!(
                "{from} is inside the subnet of network \"{}\", so the VM's replies do not leave it",
                network.name()
            ));
        }

        // Several receivers share a virtual address. Any of them may use it at the moment, so each
        // must accept the traffic.
        let enter = |(port, traffic): &(PortSpec, Traffic)| Crossing {
            traffic: *traffic,
            ..self.ingress(port, client.clone())
        };
        let crossings = receivers.iter().map(enter).collect();
        let destination = if receivers.len() == 1 { "the VM" } else { "a virtual address" };
        Path::through(crossings, format!("{subject} leads to {destination}"))
    }

    /// The ports that may receive the traffic from a floating IP, and the traffic as they see it.
    fn receivers(&self, floating: &Object<FloatingIp>) -> Vec<(PortSpec, Traffic)> {
        let Some(binding) = &floating.status.binding else { return Vec::new() };
        let spec = &floating.spec;
        let mut ports = self.ports_on(binding.network_uid);
        let mut traffic = self.traffic;

        // A forward takes precedence over the virtual address and the attached VM.
        let forward = spec
            .forwards
            .iter()
            .find(|forward| traffic == Traffic::Port(forward.protocol, forward.port));
        if let Some(forward) = forward {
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
