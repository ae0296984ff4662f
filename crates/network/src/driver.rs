//! The `NetworkDriver` trait, and the desired network state of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4, TcpListener, UdpSocket};

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::compute::vm::Protocol;
use novacron_model::network::Cidr;
use novacron_model::network::address_pool::AddressRange;
use novacron_model::network::egress::Blocklist;
use novacron_model::network::host_ports::PortRange;
use novacron_model::network::port::PortSpec;
use novacron_model::network::security_group::SecurityRule;
use novacron_model::network::wireguard::PublicKey;
use novacron_model::{Error, Name, Result};
use uuid::Uuid;

use crate::linux::{VXLAN_PORT, own_addresses};
use crate::uplinks::{HostUplinks, LinkMonitor};

/// Builds a node's data path. The data path keeps forwarding when the driver is gone, and a new
/// driver adopts it.
#[async_trait]
pub trait NetworkDriver: Send + Sync + 'static {
    /// Checks that this node has the privileges and programs for networks with ports.
    fn check(&self) -> Result<()>;

    /// Whether this node can keep its guests from forging VXLAN packets.
    fn can_filter(&self) -> bool {
        true
    }

    /// The node's IPv4 addresses that an address pool could contain, sorted and without its
    /// floating IPs. Empty if they cannot be read.
    async fn node_addresses(&self) -> Vec<Ipv4Addr>;

    /// The names of the host's bridges, sorted. Empty if they cannot be read.
    async fn host_bridges(&self) -> Vec<String> {
        Vec::new()
    }

    /// Absent if the host's links cannot be changed.
    fn uplinks(&self) -> Option<&HostUplinks> {
        None
    }

    /// Absent if the host's links cannot be read.
    fn link_monitor(&self) -> Option<&dyn LinkMonitor> {
        Some(self.uplinks()?)
    }

    /// The host's addresses and routes.
    async fn routing(&self) -> Result<HostRouting> {
        Ok(HostRouting::default())
    }

    /// Yields soon after the host's routes have changed.
    fn route_changes(&self) -> BoxStream<'static, ()> {
        Box::pin(futures::stream::pending())
    }

    /// Makes the data path match `desired`, and removes networks that it does not list. Idempotent.
    /// With `repair`, it also rewrites the parts that it believes to be current.
    async fn apply(&self, desired: NodeNetworks, repair: bool) -> Failures;

    /// Yields soon after any program has changed one of NovaCron's nftables tables on the host.
    fn ruleset_changes(&self) -> BoxStream<'static, ()> {
        Box::pin(futures::stream::pending())
    }

    /// Restores the host's table of the last [`Self::apply`], if it has been changed or removed.
    async fn restore_ruleset(&self) -> Result<()> {
        Ok(())
    }

    /// Tests what the last [`Self::apply`] has set up for managed networks. It takes seconds if
    /// packets are dropped, and sends none off the host. `None` if there is nothing to test.
    async fn inspect(&self) -> Option<Inspection> {
        None
    }

    /// Whether this node has the privileges and programs for [`NodeNetworks::encryption`].
    async fn supports_wireguard(&self) -> bool {
        false
    }

    /// The state of the tunnels after the last [`Self::apply`].
    async fn tunnels(&self) -> Tunnels {
        Tunnels::default()
    }

    /// Whether [`NodeNetworks::has_user_mode_guests`] is needed, because guests run as root.
    fn guests_are_root(&self) -> bool {
        false
    }
}

/// What a node offers the guests of its managed networks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inspection {
    /// Why they have no outbound traffic or no DNS. Tenants see it, so it names no address.
    pub problem: Option<String>,
    /// The MTU of the link with the default route, if there is one.
    pub default_route_mtu: Option<u32>,
    /// The MTU of the link to the other nodes, if there are any.
    pub underlay_mtu: Option<u32>,
    /// The networks that the node has routes to.
    pub host_networks: Vec<Cidr>,
}

/// The parts of the desired state that are not in effect.
#[derive(Debug, Clone, Default)]
pub struct Failures {
    /// The rules and addresses of the node itself.
    pub host: Option<Error>,
    /// The WireGuard tunnels. The traffic that they should carry is dropped.
    pub encryption: Option<Error>,
    pub networks: BTreeMap<Uuid, Error>,
}

impl Failures {
    pub fn is_empty(&self) -> bool {
        self.host.is_none() && self.encryption.is_none() && self.networks.is_empty()
    }
}

/// The driver of simulated nodes, whose guests send no packets.
#[derive(Debug, Clone, Copy)]
pub struct SimulatedNetworks;

#[async_trait]
impl NetworkDriver for SimulatedNetworks {
    fn check(&self) -> Result<()> {
        Ok(())
    }

    async fn node_addresses(&self) -> Vec<Ipv4Addr> {
        Vec::new()
    }

    async fn apply(&self, _desired: NodeNetworks, _repair: bool) -> Failures {
        Failures::default()
    }
}

/// The desired network state of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeNetworks {
    pub networks: Vec<NetworkConfig>,
    /// The networks to leave as they are, because guests may be running on them.
    pub unreadable: Vec<UnreadableNetwork>,
    /// The underlay addresses of all cluster members.
    pub members: BTreeSet<Ipv4Addr>,
    /// Those of `members` from which no VXLAN packet is accepted.
    pub excluded: BTreeSet<Ipv4Addr>,
    pub replication: ReplicationPorts,
    /// If present, VXLAN and replication traffic is exchanged only with these nodes, encrypted.
    pub encryption: Option<Vec<TunnelPeer>>,
    /// The cluster has a managed network.
    pub has_managed_networks: bool,
    /// The underlay addresses of the other members, if a managed network exists.
    pub peers: BTreeSet<Ipv4Addr>,
    /// A guest with a user-mode NIC may run. It connects to other hosts from its own process.
    pub has_user_mode_guests: bool,
    /// Other nodes may have managed networks, and so accept VXLAN packets from this one.
    pub has_vxlan_peers: bool,
    /// Translations of the floating IPs that this node is the gateway for.
    pub floating: Vec<Translation>,
    /// Translations of this node's own ports.
    pub forwards: Vec<Translation>,
    /// Floating IPs that processes of this node listen on, with their ports.
    pub held: BTreeMap<Ipv4Addr, Vec<u16>>,
    /// The tenants' guests on user-mode networks. They must not connect to the node's loopback
    /// addresses, and `egress` applies to them.
    pub confined: Vec<TenantGuest>,
    /// If present, it limits the outbound connections of managed networks and of `confined`.
    pub egress: Option<Egress>,
}

/// A tenant's guest that connects from a process on the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TenantGuest {
    pub uid: Uuid,
    pub is_container: bool,
    /// The same process connects to disks on Ceph.
    pub uses_ceph: bool,
}

/// Where guests may connect through the node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Egress {
    /// The links by which they may leave.
    pub links: LinkNames,
    /// The node's addresses on its other links.
    pub closed_addresses: Vec<IpAddr>,
    /// The node's DNS servers, which user-mode networks need on any link.
    pub resolvers: Vec<IpAddr>,
    pub blocklist: Blocklist,
    /// The TCP ports that are closed on all addresses but `floating_ranges`.
    pub ceph_ports: Vec<PortRange>,
    /// The addresses that are open on any link.
    pub floating_ranges: Vec<AddressRange>,
}

/// Links of the host, for each address family.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LinkNames {
    pub ipv4: BTreeSet<String>,
    pub ipv6: BTreeSet<String>,
}

impl LinkNames {
    pub fn for_address(&self, address: IpAddr) -> &BTreeSet<String> {
        if address.is_ipv4() { &self.ipv4 } else { &self.ipv6 }
    }
}

/// The host's own network configuration. Each address and route has the name of its link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostRouting {
    /// The links that lead to the internet.
    pub default_links: LinkNames,
    pub addresses: Vec<(IpAddr, String)>,
    pub routes: Vec<(Cidr, String)>,
    pub resolvers: Vec<IpAddr>,
}

/// A network whose stored object cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnreadableNetwork {
    /// `None` if the UID is unreadable too.
    pub uid: Option<Uuid>,
    /// Its [`Overlay::number`], by which the node's rules filter its VXLAN packets.
    pub number: Option<u16>,
}

impl UnreadableNetwork {
    /// Whether this may be the network with that UID.
    pub fn may_be(&self, uid: Uuid) -> bool {
        self.uid.is_none_or(|own| own == uid)
    }
}

/// Another node, as a WireGuard peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelPeer {
    /// Traffic for a node that has not published a key is dropped.
    pub key: Option<PublicKey>,
    pub address: Ipv4Addr,
    /// Present if this node replicates volumes with it over the data network.
    pub data_address: Option<Ipv4Addr>,
}

/// This node's end of the encrypted overlay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tunnels {
    pub public_key: Option<PublicKey>,
    /// The peers that have not completed a handshake in time, as of the last repair.
    pub without_handshake: BTreeSet<SocketAddrV4>,
    /// The peers that have a session, as of the last repair.
    pub with_handshake: BTreeSet<SocketAddrV4>,
}

/// The TCP connections of the node's replicated volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicationPorts {
    /// The ports on which this node listens, each with the only peer that may connect to it.
    pub inbound: BTreeSet<(Ipv4Addr, u16)>,
    /// All ports on which this node listens, also those without a peer.
    pub own: BTreeSet<u16>,
    /// Where the peers listen.
    pub outbound: BTreeSet<(Ipv4Addr, u16)>,
}

/// A destination NAT to the host address of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Translation {
    /// The unspecified address stands for all addresses of the node.
    pub address: Ipv4Addr,
    /// The protocol, the external port and the guest's port; `None` translates all traffic, in
    /// both directions.
    pub port: Option<(Protocol, u16, u16)>,
    pub target: Ipv4Addr,
}

impl Translation {
    /// Checks that the address is one of the node's, and that no process listens on the port.
    pub fn check_free(&self) -> Result<()> {
        let Some((protocol, port, _)) = self.port else { return Ok(()) };
        let bind = |address: Ipv4Addr| match protocol {
            Protocol::Tcp => TcpListener::bind((address, port)).map(drop),
            Protocol::Udp if port == VXLAN_PORT => Err(ErrorKind::AddrInUse.into()),
            Protocol::Udp => UdpSocket::bind((address, port)).map(drop),
        };

        let mut bound = bind(self.address);
        // A load balancer may have the port on a floating IP, which forwards leave alone.
        if bound.is_err() && self.address.is_unspecified() {
            bound = own_addresses()?.into_iter().chain([Ipv4Addr::LOCALHOST]).try_for_each(bind);
        }

        bound.map_err(|error| {
            Error::conflict(format!("port {port} on {} cannot be forwarded: {error}", self.address))
                .hint("forward another port")
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConfig {
    pub uid: Uuid,
    pub name: Name,
    /// Whether spoofing is blocked and security groups apply.
    pub filtered: bool,
    pub transport: Transport,
    /// The ports on all nodes.
    pub ports: Vec<PortConfig>,
    /// The ports of the networks in [`Overlay::linked`].
    pub routed_ports: Vec<PortConfig>,
    /// The rules of the security groups of this node's ports, and of ports with allowed addresses.
    pub groups: BTreeMap<Name, Vec<SecurityRule>>,
    /// The driver fills this in.
    pub host: HostAddresses,
    /// The largest VXLAN packet that WireGuard sends without fragments, while the overlay is
    /// encrypted. The driver fills this in.
    pub tunnel_payload: Option<u32>,
}

/// The node's own addresses, which a network's router keeps its guests from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostAddresses {
    pub addresses: Vec<Ipv4Addr>,
    /// The port forwards on those addresses, which guests may use as any other client does.
    pub forwards: Vec<Translation>,
}

impl NetworkConfig {
    pub fn overlay(&self) -> Option<&Overlay> {
        match &self.transport {
            Transport::Overlay(overlay) => Some(overlay),
            Transport::Bridge { .. } => None,
        }
    }

    pub fn local_ports(&self) -> impl Iterator<Item = &PortConfig> {
        self.ports.iter().filter(|port| port.is_local)
    }
}

/// The connection of a network's ports to those on other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Transport {
    Overlay(Overlay),
    /// The operator's bridge, or that of an uplink.
    Bridge {
        bridge: String,
        vlan: Option<u16>,
        /// The addresses that guests may use if the network is filtered.
        guest_addresses: Vec<Cidr>,
    },
}

/// The VXLAN overlay and the router of a managed network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlay {
    pub number: u16,
    pub subnet: Cidr,
    pub subnet6: Option<Cidr>,
    pub mtu: u32,
    /// This node's address on the router link.
    pub node: Ipv4Addr,
    /// The gateway's address on the router link; `None` if this node translates outbound traffic.
    pub gateway: Option<Ipv4Addr>,
    /// The underlay addresses of the other nodes, by their addresses on the router link.
    pub peers: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// This node's underlay address; `None` while it has no peers to advertise one to.
    pub underlay: Option<Ipv4Addr>,
    /// Guests cannot open connections to the outside.
    pub is_isolated: bool,
    /// The DNS servers that guests are told to use instead of the router.
    pub dns_servers: Vec<IpAddr>,
    /// The guests' DNS search list.
    pub search: Vec<String>,
    /// The other networks of its router.
    pub routed: Vec<RoutedNetwork>,
    /// This node has a port on a network of the router, and so has all of them.
    pub is_routing: bool,
}

impl Overlay {
    /// The networks that this one has links to on this node.
    pub fn linked(&self) -> &[RoutedNetwork] {
        if self.is_routing { &self.routed } else { &[] }
    }

    /// The IPv4 subnets in which the router looks for guests: its own and the routed ones.
    pub fn subnets(&self) -> Vec<Cidr> {
        [self.subnet].into_iter().chain(self.routed.iter().map(|routed| routed.subnet)).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutedNetwork {
    pub uid: Uuid,
    pub name: Name,
    pub number: u16,
    pub subnet: Cidr,
    pub subnet6: Option<Cidr>,
}

impl RoutedNetwork {
    /// Its subnets that the guests of another network can reach.
    pub fn subnets(&self, from: &Overlay) -> impl Iterator<Item = Cidr> + use<> {
        [self.subnet].into_iter().chain(self.subnet6.filter(|_| from.subnet6.is_some()))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortConfig {
    pub spec: PortSpec,
    /// The guest is on this node, or migrates to it.
    pub is_local: bool,
    /// The underlay addresses of the other nodes that have the guest; two during a migration.
    pub remote: Vec<Ipv4Addr>,
    /// The guest may have TCP connections that this node has not seen.
    pub migrated: bool,
    /// An earlier NIC of the VM is on a managed network. That one has the default route and the
    /// floating IPs.
    pub is_secondary: bool,
}
