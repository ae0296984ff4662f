//! The planner of managed networks: lists the overlay's nodes, derives the MTU and chooses the
//! gateway.

use std::collections::BTreeSet;

use novacron_model::cluster::node::NodeState;
use novacron_model::network::routing::{GATEWAY, MTU, NetworkGateway, UNDERLAY, UnderlayNode};
use novacron_model::network::{ATTACHED_INDEX, NetworkKind, NetworkState, access_row};
use novacron_model::{
    Kind, Level, Member, Name, Network, Node, Object, Port, Result, Seconds, Time, key,
};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object, version};

use super::{GATEWAY_INDEX, allocate};
use crate::admission::require_unchanged_record;
use crate::cluster::hosting::{self, Needs, Obstacle};
use crate::events::{self, CONTROL, EventDraft};
use crate::index::row;
use crate::plan::Plan;

/// How often a gateway on an impaired node looks for a better one.
const RETRY_DELAY: Seconds = Seconds(5);

/// Updates a managed network's list of nodes, its MTU and its gateway, where they have changed.
pub(crate) fn plan(state: &Snapshot, network_key: &str, now: Time) -> Result<Plan> {
    let network = object::by_key::<Network>(state, network_key)?;
    let Some(network) = network.filter(|network| network.spec.kind == NetworkKind::Managed) else {
        return Ok(Plan::default());
    };

    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, state, network_key);

    // The underlay lists the nodes between which the network's traffic is tunnelled.
    let members = object::list::<Member>(state, None);
    let stored: Vec<UnderlayNode> =
        object::section(state, network_key, UNDERLAY)?.unwrap_or_default();
    let underlay = underlay(state, &members, &stored);
    if stored != underlay {
        object::put_section(&mut txn, state, network_key, UNDERLAY, &underlay, Vec::new())?;
    }

    // Unless the spec sets one, the MTU follows the smallest that a node allows. A cluster of an
    // older version does not store it, and uses the default.
    let mtu = network.status.derived_mtu(&network.spec);
    if network.spec.mtu.is_none()
        && mtu != network.status.effective_mtu(&network.spec)
        && version::active(state.state()) >= version::NETWORK_INSPECTION
    {
        object::put_section(&mut txn, state, network_key, MTU, &mtu, Vec::new())?;
    }

    update_gateway(&mut txn, state, network_key, &network, &members, now)?;

    // Only the changes of the gateway's own node wake this planner, and another may become better.
    let gateway = current_gateway(state, &network)?;
    let is_impaired =
        gateway.is_some_and(|node| Needs::of_gateway().faults(&node).next().is_some());
    Ok(Plan { wake: is_impaired.then(|| now.plus(RETRY_DELAY)), ..Plan::commit(txn) })
}

fn current_gateway(state: &Snapshot, network: &Object<Network>) -> Result<Option<Object<Node>>> {
    let name = network.status.gateway.as_ref().and_then(|gateway| gateway.node.as_ref());
    name.map_or(Ok(None), |name| object::get(state, None, name.as_str()))
}

/// Stores the network's gateway node, with an event if it moves. A network without ports and
/// floating IPs has none.
fn update_gateway(
    txn: &mut Txn,
    state: &Snapshot,
    network_key: &str,
    network: &Object<Network>,
    members: &[Object<Member>],
    now: Time,
) -> Result<()> {
    let is_used = !allocate::is_free(state, &row(ATTACHED_INDEX, &network.meta.uid));
    let before = network.status.gateway.as_ref().and_then(|gateway| gateway.node.as_ref());
    let node = if is_used { choose_gateway(state, network, members)? } else { None };
    let is_stored = network.status.gateway.is_some();
    if is_stored && node.as_ref() == before {
        return Ok(());
    }

    if let (Some(from), Some(to)) = (before, &node) {
        let name = network.name();
        let text = format!("the gateway of network \"{name}\" moved from \"{from}\" to \"{to}\"");
        let event = EventDraft {
            actor: CONTROL,
            level: Level::Info,
            kind: "network.gateway",
            object: Some(network.reference()),
            text,
        };
        events::note(txn, now, event)?;
    }

    // The section is written even without a node. Its index row then has an empty value, which
    // makes the network's planner run again when any node changes.
    let rows = vec![row(GATEWAY_INDEX, node.as_ref().map_or("", Name::as_str))];
    require_unchanged_record(txn, state, &novacron_model::key::section(network_key, GATEWAY));
    object::put_section(txn, state, network_key, GATEWAY, &NetworkGateway { node }, rows)
}

/// Hides the problems that workers reported before they left the network.
///
/// A worker sees a network only while it uses it, and so cannot withdraw a problem afterwards.
pub(super) fn hide_stale_problems(state: &Snapshot, network: &mut Object<Network>) {
    if network.status.state != NetworkState::Degraded {
        return;
    }

    let uid = network.meta.uid;
    let ports = object::indexed::<Port>(state, ATTACHED_INDEX, &uid.to_string());
    let has_left = |node: &Name| {
        let member = object::get::<Member>(state, None, node.as_str()).for_display();
        let (index, value) = access_row(uid, node.as_str());
        member.is_some_and(|member| !member.spec.replica)
            && !ports.iter().any(|port| port.status.binding.nodes().any(|other| other == node))
            && state.indexed(&index, &value, "").is_empty()
    };

    network.status.nodes.retain(|report| {
        let is_degraded = report.ready && report.reason.is_some();
        let is_stale = is_degraded && has_left(&report.node);
        !is_stale
    });
    Network::summarize(&network.meta, &network.spec, &mut network.status);
}

/// The networks to reconcile after a node has changed: those that it routes for, and those without
/// a gateway. All managed networks, if the node's exclusion from the overlay has changed.
pub(crate) fn networks_of_node(state: &Snapshot, node: &str) -> Vec<Key> {
    // Every managed network lists the same nodes, so the first stands for all.
    let all = super::managed_networks(state);
    let listed = all.first().and_then(|network| {
        object::section::<Vec<UnderlayNode>>(state, network.as_str(), UNDERLAY).skip_undecodable()
    });
    let entry = listed.unwrap_or_default().into_iter().find(|entry| entry.node.as_str() == node);
    if entry.is_some_and(|entry| entry.is_excluded != is_excluded(state, node)) {
        return all;
    }

    let mut networks = state.indexed(GATEWAY_INDEX, node, "");
    let without_gateway = state.indexed(GATEWAY_INDEX, "", "");
    networks.extend(without_gateway);
    networks
}

fn is_excluded(state: &Snapshot, node: &str) -> bool {
    let found = object::get::<Node>(state, None, node).skip_undecodable();
    found.and_then(|node| node.status.report).is_some_and(|report| report.lacks_packet_filter)
}

/// The underlay's entries, in name order. A member that cannot be decoded keeps its stored entry,
/// because its guests would otherwise be cut off.
fn underlay(
    state: &Snapshot,
    members: &[Object<Member>],
    stored: &[UnderlayNode],
) -> Vec<UnderlayNode> {
    let mut nodes: Vec<UnderlayNode> =
        members.iter().filter_map(|member| underlay_node(state, member)).collect();
    let decoded: BTreeSet<&str> = members.iter().map(Object::name).collect();
    let is_undecodable = |name: &str| {
        !decoded.contains(name) && state.get(&key::object::<Member>(None, name)).is_some()
    };
    nodes.extend(stored.iter().filter(|entry| is_undecodable(entry.node.as_str())).cloned());
    nodes.sort_by(|one, other| one.node.cmp(&other.node));
    nodes
}

fn underlay_node(state: &Snapshot, member: &Object<Member>) -> Option<UnderlayNode> {
    let node = Name::new(member.name()).ok()?;
    let address = member.spec.address.clone();
    let is_excluded = is_excluded(state, member.name());
    let wireguard_key = member.status.wireguard.clone().and_then(|status| status.public_key);
    Some(UnderlayNode { node, number: member.spec.number, address, is_excluded, wireguard_key })
}

/// Chooses the node through which a network's traffic leaves; `None` if no node can serve.
///
/// A witness, which only votes in Raft, is never chosen. Workers, the nodes without a replica of
/// the store, are avoided, because they see the network only while they have one of its ports.
fn choose_gateway(
    state: &Snapshot,
    network: &Object<Network>,
    members: &[Object<Member>],
) -> Result<Option<Name>> {
    let is_worker = |node: &Name| {
        members.iter().any(|member| member.name() == node.as_str() && !member.spec.replica)
    };
    let has_port = |node: &Name| {
        let ports = object::indexed::<Port>(state, ATTACHED_INDEX, &network.meta.uid.to_string());
        ports.iter().any(|port| port.status.binding.node.as_ref() == Some(node))
    };
    let has_network = |node: &Name| {
        network.status.on(node.as_str()).is_some_and(|report| report.ready)
            && (!is_worker(node) || has_port(node))
    };

    // The gateway stays while it may work, because a move breaks translated connections.
    let needs = Needs::of_gateway();
    let current = network.status.gateway.as_ref().and_then(|gateway| gateway.node.as_ref());
    let serving = current_gateway(state, network)?.filter(|node| {
        matches!(node.status.state, NodeState::Ready | NodeState::Suspect)
            && hosting::unavailability(state, node) != Some(Obstacle::Witness)
            && current.is_some_and(has_network)
    });
    if serving.as_ref().is_some_and(|node| !needs.should_leave(state, node)) {
        return Ok(current.cloned());
    }

    // The best candidate sorts first: it reports no problem with the network, is no worker, and is
    // the gateway of the fewest networks, in that order of priority.
    let mut candidates: Vec<&Name> =
        network.status.nodes.iter().map(|report| &report.node).collect();
    candidates.sort_by_cached_key(|node| {
        let is_impaired =
            network.status.on(node.as_str()).is_some_and(|report| report.reason.is_some());
        let gateway_count = state.index_keys(GATEWAY_INDEX, node.as_str(), "").count();
        (is_impaired, is_worker(node), gateway_count)
    });
    candidates.retain(|node| has_network(node));

    // A node that cannot be decoded is no candidate.
    let nodes = candidates.into_iter().filter_map(|name| {
        Some((name, object::get::<Node>(state, None, name.as_str()).skip_undecodable()?))
    });
    let chosen = needs.choose(state, nodes, serving.as_ref());

    // Without an alternative, the current gateway stays as long as it has a report on the network.
    // A node in maintenance or with a stopped daemon still forwards traffic.
    let fallback = current.filter(|node| network.status.on(node.as_str()).is_some());
    Ok(chosen.or(fallback).cloned())
}
