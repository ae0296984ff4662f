//! The path from a VM to an address.

use std::net::IpAddr;

use novacron_model::compute::vm::Protocol;
use novacron_model::network::port::PortSpec;
use novacron_model::network::{ATTACHED_INDEX, addressing};
use novacron_model::{FloatingIp, Member, Name, Network, Node, Object, Port, Vm};
use novacron_store::{ReadExt, object};

use super::path::{Finder, Path, contains, default_port};
use super::traffic::NAT_NEEDS_ICMP_REQUEST;
use super::{Peer, Traffic};
use crate::network::egress;

const DNS_PORT: u16 = 53;

impl Finder<'_> {
    /// The path from a VM to an address, in the order of its routes: the VM itself, the networks of
    /// its NICs, the routed networks, and the gateway.
    pub fn outbound(&self, from: &Object<Vm>, to: IpAddr) -> Path {
        let ports = self.ports(from.meta.uid);
        if ports.iter().any(|port| port.addresses().contains(&to)) {
            return Path::through(Vec::new(), "it stays inside the VM".to_owned());
        }

        for source in &ports {
            let network = self.network(&source.network);
            if let Some(path) =
                network.and_then(|network| self.within_network(source, &network, to))
            {
                return path;
            }
        }

        // All other traffic follows the default route, through the first NIC. If that NIC has no
        // port, nothing filters its traffic, so the connection counts as passing.
        let Some(source) = default_port(&ports) else {
            let reason = format!(
                "the first NIC of VM \"{}\" is on no managed or filtered network",
                from.name()
            );
            return Path::through(Vec::new(), reason);
        };

        let routed = self.routed_networks(source);
        if let Some(path) =
            routed.iter().find_map(|network| self.within_network(source, network, to))
        {
            return path;
        }

        // Only a managed network has a subnet and a gateway.
        let path = match self.network(&source.network).filter(|own| own.spec.subnet.is_some()) {
            Some(network) => self.through_gateway(source, &network, to),
            None => path_out_of_network(source),
        };
        path.preceded_by(self.egress(source, Peer::at(to)))
    }

    /// The path from `source` to an address in `network`; `None` if the address is neither that of
    /// one of the network's ports nor in its subnets.
    fn within_network(
        &self,
        source: &PortSpec,
        network: &Object<Network>,
        to: IpAddr,
    ) -> Option<Path> {
        let ports = self.ports_on(network.meta.uid);
        if let Some(target) = ports.iter().find(|port| port.addresses().contains(&to)) {
            return Some(self.between_ports(source, target, Peer::of(target, to.is_ipv4())));
        }
        if !contains(network, to) {
            return None;
        }

        let name = network.name();
        let is_router = network.spec.subnet.is_some_and(|subnet| to == subnet.nth_v4(1))
            || network.spec.subnet6.is_some_and(|subnet| to == subnet.nth_v6(1));
        if is_router {
            return Some(self.path_to_router(source, network, to));
        }

        // No port owns the address, but guests may share it, as with VRRP. Any guest that is
        // allowed to use it may hold it at the moment, so each of them must be reachable.
        let others = ports.iter().filter(|port| port.allows(to) && port.vm_uid != source.vm_uid);
        let paths = others.map(|target| self.between_ports(source, target, Peer::at(to)));
        let combined = paths.reduce(|mut combined, mut next| {
            if !next.exists {
                return next;
            }

            // `crossings` lists the ports whose security groups must allow the traffic. The paths
            // differ only in the last one, which is the target's. A blocked path stays blocked.
            combined.crossings.extend(next.crossings.pop());
            combined
        });

        let missing = || Path::blocked(format!("no VM on network \"{name}\" has address {to}"));
        Some(combined.unwrap_or_else(missing))
    }

    fn path_to_router(&self, source: &PortSpec, network: &Object<Network>, to: IpAddr) -> Path {
        let reason = format!("{to} is the router of network \"{}\"", network.name());
        match self.traffic {
            // No security group applies to the network's own DNS.
            Traffic::Port(_, DNS_PORT) if network.meta.uid == source.network_uid => {
                Path::through(Vec::new(), reason)
            }
            Traffic::Icmp(_) => Path::through(vec![self.egress(source, Peer::at(to))], reason),
            _ => Path::blocked(format!("{reason}, which has no such service for the VM")),
        }
    }

    /// The path out of a managed network through its gateway node. The caller adds the step in
    /// which the traffic leaves the source's own port.
    fn through_gateway(&self, source: &PortSpec, network: &Object<Network>, to: IpAddr) -> Path {
        if to.is_ipv6() && network.spec.subnet6.is_none() {
            return Path::blocked(format!("network \"{}\" has no IPv6 subnet", network.name()));
        }
        // The firewall drops this, so that a guest cannot forge the tunnel traffic between nodes.
        if self.traffic == Traffic::Port(Protocol::Udp, addressing::VXLAN_PORT) {
            return Path::blocked("guests may not send VXLAN out of their network".to_owned());
        }
        if !self.traffic.can_pass_nat(to.is_ipv4()) {
            return Path::blocked(NAT_NEEDS_ICMP_REQUEST.to_owned());
        }

        if let Some(floating) = self.floating_ip(to) {
            let client = self.translated_source(source, network, &floating);
            return self.through_floating_ip(&floating, &client);
        }

        // The firewall keeps guests from the nodes. The reserved blocks include the loopback,
        // link-local and multicast addresses, and those used between nodes and guests.
        let forbidden = || Path::blocked(format!("guests may not connect to {to}"));
        let members = object::list::<Member>(self.state, None);
        let is_cluster_address =
            members.iter().any(|member| advertised_address(member) == Some(to));
        let is_reserved = addressing::RESERVED.iter().any(|block| block.contains(to));
        if is_cluster_address || is_reserved {
            return forbidden();
        }

        // The gateway node may have addresses besides its cluster address, on which guests reach
        // only port forwards. Any other destination is beyond what the check knows, and counts as
        // reachable.
        let has_destination_address = |name: &&Name| {
            let node = object::get::<Node>(self.state, None, name.as_str()).for_display();
            let report = node.and_then(|node| node.status.report);
            report.is_some_and(|report| report.addresses.iter().any(|own| to == *own))
        };
        match gateway(network).filter(has_destination_address) {
            Some(node) => self.through_gateway_forward(node, to).unwrap_or_else(forbidden),
            None if self.is_restricted(network, to) => {
                Path::blocked(format!("the cluster restricts the egress of guests to {to}"))
            }
            None => path_out_of_network(source),
        }
    }

    fn is_restricted(&self, network: &Object<Network>, to: IpAddr) -> bool {
        let port = match self.traffic {
            Traffic::Port(protocol, port) => Some((protocol, port)),
            Traffic::Icmp(_) | Traffic::Other(_) => None,
        };
        gateway(network).is_some_and(|node| egress::is_blocked(self.state, node.as_str(), to, port))
    }

    /// Only the project's own port forwards are known to its members.
    fn through_gateway_forward(&self, gateway: &Name, to: IpAddr) -> Option<Path> {
        let ports = object::list::<Port>(self.state, Some(self.project));
        let mut local =
            ports.iter().filter(|port| port.status.binding.node.as_ref() == Some(gateway));
        local.find_map(|port| {
            self.through_forward(port, |address| address.is_unspecified() || address == to)
        })
    }

    /// A guest as the target of a floating IP sees it.
    fn translated_source(
        &self,
        source: &PortSpec,
        network: &Object<Network>,
        floating: &Object<FloatingIp>,
    ) -> Peer {
        let uid = network.meta.uid.to_string();
        let attached = object::indexed::<FloatingIp>(self.state, ATTACHED_INDEX, &uid);
        let own = attached.iter().find(|own| own.spec.vm.as_ref() == Some(&source.vm));

        let binding = floating.status.binding.as_ref();
        let target = binding.and_then(|binding| self.network(&binding.network));
        let is_same_gateway = target.is_some_and(|target| gateway(&target) == gateway(network));

        let address = if let Some(own) = own {
            own.spec.address.map(IpAddr::V4)
        } else if is_same_gateway {
            floating.spec.address.map(IpAddr::V4)
        } else {
            let member = gateway(network).and_then(|node| self.member(node));
            member.as_ref().and_then(advertised_address)
        };
        Peer { address, groups: Vec::new() }
    }

    pub fn member(&self, node: &Name) -> Option<Object<Member>> {
        object::get(self.state, None, node.as_str()).for_display()
    }
}

fn path_out_of_network(source: &PortSpec) -> Path {
    Path::through(Vec::new(), format!("it leaves network \"{}\"", source.network))
}

fn gateway(network: &Object<Network>) -> Option<&Name> {
    network.status.gateway.as_ref()?.node.as_ref()
}

fn advertised_address(member: &Object<Member>) -> Option<IpAddr> {
    member.spec.address.rsplit_once(':')?.0.parse().ok()
}
