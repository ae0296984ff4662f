//! Keeps the node's data path current, and holds back a guest until its rules are in effect.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use novacron_driver::Machine;
use novacron_model::network::PORT_VM_INDEX;
use novacron_model::{Error, Object, Port, Result, Vm};
use novacron_network::driver::Failures;
use novacron_store::{Revision, Selection, Snapshot, object};
use tokio::sync::Mutex;
use tokio::time::timeout;
use uuid::Uuid;

use super::desired::{self, Resolved};
use super::encryption;
use super::replication::{self, ReplicaLink};
use crate::node::Node;

/// How long a start waits for the control plane to bind the VM's ports to this node.
const BINDING_TIMEOUT: Duration = Duration::from_secs(20);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The lock keeps an older state from being applied after a newer one.
#[derive(Default)]
pub(crate) struct DataPath(Mutex<Applied>);

#[derive(Default)]
struct Applied {
    revision: Option<Revision>,
    failures: Failures,
    resolved: Resolved,
    peers: BTreeSet<Ipv4Addr>,
    partners: BTreeSet<Ipv4Addr>,
}

/// See [`encryption::partners`].
pub(super) async fn partners(node: &Node) -> BTreeSet<Ipv4Addr> {
    node.data_path.0.lock().await.partners.clone()
}

/// The underlay addresses of the other nodes, as they were last applied.
pub(super) async fn peers(node: &Node) -> BTreeSet<Ipv4Addr> {
    node.data_path.0.lock().await.peers.clone()
}

/// Applies the current state, and returns the parts that failed. See `NetworkDriver::apply` for
/// `repair`.
pub(super) async fn apply(node: &Node, repair: bool) -> Failures {
    let mut applied = node.data_path.0.lock().await;
    let state = node.store.snapshot();
    if !repair && applied.revision == Some(state.revision()) && applied.failures.is_empty() {
        return Failures::default();
    }
    let links = replication::links(&state, &node.config.node);
    resolve_members(&state, &links, &mut applied.resolved, repair).await;
    let mut wanted = desired::of_node(&state, &node.config.node, &applied.resolved);
    wanted.replication = replication::ports(&state, &node.config.node, &links, &applied.resolved);
    wanted.encryption = encryption::peers(&state, &node.config.node, &links, &applied.resolved);
    applied.partners = encryption::partners(&wanted);
    wanted.has_user_mode_guests = wanted.has_managed_networks
        && node.config.network.guests_are_root()
        && desired::has_user_mode_guests(&state, &node.config.node);
    applied.peers.clone_from(&wanted.peers);
    // A failure outlasts the need for its network until the next repair. Otherwise two nodes that
    // both fail would hand the gateway back and forth without a pause.
    let mut earlier = std::mem::take(&mut applied.failures.networks);
    earlier.retain(|uid, _| !repair && wanted.networks.iter().all(|network| network.uid != *uid));
    let mut failures = node.config.network.apply(wanted, repair).await;
    failures.networks.extend(earlier);
    if let Some(error) = failures.host.as_ref().filter(|_| applied.failures.host != failures.host) {
        tracing::warn!(%error, "cannot apply the node's firewall rules and floating IPs");
    }
    (applied.revision, applied.failures) = (Some(state.revision()), failures.clone());
    failures
}

/// Looks up the members' addresses. A name that fails to resolve keeps its last address.
async fn resolve_members(
    state: &Snapshot,
    links: &[ReplicaLink],
    resolved: &mut Resolved,
    again: bool,
) {
    let networks = super::object_keys(state);
    let members = networks.iter().flat_map(|network| desired::underlay(state, network));
    let peers = links.iter().map(|link| link.peer_address.clone());
    let advertised: BTreeSet<String> = members.map(|member| member.address).chain(peers).collect();
    for address in advertised {
        if address.is_empty() || (!again && resolved.contains_key(&address)) {
            continue;
        }
        let found = timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(address.clone())).await;
        let first = found.into_iter().flatten().flatten().find_map(|socket| match socket {
            SocketAddr::V4(socket) => Some(*socket.ip()),
            SocketAddr::V6(_) => None,
        });
        resolved.extend(first.map(|first| (address, first)));
    }
}

/// Returns once only their peers can reach the ports of this node's replicated volumes.
pub(crate) async fn protect_replication(node: &Node) -> Result<()> {
    apply(node, false).await.host.map_or(Ok(()), Err)
}

/// Returns once the networks and rules of a machine's NICs are in effect on this node. Call it
/// before the machine gets those NICs.
pub(crate) async fn prepare(node: &Node, vm: &Object<Vm>, machine: &Machine) -> Result<()> {
    let indexed = (0_u32..).zip(&machine.nics);
    let needed: Vec<(u32, Uuid)> =
        indexed.filter_map(|(index, nic)| Some((index, nic.namespace?))).collect();
    let has_user_nic = machine.nics.iter().any(|it| it.namespace.is_none() && it.bridge.is_none());
    let state = node.store.snapshot();
    // It could forge VXLAN packets, or as root connect to the ports of managed networks.
    let could_intrude = has_user_nic
        && (desired::has_vxlan_peers(&state)
            || (node.config.network.guests_are_root() && desired::has_managed_networks(&state)));
    if needed.is_empty() && !could_intrude && !desired::is_confined(vm) {
        return Ok(());
    }
    if !needed.is_empty() {
        node.config.network.check()?;
        timeout(BINDING_TIMEOUT, wait_for_ports(node, vm.meta.uid, &needed)).await.map_err(
            |_| {
                Error::unavailable(format!("VM \"{}\" has no port on this node yet", vm.name()))
                    .hint("see `novacron port list` and `novacron cluster status`")
            },
        )?;
    }
    if !machine.incoming && !node.config.host.simulated {
        let uid = vm.meta.uid.to_string();
        let ports = object::indexed::<Port>(&node.store.snapshot(), PORT_VM_INDEX, &uid);
        ports.iter().flat_map(desired::forwards).try_for_each(|forward| forward.check_free())?;
    }
    let mut failures = apply(node, false).await;
    let failed = needed.iter().find_map(|(_, network)| failures.networks.remove(network));
    failed.or(failures.host).map_or(Ok(()), Err)
}

async fn wait_for_ports(node: &Node, vm: Uuid, needed: &[(u32, Uuid)]) {
    loop {
        let state = node.store.snapshot();
        let mut ports = object::indexed::<Port>(&state, PORT_VM_INDEX, &vm.to_string());
        ports.retain(|port| port.status.binding.nodes().any(|it| *it == node.config.node));
        let is_bound = |nic: &(u32, Uuid)| {
            ports.iter().any(|port| (port.spec.nic, port.spec.network_uid) == *nic)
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
