//! This node's WireGuard peers, and the report with its public key.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use novacron_model::cluster::condition::ConditionType;
use novacron_model::cluster::member::MemberRole;
use novacron_model::cluster::node::NodeState;
use novacron_model::cluster::settings::{self, ClusterSettings};
use novacron_model::network::wireguard::{SECTION, WireGuardStatus};
use novacron_model::{Error, Member, Name, Node as NodeKind, Object, Result, key};
use novacron_network::driver::{NodeNetworks, TunnelPeer, Tunnels};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};

use super::desired::{self, Resolved};
use super::replication::ReplicaLink;
use super::{data_path, network_keys};
use crate::cluster::conditions::Observation;
use crate::node::Node;
use crate::report;

/// The error names no more peers than this.
const NAMED_PEERS_MAX: usize = 3;

/// Settings that cannot be read must not lead to plain text. A witness has no guests or volumes.
fn is_encrypted(state: &Snapshot, node: &Name) -> bool {
    let member = object::get::<Member>(state, None, node.as_str()).skip_undecodable();
    let is_witness = member.is_some_and(|member| member.spec.role == MemberRole::Witness);
    let is_enabled = match state.read::<ClusterSettings>(settings::KEY) {
        Ok(stored) => stored.is_some_and(|stored| stored.encrypt_overlay),
        Err(_) => true,
    };
    is_enabled && !is_witness
}

/// The nodes to which this one needs a WireGuard tunnel; `None` without encryption. See
/// [`NodeNetworks::encryption`].
pub(super) fn peers(
    state: &Snapshot,
    node: &Name,
    links: &[ReplicaLink],
    resolved: &Resolved,
) -> Option<Vec<TunnelPeer>> {
    if !is_encrypted(state, node) {
        return None;
    }

    // A node gets no tunnel until its advertised address has been resolved.
    let mut peers = BTreeMap::new();
    let mut add = |name: &Name, advertised: &String, key, data_address| {
        let Some(&address) = resolved.get(advertised) else { return };
        let is_another_host = name != node && !address.is_loopback();
        if is_another_host {
            peers.insert(name.clone(), TunnelPeer { key, address, data_address });
        }
    };

    // Every overlay network lists all cluster members, so the first non-empty list is enough.
    let mut lists = network_keys(state).into_iter().map(|key| desired::underlay(state, &key));
    for member in lists.find(|members| !members.is_empty()).unwrap_or_default() {
        add(&member.node, &member.address, member.wireguard_key, None);
    }

    // `links` are the connections of replicated volumes. They use the separate data network only if
    // both nodes have an address in it. A peer that was added above is replaced, so that it gets
    // that address.
    let own = object::get::<Member>(state, None, node.as_str()).skip_undecodable();
    let has_data_address = own.is_some_and(|own| own.status.data_address.is_some());
    for link in links {
        let data_address = if has_data_address { link.peer_data_address } else { None };
        add(&link.peer, &link.peer_address, link.peer_key.clone(), data_address);
    }
    Some(peers.into_values().collect())
}

/// The peers that share a network or a volume with this node. A worker knows no other nodes, and so
/// does not answer their handshakes.
pub(super) fn partners(desired: &NodeNetworks) -> BTreeSet<Ipv4Addr> {
    let overlays = desired.networks.iter().filter(|network| network.overlay().is_some());
    let hosts = overlays.flat_map(|network| &network.ports).flat_map(|port| &port.remote);
    hosts.chain(desired.replication.outbound.iter().map(|(peer, _)| peer)).copied().collect()
}

/// Publishes the node's key and what is wrong with its tunnels, or withdraws both.
pub(super) async fn report(node: &Node, applied: &Snapshot, failure: Option<&Error>) -> Result<()> {
    let state = node.store.snapshot();
    let Some(member) = object::get::<Member>(&state, None, node.name())? else { return Ok(()) };

    let mut status = None;
    let mut condition = Observation::unknown("only an encrypted overlay is probed");
    if is_encrypted(applied, &node.config.node) && !node.config.host.simulated {
        let tunnels = node.config.network.tunnels().await;
        let partners = data_path::partners(node).await;
        let error = failure.map(Error::with_hint).or_else(|| handshake_error(&tunnels, &partners));
        condition = overlay_condition(&tunnels, failure, silent_nodes(&state));
        status = Some(WireGuardStatus { public_key: tunnels.public_key, error });
    }

    let has_peers = status.is_some() || !data_path::peers(node).await.is_empty();
    node.conditions.set(
        ConditionType::Overlay,
        Vec::from_iter(has_peers.then_some(condition)),
        node.now(),
    );

    if member.status.wireguard == status {
        return Ok(());
    }

    let key = Key::from(key::object::<Member>(None, node.name()));
    let txn = match &status {
        Some(status) => report::section(&state, &key, SECTION, status)?,
        None => Txn::new().delete(key::section(key.as_str(), SECTION)),
    };
    node.commit(txn).await.map(drop).map_err(|error| Error::unavailable(error.to_string()))
}

/// How many nodes do not respond to the leader, and so are not expected to answer a handshake.
fn silent_nodes(state: &Snapshot) -> usize {
    let is_silent = |node: &Object<NodeKind>| {
        node.status.health.as_ref().is_some_and(|health| health.state != NodeState::Ready)
    };
    object::iter::<NodeKind>(state, None).filter(is_silent).count()
}

/// A peer without a handshake may be at fault itself, so this node is only if it has none.
fn overlay_condition(
    tunnels: &Tunnels,
    failure: Option<&Error>,
    silent_nodes: usize,
) -> Observation {
    if let Some(error) = failure {
        return Observation::failed(&error.message);
    }
    if !tunnels.with_handshake.is_empty() {
        return Observation::ok();
    }

    if tunnels.without_handshake.len() <= silent_nodes {
        return Observation::unknown("no other node has answered a WireGuard handshake yet");
    }
    Observation::failed("no WireGuard handshake completes; a firewall may drop the UDP port")
}

fn handshake_error(tunnels: &Tunnels, partners: &BTreeSet<Ipv4Addr>) -> Option<String> {
    let failed =
        tunnels.without_handshake.iter().filter(|endpoint| partners.contains(endpoint.ip()));
    let endpoints: Vec<String> = failed.take(NAMED_PEERS_MAX).map(ToString::to_string).collect();
    if endpoints.is_empty() {
        return None;
    }

    let endpoints = endpoints.join(", ");
    Some(format!(
        "no handshake with {endpoints}; that node is down, or a firewall drops the UDP port"
    ))
}
