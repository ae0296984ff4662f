//! Computes a node's desired network state from the store.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use novacron_model::compute::vm::{Disk, Nic, Run, VmState};
use novacron_model::network::routing::{
    GATEWAY, NetworkGateway, SEGMENT, Segment, UNDERLAY, UnderlayNode,
};
use novacron_model::network::security_group::SecurityRule;
use novacron_model::network::{self, ATTACHED_INDEX, Cidr, NetworkKind, PORT_VM_INDEX, addressing};
use novacron_model::storage::pool::PoolKind;
use novacron_model::tenancy::{organization, project};
use novacron_model::{
    FloatingIp, Kind, Meta, Name, Network, Object, Pool, Port, Result, SecurityGroup, Vm, Volume,
    key,
};
use novacron_network::driver::{
    HostAddresses, NetworkConfig, NodeNetworks, Overlay, PortConfig, RoutedNetwork, TenantGuest,
    Translation, Transport, UnreadableNetwork,
};
use novacron_store::{Key, ReadExt, Snapshot, object};
use serde::Deserialize;
use serde_json::Value;
use uuid::Uuid;

use crate::node::project_of;

/// The IPv4 addresses of members, by the `HOST:PORT` that they advertise.
pub(super) type Resolved = BTreeMap<String, Ipv4Addr>;

/// The cluster members, as every managed network lists them.
pub(super) fn underlay(state: &Snapshot, network_key: &Key) -> Vec<UnderlayNode> {
    object::section(state, network_key.as_str(), UNDERLAY).skip_undecodable().unwrap_or_default()
}

/// Whether the cluster has a managed network and other nodes. A worker may see only the network's
/// number, and no members.
pub(super) fn has_vxlan_peers(state: &Snapshot) -> bool {
    let prefix = key::prefix::<Network>(None);
    let mut numbers =
        state.scan(&prefix, &prefix).filter(|record| record.key.section() == Some(SEGMENT));
    numbers.any(|record| underlay(state, &Key::new(record.key.object_key())).len() != 1)
}

/// Whether the cluster has a managed network. A worker may see only its number.
pub(super) fn has_managed_networks(state: &Snapshot) -> bool {
    let prefix = key::prefix::<Network>(None);
    state.scan(&prefix, &prefix).any(|record| record.key.section() == Some(SEGMENT))
}

/// Whether a guest with a user-mode NIC may run on the node. A running guest keeps such a NIC after
/// its spec has changed.
pub(super) fn has_user_mode_guests(state: &Snapshot, node: &Name) -> bool {
    assigned_vms(state, node).any(|vm_key| {
        // A VM that cannot be read may have such a NIC.
        let Ok(Some(vm)) = object::by_key::<Vm>(state, vm_key.as_str()) else { return true };
        !vm.spec.driver.is_container() && runs_in_user_mode(state, &vm_key, &vm)
    })
}

/// Whether a VM is to run or still has a process, with a NIC that may be on a `user` network.
fn runs_in_user_mode(state: &Snapshot, vm_key: &Key, vm: &Object<Vm>) -> bool {
    let running = vm.status.runtime.iter().flat_map(|runtime| &runtime.hardware);
    let mut nics = vm.spec.nics.iter().flatten().chain(running.flat_map(|hardware| &hardware.nics));
    (vm.spec.run != Run::Stopped || has_process(vm))
        && nics.any(|nic| may_be_user_mode(state, vm_key, nic))
}

/// Whether a NIC is on a `user` network, or its network is unknown.
fn may_be_user_mode(state: &Snapshot, vm_key: &Key, nic: &Nic) -> bool {
    let Some(name) = &nic.network else { return true };
    let Ok(project) = project_of(vm_key) else { return true };
    match object::get::<Network>(state, Some(project), name.as_str()) {
        Ok(Some(network)) => network.spec.kind == NetworkKind::User,
        Ok(None) | Err(_) => true,
    }
}

fn assigned_vms(state: &Snapshot, node: &Name) -> impl Iterator<Item = Key> {
    let assigned = state.indexed(key::NODE_INDEX, node.as_str(), "");
    assigned.into_iter().filter(|key| key.as_str().split('/').next() == Some(Vm::KIND))
}

fn has_process(vm: &Object<Vm>) -> bool {
    let runtime = vm.status.runtime.as_ref();
    runtime.is_some_and(|runtime| !matches!(runtime.state, VmState::Stopped | VmState::Failed))
}

/// The networks, floating IPs and confined guests that a node must have. The caller fills in
/// `replication`, `encryption`, `egress` and [`NodeNetworks::has_user_mode_guests`].
pub(super) fn node_networks(state: &Snapshot, node: &Name, resolved: &Resolved) -> NodeNetworks {
    let mut desired = NodeNetworks {
        has_managed_networks: has_managed_networks(state),
        has_vxlan_peers: has_vxlan_peers(state),
        ..NodeNetworks::default()
    };

    for network_key in super::network_keys(state) {
        let builder = Builder { state, node, resolved, network_key: &network_key };
        if let Err(error) = builder.add(&mut desired) {
            tracing::warn!(%network_key, %error, "cannot read the network");
            // The driver leaves such a network as it is, because guests may be running on it.
            builder.add_unreadable(&mut desired);
        }
    }

    // A floating IP is held by a node on which a process, such as a load balancer, listens on it.
    for floating in object::list::<FloatingIp>(state, None) {
        if let Some(holder) = floating.status.holder
            && holder.node.as_ref() == Some(node)
            && let Some(address) = floating.spec.address
        {
            desired.held.insert(address, holder.ports);
        }
    }

    desired.confined =
        assigned_vms(state, node).filter_map(|key| confined_guest(state, &key)).collect();
    desired
}

/// The guest of a tenant's VM, if it may run with a user-mode NIC. One that is told to stop stays
/// confined until its process has ended.
fn confined_guest(state: &Snapshot, vm_key: &Key) -> Option<TenantGuest> {
    let MetaOnly { meta } = state.read(vm_key.as_str()).skip_undecodable()?;
    if !is_confined(&meta) {
        return None;
    }

    // A VM that cannot be read may run, and may have any NIC and any disk.
    let Ok(Some(vm)) = object::by_key::<Vm>(state, vm_key.as_str()) else {
        let uses_ceph = may_have_ceph_pool(state);
        return Some(TenantGuest { uid: meta.uid, is_container: false, uses_ceph });
    };

    runs_in_user_mode(state, vm_key, &vm).then(|| {
        let is_container = vm.spec.driver.is_container();
        let running = vm.status.runtime.iter().flat_map(|runtime| &runtime.hardware);
        let mut disks = vm.spec.disks.iter().chain(running.flat_map(|hardware| &hardware.disks));
        let uses_ceph = !is_container && disks.any(|disk| is_on_ceph(state, vm_key, disk));
        TenantGuest { uid: meta.uid, is_container, uses_ceph }
    })
}

/// A volume or pool that cannot be read may be on Ceph, and QEMU must not lose its disk.
fn is_on_ceph(state: &Snapshot, vm_key: &Key, disk: &Disk) -> bool {
    let (Some(name), Ok(project)) = (&disk.volume, project_of(vm_key)) else { return false };
    let volume = match object::get::<Volume>(state, Some(project), name.as_str()) {
        Ok(Some(volume)) => volume,
        Ok(None) => return false,
        Err(_) => return may_have_ceph_pool(state),
    };

    volume.pools().any(|name| {
        match object::get_spec::<Pool>(state, &key::object::<Pool>(None, name.as_str())) {
            Ok(pool) => pool.is_some_and(|pool| pool.spec.kind == PoolKind::Rbd),
            Err(_) => true,
        }
    })
}

fn may_have_ceph_pool(state: &Snapshot) -> bool {
    let Ok(pools) = object::try_list::<Pool>(state, None) else { return true };
    pools.iter().any(|pool| pool.spec.kind == PoolKind::Rbd)
}

/// An object's record without its spec, which this version may be unable to decode.
#[derive(Deserialize)]
struct MetaOnly {
    meta: Meta,
}

/// Whether the guest must be kept from the node's loopback addresses: it belongs to a tenant.
pub(super) fn is_confined(vm: &Meta) -> bool {
    let name = vm.project.as_ref();
    name.is_some_and(|name| project::organization_of(name.as_str()) != organization::DEFAULT)
}

struct Builder<'a> {
    state: &'a Snapshot,
    node: &'a Name,
    resolved: &'a Resolved,
    network_key: &'a Key,
}

impl Builder<'_> {
    /// Adds the network to `desired` if this node needs it: the node has a port on it or on another
    /// network of the same router, is its gateway, or must connect to its guests, as for a load
    /// balancer.
    fn add(&self, desired: &mut NodeNetworks) -> Result<()> {
        let Self { state, node, .. } = *self;
        let found = object::by_key::<Network>(state, self.network_key.as_str())?;
        let Some(network) = found.filter(|network| network.spec.has_ports()) else { return Ok(()) };

        // Only an overlay has a segment, the number from which its VXLAN identifiers are derived.
        // Its underlay members are the nodes that can be VXLAN endpoints. The host's firewall is
        // opened for them (`desired.peers`) even if this node turns out not to need the network.
        let members = underlay(state, self.network_key);
        let address_of = |member: &UnderlayNode| self.resolved.get(&member.address).copied();
        if network.status.segment.is_some() {
            let others = members.iter().filter(|member| member.node != *node);
            desired.peers.extend(others.filter_map(address_of));
        }

        // The driver would disconnect the guest of a port that is left out.
        let uid = network.meta.uid.to_string();
        let ports = object::try_indexed::<Port>(state, ATTACHED_INDEX, &uid)?;
        let routed = self.routed_networks(&network)?;
        let mut routed_ports: Vec<_> =
            routed.iter().flat_map(|other| ports_on(state, other.uid)).collect();

        let gateway = network.status.gateway.as_ref().and_then(|gateway| gateway.node.as_ref());
        // This node routes between the router's networks if it has a port on any of them. A port
        // counts on both nodes while its VM migrates.
        let is_here = |port: &Object<Port>| port.status.binding.nodes().any(|other| other == node);
        let is_routing = ports.iter().chain(&routed_ports).any(is_here);
        if !is_routing {
            // An object on this node that must connect to the network's guests has this index row.
            let (index, value) = network::access_row(network.meta.uid, node.as_str());
            if gateway != Some(node) && state.indexed(&index, &value, "").is_empty() {
                return Ok(());
            }
            // Without a local port, this node does not link the network to the router's others.
            routed_ports.clear();
        }

        // An overlay is left out until it has its segment and its subnet.
        let Some(transport) = self.transport(&network, &members, gateway, &routed, is_routing)
        else {
            return Ok(());
        };

        // The network also needs node-wide rules: the accepted senders of VXLAN packets, and NAT
        // for its floating IPs and port forwards.
        self.add_members(desired, &members);
        self.add_translations(desired, network.meta.uid, gateway, &ports);

        let ports = self.port_configs(ports, &members);
        desired.networks.push(NetworkConfig {
            uid: network.meta.uid,
            name: Name::new(network.name())?,
            filtered: network.spec.is_filtered(),
            transport,
            groups: self.groups(&ports)?,
            ports,
            routed_ports: self.port_configs(routed_ports, &members),
            // The driver fills in these two fields.
            host: HostAddresses::default(),
            tunnel_payload: None,
        });
        Ok(())
    }

    /// Tells the driver to leave a network that cannot be decoded as it is. The node's nftables
    /// table is replaced as a whole, so the network's part of it is built from the records that are
    /// still readable.
    fn add_unreadable(&self, desired: &mut NodeNetworks) {
        let Self { state, network_key, .. } = *self;
        let record = state.read::<Value>(network_key.as_str()).skip_undecodable();
        let uid = record.and_then(|record| Uuid::deserialize(&record["meta"]["uid"]).ok());
        let number = segment_number(state, network_key);
        desired.unreadable.push(UnreadableNetwork { uid, number });

        let members = underlay(state, network_key);
        let others = members.iter().filter(|member| member.node != *self.node);
        desired.peers.extend(others.filter_map(|member| self.resolved.get(&member.address)));
        self.add_members(desired, &members);

        if let Some(uid) = uid {
            let section = object::section::<NetworkGateway>(state, network_key.as_str(), GATEWAY);
            let gateway = section.skip_undecodable().and_then(|gateway| gateway.node);
            self.add_translations(desired, uid, gateway.as_ref(), &ports_on(state, uid));
        }
    }

    /// Accepts VXLAN packets from all members, except those whose guests could forge them.
    fn add_members(&self, desired: &mut NodeNetworks, members: &[UnderlayNode]) {
        let address_of = |member: &UnderlayNode| self.resolved.get(&member.address).copied();
        desired.members.extend(members.iter().filter_map(address_of));
        let excluded = members.iter().filter(|member| member.is_excluded);
        desired.excluded.extend(excluded.filter_map(address_of));
    }

    /// Adds the network's floating IPs if this node is its gateway, and its local port forwards.
    fn add_translations(
        &self,
        desired: &mut NodeNetworks,
        uid: Uuid,
        gateway: Option<&Name>,
        ports: &[Object<Port>],
    ) {
        let Self { state, node, .. } = *self;
        if gateway == Some(node) {
            let floating = object::indexed::<FloatingIp>(state, ATTACHED_INDEX, &uid.to_string());
            desired.floating.extend(floating.iter().flat_map(translations));
        }

        // The target of a migration gets the forwards only once the port is bound to it.
        let placed = ports.iter().filter(|port| port.status.binding.node.as_ref() == Some(node));
        desired.forwards.extend(placed.flat_map(forwards));
    }

    /// The other networks of its router.
    fn routed_networks(&self, network: &Object<Network>) -> Result<Vec<RoutedNetwork>> {
        let Some(router) = &network.spec.router else { return Ok(Vec::new()) };
        let (index, value) = network::router_row(project_of(self.network_key)?, router);
        let mut others = self.state.indexed(&index, &value, "");
        others.retain(|other| other != self.network_key);
        Ok(others.iter().filter_map(|other| routed_network(self.state, other)).collect())
    }

    fn port_configs(&self, ports: Vec<Object<Port>>, members: &[UnderlayNode]) -> Vec<PortConfig> {
        let addresses: BTreeMap<&Name, Ipv4Addr> = members
            .iter()
            .filter_map(|member| Some((&member.node, *self.resolved.get(&member.address)?)))
            .collect();

        let config = |port: Object<Port>| {
            let binding = &port.status.binding;
            let others = binding.nodes().filter(|other| *other != self.node);
            let remote = others.filter_map(|other| addresses.get(other).copied()).collect();
            let is_local = binding.nodes().any(|other| other == self.node);
            let is_secondary = is_local && is_secondary(self.state, &port);
            PortConfig {
                spec: port.spec,
                is_local,
                remote,
                migrated: binding.migrated,
                is_secondary,
            }
        };
        ports.into_iter().map(config).collect()
    }

    /// See [`NetworkConfig::groups`]. A port whose group cannot be read accepts nothing.
    fn groups(&self, ports: &[PortConfig]) -> Result<BTreeMap<Name, Vec<SecurityRule>>> {
        let project = Some(project_of(self.network_key)?);
        let is_needed =
            |port: &&PortConfig| port.is_local || !port.spec.allowed_addresses.is_empty();
        let names: BTreeSet<&Name> =
            ports.iter().filter(is_needed).flat_map(|port| &port.spec.security_groups).collect();

        let read = |name: &Name| {
            let group = object::get::<SecurityGroup>(self.state, project, name.as_str())
                .skip_undecodable()?;
            Some((name.clone(), group.spec.rules))
        };
        Ok(names.into_iter().filter_map(read).collect())
    }

    /// How the network's packets leave this node: through a host bridge or the VXLAN overlay.
    /// `None` for an overlay that has no segment or subnet yet.
    ///
    /// `routed` are the other networks of its router, and `is_routing` says whether this node has a
    /// port on any network of that router.
    fn transport(
        &self,
        network: &Object<Network>,
        members: &[UnderlayNode],
        gateway: Option<&Name>,
        routed: &[RoutedNetwork],
        is_routing: bool,
    ) -> Option<Transport> {
        if let Some(bridge) = network.spec.host_link() {
            return Some(Transport::Bridge {
                bridge,
                vlan: network.spec.bridge_vlan(),
                guest_addresses: network.spec.guest_addresses.clone(),
            });
        }

        // The router link is a second VXLAN that connects the network's routers on all nodes. A
        // node has an address on it, derived from its member number, and an underlay address for
        // VXLAN packets. A peer whose underlay address is unresolved is left out.
        let link_address = |node: &Name| {
            let member = members.iter().find(|member| member.node == *node)?;
            Some(addressing::node_address(member.number))
        };
        let peers = members.iter().filter(|member| member.node != *self.node).filter_map(|peer| {
            Some((addressing::node_address(peer.number), *self.resolved.get(&peer.address)?))
        });
        let own = members.iter().find(|member| member.node == *self.node);

        Some(Transport::Overlay(Overlay {
            number: network.status.segment?.number,
            subnet: network.spec.subnet?,
            subnet6: network.spec.subnet6,
            mtu: network.status.effective_mtu(&network.spec),
            // Member number 0 stands in until the planner has listed this node in `members`.
            node: link_address(self.node).unwrap_or_else(|| addressing::node_address(0)),
            // `None` makes this node translate outbound traffic itself.
            gateway: gateway.filter(|gateway| *gateway != self.node).and_then(link_address),
            peers: peers.collect(),
            underlay: own.and_then(|own| self.resolved.get(&own.address).copied()),
            is_isolated: network.spec.isolated,
            dns_servers: network.spec.dns_servers.clone(),
            search: network.spec.search_list(network.name()),
            routed: routed.to_vec(),
            is_routing,
        }))
    }
}

fn ports_on(state: &Snapshot, network: Uuid) -> Vec<Object<Port>> {
    object::indexed(state, ATTACHED_INDEX, &network.to_string())
}

fn segment_number(state: &Snapshot, network_key: &Key) -> Option<u16> {
    let segment =
        object::section::<Segment>(state, network_key.as_str(), SEGMENT).skip_undecodable()?;
    Some(segment.number)
}

/// Decodes only the fields that routing needs, so that an otherwise unreadable network keeps its
/// links to the other networks of its router.
fn routed_network(state: &Snapshot, network_key: &Key) -> Option<RoutedNetwork> {
    let record = state.read::<Value>(network_key.as_str()).skip_undecodable()?;
    Some(RoutedNetwork {
        uid: Uuid::deserialize(&record["meta"]["uid"]).ok()?,
        name: Name::new(record["meta"]["name"].as_str()?).ok()?,
        number: segment_number(state, network_key)?,
        subnet: Cidr::deserialize(&record["spec"]["subnet"]).ok()?,
        subnet6: Cidr::deserialize(&record["spec"]["subnet6"]).ok(),
    })
}

/// See [`PortConfig::is_secondary`].
fn is_secondary(state: &Snapshot, port: &Object<Port>) -> bool {
    let is_earlier =
        |other: &Object<Port>| other.spec.nic < port.spec.nic && other.spec.host_address.is_some();
    let vm = port.spec.vm_uid.to_string();
    port.spec.nic > 0 && object::indexed::<Port>(state, PORT_VM_INDEX, &vm).iter().any(is_earlier)
}

/// The NAT rules of a floating IP: those for single ports, then the one for the whole address.
fn translations(floating: &Object<FloatingIp>) -> Vec<Translation> {
    let translation = |vm: &Name, port| {
        let target = floating.status.binding.as_ref()?.target(vm)?.host_address;
        Some(Translation { address: floating.spec.address?, port, target })
    };

    let single = floating.spec.forwards.iter().filter_map(|forward| {
        translation(&forward.vm, Some((forward.protocol, forward.port, forward.guest_port)))
    });
    let whole = floating.spec.vm.as_ref().and_then(|vm| translation(vm, None)).or_else(|| {
        let target = floating.status.binding.as_ref()?.virtual_host_address?;
        Some(Translation { address: floating.spec.address?, port: None, target })
    });
    single.chain(whole).collect()
}

pub(super) fn forwards(port: &Object<Port>) -> Vec<Translation> {
    let translations = port.spec.forwards.iter().filter_map(|forward| {
        let IpAddr::V4(address) = forward.address else { return None };
        let ports = Some((forward.protocol, forward.host, forward.guest));
        Some(Translation { address, port: ports, target: port.spec.host_address? })
    });
    translations.collect()
}

#[cfg(test)]
mod tests {
    use novacron_store::{MemStore, Put, Store, Txn};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_undecodable_network_keeps_its_peers_and_routes() {
        let uid = Uuid::from_u128(1);
        let network_key = key::object::<Network>(Some(Uuid::from_u128(2)), "app");
        let spec = json!({"kind": 0, "subnet": "10.10.0.0/24"});
        let members = json!([{"node": "n2", "number": 2, "address": "n2:7701"}]);
        let mut txn = Txn::new();
        for (record_key, value) in [
            (network_key.clone(), json!({"meta": {"name": "app", "uid": uid}, "spec": spec})),
            (key::section(&network_key, SEGMENT), json!({"number": 7})),
            (key::section(&network_key, UNDERLAY), members),
        ] {
            txn.puts.push(Put::json(Key::from(record_key), &value).unwrap());
        }
        let store = MemStore::new();
        store.commit(txn).await.unwrap();

        let peer = Ipv4Addr::new(192, 0, 2, 2);
        let resolved = Resolved::from([("n2:7701".to_owned(), peer)]);
        let desired = node_networks(&store.snapshot(), &Name::new("n1").unwrap(), &resolved);
        assert_eq!(desired.unreadable, [UnreadableNetwork { uid: Some(uid), number: Some(7) }]);
        assert_eq!(desired.members, BTreeSet::from([peer]));
        assert_eq!(desired.peers, desired.members);
        assert!(routed_network(&store.snapshot(), &Key::from(network_key)).is_some());
    }

    #[tokio::test]
    async fn a_tenant_vm_with_an_undecodable_spec_stays_confined() {
        let uid = Uuid::from_u128(1);
        let meta = json!({
            "name": "web", "project": "acme:shop", "uid": uid, "generation": 1,
            "created": "2026-01-31T12:00:00Z",
        });
        let vm_key = Key::from(key::object::<Vm>(Some(Uuid::from_u128(2)), "web"));
        let mut put = Put::json(vm_key, &json!({"meta": meta, "spec": "unknown"})).unwrap();
        put.index.push((key::NODE_INDEX.to_owned(), "n1".to_owned()));

        let store = MemStore::new();
        let mut txn = Txn::new();
        txn.puts.push(put);
        store.commit(txn).await.unwrap();

        let desired = node_networks(&store.snapshot(), &Name::new("n1").unwrap(), &Resolved::new());
        assert_eq!(desired.confined, [TenantGuest { uid, is_container: false, uses_ceph: false }]);
    }
}
