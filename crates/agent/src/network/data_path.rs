//! Keeps the node's data path current, and holds back a guest until its rules are in effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use novacron_driver::Machine;
use novacron_model::network::PORT_VM_INDEX;
use novacron_model::network::addressing::port_uid;
use novacron_model::network::egress::EgressReport;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Error, Name, Object, Port, Result, Vm};
use novacron_network::driver::Failures;
use novacron_store::{Revision, Selection, Snapshot, object};
use tokio::sync::Mutex;
use tokio::time::timeout;
use uuid::Uuid;

use super::desired::{self, Resolved};
use super::egress::EgressState;
use super::encryption;
use super::replication::{self, ReplicaLink};
use crate::node::Node;

/// How long a start waits for the control plane to bind the VM's ports to this node.
const BINDING_TIMEOUT: Duration = Duration::from_secs(20);
pub(super) const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The lock keeps an older state from being applied after a newer one.
#[derive(Default)]
pub(crate) struct DataPath(Mutex<Applied>);

#[derive(Default)]
struct Applied {
    revision: Option<Revision>,
    failures: Failures,
    resolved: Resolved,
    vxlan_peers: BTreeSet<Ipv4Addr>,
    handshake_peers: BTreeSet<Ipv4Addr>,
    has_bridged_networks: bool,
    local_groups: BTreeMap<Uuid, BTreeSet<Name>>,
    egress: EgressState,
}

/// The security groups of this node's ports, by the UID of their network.
pub(super) async fn local_groups(node: &Node) -> BTreeMap<Uuid, BTreeSet<Name>> {
    node.data_path.0.lock().await.local_groups.clone()
}

/// Whether the data path has a link in a bridge of the host.
pub(super) async fn has_bridged_networks(node: &Node) -> bool {
    node.data_path.0.lock().await.has_bridged_networks
}

pub(super) async fn egress_report(node: &Node) -> Option<EgressReport> {
    node.data_path.0.lock().await.egress.report.clone()
}

/// Makes the next pass read the host's routes again.
pub(super) async fn forget_routes(node: &Node) {
    let mut applied = node.data_path.0.lock().await;
    applied.revision = None;
    applied.egress.is_routing_current = false;
}

/// See [`encryption::partners`].
pub(super) async fn partners(node: &Node) -> BTreeSet<Ipv4Addr> {
    node.data_path.0.lock().await.handshake_peers.clone()
}

/// The underlay addresses of the other nodes, as they were last applied.
pub(super) async fn peers(node: &Node) -> BTreeSet<Ipv4Addr> {
    node.data_path.0.lock().await.vxlan_peers.clone()
}

/// Makes the node's networks, firewall rules and tunnels match the store, and returns the parts
/// that failed. With `repair`, it also resolves all members' addresses again, and rewrites the
/// parts that the driver believes to be current.
pub(super) async fn apply(node: &Node, repair: bool) -> Failures {
    // The snapshot is taken under the lock, so that an older one is never applied after a newer
    // one.
    let mut applied = node.data_path.0.lock().await;
    let state = node.store.snapshot();
    let is_current = applied.revision == Some(state.revision()) && applied.failures.is_empty();
    if is_current && !repair {
        return Failures::default();
    }

    // A link is the connection of a replicated volume to its copy on another node.
    let links = replication::links(&state, &node.config.node);
    resolve_members(&state, &links, &mut applied.resolved, repair).await;

    let mut wanted = desired::node_networks(&state, &node.config.node, &applied.resolved);
    wanted.replication = replication::ports(&state, &node.config.node, &links, &applied.resolved);
    wanted.encryption = encryption::peers(&state, &node.config.node, &links, &applied.resolved);
    wanted.egress = applied.egress.rules(node, &state, repair).await;

    // A missing WireGuard handshake is reported only for the nodes that share a network or a volume
    // with this one.
    applied.handshake_peers = encryption::partners(&wanted);

    // A user-mode NIC connects from the hypervisor's process. If that runs as root, it could reach
    // managed networks, so the driver must add a rule against it. The search for such NICs comes
    // last, because it reads every VM of the node.
    wanted.has_user_mode_guests = wanted.has_managed_networks
        && node.config.network.guests_are_root()
        && desired::has_user_mode_guests(&state, &node.config.node);

    // The network loop inspects the host again when these change.
    applied.vxlan_peers.clone_from(&wanted.peers);
    applied.has_bridged_networks =
        wanted.networks.iter().any(|network| network.overlay().is_none());

    applied.local_groups.clear();
    for network in &wanted.networks {
        for group in network.local_ports().flat_map(|port| &port.spec.security_groups) {
            applied.local_groups.entry(network.uid).or_default().insert(group.clone());
        }
    }

    // The driver retries the wanted networks. One that has failed and is no longer wanted keeps its
    // failure until the next repair. Otherwise a node would look healthy as soon as it lost the
    // role of the network's gateway, and two failing nodes would keep swapping that role.
    let mut earlier = std::mem::take(&mut applied.failures.networks);
    earlier.retain(|uid, _| !repair && wanted.networks.iter().all(|network| network.uid != *uid));

    let mut failures = node.config.network.apply(wanted, repair).await;
    failures.networks.extend(earlier);
    if let Some(error) = &failures.host
        && applied.failures.host != failures.host
    {
        tracing::warn!(%error, "cannot apply the node's firewall rules and floating IPs");
    }

    applied.revision = Some(state.revision());
    applied.failures.clone_from(&failures);
    failures
}

/// Adds the IPv4 addresses of the cluster's members and of replication peers to `resolved`, by the
/// `HOST:PORT` that they advertise. Known ones are looked up again only with `refresh_all`. A name
/// that fails to resolve, or has no IPv4 address, keeps its last address.
async fn resolve_members(
    state: &Snapshot,
    links: &[ReplicaLink],
    resolved: &mut Resolved,
    refresh_all: bool,
) {
    let networks = super::network_keys(state);
    let members = networks.iter().flat_map(|network| desired::underlay(state, network));
    let peers = links.iter().map(|link| link.peer_address.clone());
    let advertised: BTreeSet<String> = members.map(|member| member.address).chain(peers).collect();

    for address in advertised {
        if address.is_empty() || (!refresh_all && resolved.contains_key(&address)) {
            continue;
        }

        let lookup = timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(address.clone())).await;
        let Ok(Ok(mut sockets)) = lookup else {
            tracing::debug!(address = address.as_str(), "cannot resolve the address of a member");
            continue;
        };
        if let Some(SocketAddr::V4(socket)) = sockets.find(SocketAddr::is_ipv4) {
            resolved.insert(address, *socket.ip());
        }
    }
}

/// Returns once only their peers can reach the ports of this node's replicated volumes.
pub(crate) async fn protect_replication(node: &Node) -> Result<()> {
    apply(node, false).await.host.map_or(Ok(()), Err)
}

/// Returns once a running guest may connect to this disk. The rules of a `user` NIC that it has just
/// lost would reject that, and nothing else updates them before the next repair.
pub(crate) async fn prepare_disk(node: &Node, disk: &DiskSource) -> Result<()> {
    if !matches!(disk, DiskSource::Rbd(_)) {
        return Ok(());
    }
    apply(node, false).await.host.map_or(Ok(()), Err)
}

/// Returns once the networks and rules of a machine's NICs are in effect on this node. Call it
/// before the machine gets those NICs.
pub(crate) async fn prepare(node: &Node, vm: &Object<Vm>, machine: &Machine) -> Result<()> {
    // A NIC has a `namespace`, the UID of its network, if it needs a virtual switch port there.
    let mut needed = Vec::new();
    for (index, nic) in machine.nics.iter().enumerate() {
        if let Some(network) = nic.namespace {
            let uid = port_uid(vm.meta.uid, network, nic.device_index_at(index));
            needed.push(NeededPort { uid, nic: index, network });
        }
    }

    // A guest with a user-mode NIC needs the node's rules too: it could forge VXLAN packets, or as
    // root connect to the guests of managed networks.
    let has_user_nic =
        machine.nics.iter().any(|nic| nic.namespace.is_none() && nic.bridge.is_none());
    let state = node.store.snapshot();
    let could_intrude = has_user_nic
        && (desired::has_vxlan_peers(&state)
            || (node.config.network.guests_are_root() && desired::has_managed_networks(&state)));
    // A tenant's guest is confined: it needs the rules on loopback addresses and on egress.
    if needed.is_empty() && !could_intrude && !desired::is_confined(&vm.meta) {
        return Ok(());
    }

    // Switch ports need privileges and programs on this host, which `check` tests. Their rules can
    // be built only after the control plane has bound the ports to this node.
    if !needed.is_empty() {
        node.config.network.check()?;
        if timeout(BINDING_TIMEOUT, wait_for_ports(node, vm.meta.uid, &needed)).await.is_err() {
            let message = format!("VM \"{}\" has no port on this node yet", vm.name());
            return Err(Error::unavailable(message)
                .hint("see `novacron port list` and `novacron cluster status`"));
        }
    }

    // A port forward is a NAT rule, and would take the traffic of a host process on the same TCP or
    // UDP port, so such a conflict is an error. An incoming migration is exempt, and gets its
    // forwards only after the move. A simulated guest takes no traffic.
    if !machine.incoming && !node.config.host.simulated {
        let uid = vm.meta.uid.to_string();
        let ports = object::try_indexed::<Port>(&node.store.snapshot(), PORT_VM_INDEX, &uid)?;
        for forward in ports.iter().flat_map(desired::forwards) {
            forward.check_free()?;
        }
    }

    // The failure of a network that the guest does not use must not keep it from starting.
    // `failures.host` concerns the node's own rules, which every guest that gets here needs.
    let repair = false;
    let mut failures = apply(node, repair).await;
    let network_failure = needed.iter().find_map(|port| failures.networks.remove(&port.network));
    match network_failure.or(failures.host) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// The uid of a port, the position of the NIC that needs it, and the uid of its network.
struct NeededPort {
    uid: Uuid,
    nic: usize,
    network: Uuid,
}

/// Waits until the control plane has bound all of these ports to this node.
async fn wait_for_ports(node: &Node, vm: Uuid, needed: &[NeededPort]) {
    loop {
        let state = node.store.snapshot();
        let mut ports = object::indexed::<Port>(&state, PORT_VM_INDEX, &vm.to_string());
        ports.retain(|port| port.status.binding.nodes().any(|name| *name == node.config.node));
        let is_bound = |wanted: &NeededPort| {
            ports.iter().any(|port| {
                port.meta.uid == wanted.uid && usize::try_from(port.spec.nic) == Ok(wanted.nic)
            })
        };
        if needed.iter().all(is_bound) {
            return;
        }

        let mut changes = node.store.watch(Selection::Prefix("port/".to_owned()), state.revision());
        if changes.next().await.is_none() {
            // The store has shut down; only the caller's timeout ends the wait.
            std::future::pending::<()>().await;
        }
    }
}
