//! The planner of load balancers: places the proxy, and reverts a spec that its node refuses.

use std::net::Ipv4Addr;

use novacron_model::cluster::node::NodeState;
use novacron_model::network::balancer::{
    ACCEPTED, AcceptedSpec, BalancerPlacement, LoadBalancerSpec, PLACEMENT, PROXY, REFUSED,
    RefusedSpec,
};
use novacron_model::{Level, LoadBalancer, Member, Name, Node, Object, Result, Time, key};
use novacron_store::{Snapshot, Txn, object};

use super::{acme_key, claimed_ports, hold_address, host_ports, release_address, targets};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record, rewrite};
use crate::cluster::data_key;
use crate::compute::vm::ports;
use crate::events::{self, CONTROL, EventDraft};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::storage::storage_placement::is_witness;

/// The inputs of one planning pass.
pub(super) struct Context<'a> {
    pub state: &'a Snapshot,
    pub key: &'a str,
    pub project: ProjectRef,
    pub balancer: &'a Object<LoadBalancer>,
    now: Time,
}

pub(super) fn plan(state: &Snapshot, key: &str, now: Time) -> Result<Plan> {
    let Some(balancer) = object::by_key::<LoadBalancer>(state, key)? else {
        return Ok(Plan::default());
    };
    let project = ProjectRef::of(state, &balancer)?;
    let context = Context { state, key, project, balancer: &balancer, now };
    let mut txn = Txn::new();
    for step in [acme_key::share, place, accept_or_revert, targets::select] {
        step(&context, &mut txn)?;
        if !txn.is_empty() {
            require_unchanged(&mut txn, Some(context.project.uid), &balancer);
            data_key::require_current_key(state, &mut txn);
            break;
        }
    }
    Ok(Plan::commit(txn))
}

fn place(context: &Context<'_>, txn: &mut Txn) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;
    let (node, reason) = choose_node(state, balancer);
    let generation = balancer.meta.generation;
    let placement = match hold_address(txn, state, context.project.uid, balancer, node.as_ref()) {
        Ok(address) => {
            let host = match &node {
                Some(node) if address.is_unspecified() => node_host(state, node),
                _ => address.to_string(),
            };
            BalancerPlacement { node, generation, address: address.to_string(), host, reason }
        }
        Err(error) => {
            let reason = Some(error.message);
            BalancerPlacement { generation, reason, ..BalancerPlacement::default() }
        }
    };
    if balancer.status.placement.as_ref() == Some(&placement) {
        return Ok(());
    }
    let rows = placement.node.iter().map(|node| row(index::NODE, node)).collect();
    require_unchanged_record(txn, state, &key::section(key, PLACEMENT));
    object::put_section(txn, state, key, PLACEMENT, &placement, rows)?;
    match (balancer.status.node(), &placement.node) {
        (Some(from), Some(to)) if from != to => {
            let text = format!("moved from node \"{from}\" to node \"{to}\"");
            record_event(context, txn, Level::Info, "load-balancer.moved", &text)
        }
        _ => Ok(()),
    }
}

/// The proxy's node, and what is wrong with it. A proxy on a node's own address stays there,
/// because it may still be serving its clients.
fn choose_node(
    state: &Snapshot,
    balancer: &Object<LoadBalancer>,
) -> (Option<Name>, Option<String>) {
    let node_state = |name: &Name| {
        Some(object::get::<Node>(state, None, name.as_str()).ok().flatten()?.status.state)
    };
    let wanted = balancer.spec.node.as_ref().or(balancer.status.node());
    if let Some(name) = wanted {
        let (spec, current) = (&balancer.spec, node_state(name));
        if spec.floating_ip.is_some()
            && spec.node.is_none()
            && matches!(current, Some(NodeState::Lost | NodeState::Fenced | NodeState::Maintenance))
            && let Some(other) = least_loaded_node(state, &balancer.spec)
        {
            return (Some(other), None);
        }
        match current {
            Some(NodeState::Lost | NodeState::Fenced) => {
                return (Some(name.clone()), Some(format!("node \"{name}\" is lost")));
            }
            Some(_) => return (Some(name.clone()), None),
            None if balancer.spec.node.is_some() => {
                return (None, Some(format!("node \"{name}\" does not exist")));
            }
            None => {}
        }
    }
    let node = least_loaded_node(state, &balancer.spec);
    let reason = node.is_none().then(|| "no node is ready".to_owned());
    (node, reason)
}

/// The ready node with the fewest load balancers. A node where a guest may hold one of the ports on
/// all addresses comes last.
fn least_loaded_node(state: &Snapshot, spec: &LoadBalancerSpec) -> Option<Name> {
    let listeners = host_ports(spec, Ipv4Addr::UNSPECIFIED.into());
    let taken: Vec<Name> =
        listeners.iter().filter_map(|port| ports::wildcard_node(state, port)).collect();
    let prefix = key::prefix::<LoadBalancer>(None);
    let load = |node: &Object<Node>| {
        let assigned = state.indexed(index::NODE, node.name(), "");
        let count = assigned.iter().filter(|key| key.as_str().starts_with(&prefix)).count();
        (taken.iter().any(|name| name.as_str() == node.name()), count)
    };
    let ready = object::list::<Node>(state, None)
        .into_iter()
        .filter(|node| node.status.remote.is_none())
        .filter(|node| node.status.state == NodeState::Ready && !is_witness(state, node.name()));
    Name::new(ready.min_by_key(load)?.name()).ok()
}

/// The host part of a node's cluster address; `localhost` for a node without one.
fn node_host(state: &Snapshot, node: &Name) -> String {
    let member = object::get::<Member>(state, None, node.as_str()).ok().flatten();
    let address = member.map(|member| member.spec.address).unwrap_or_default();
    address.rsplit_once(':').map_or("localhost", |(host, _)| host).to_owned()
}

/// Remembers a spec that the node has applied, and restores it if the node refuses a later one.
fn accept_or_revert(context: &Context<'_>, txn: &mut Txn) -> Result<()> {
    let Context { state, key, balancer, .. } = *context;
    let generation = balancer.meta.generation;
    let report = balancer.status.current_report();
    let Some(report) = report.filter(|report| report.observed_generation == generation) else {
        return Ok(());
    };
    let accepted = object::section::<AcceptedSpec>(state, key, ACCEPTED)?;
    let Some(error) = &report.error else {
        if accepted.is_none_or(|accepted| accepted.generation != generation) {
            let accepted = AcceptedSpec { generation, spec: balancer.spec.clone() };
            object::put_section(txn, state, key, ACCEPTED, &accepted, Vec::new())?;
        }
        return Ok(());
    };
    let Some(accepted) = accepted.filter(|accepted| accepted.spec != balancer.spec) else {
        return Ok(());
    };
    let (project, reverted) =
        (context.project.uid, Object { spec: accepted.spec, ..balancer.clone() });
    let Ok(address) = hold_address(txn, state, project, &reverted, balancer.status.node()) else {
        return Ok(());
    };
    release_address(txn, state, project, balancer, reverted.spec.floating_ip.as_ref())?;
    let mut rows: Vec<_> =
        claimed_ports(&reverted.spec, address).iter().flat_map(ports::port_rows).collect();
    rows.sort();
    rows.dedup();
    rewrite(txn, state, Some(project), balancer, &reverted, Some(rows))?;
    require_unchanged_record(txn, state, &key::section(key, PROXY));
    let refused = RefusedSpec { generation, error: error.clone() };
    object::put_section(txn, state, key, REFUSED, &refused, Vec::new())?;
    let text = format!("keeps its previous configuration: {}", error.message);
    record_event(context, txn, Level::Warning, "load-balancer.refused", &text)
}

/// Records an event whose text continues the sentence `load balancer "NAME" …`.
fn record_event(
    context: &Context<'_>,
    txn: &mut Txn,
    level: Level,
    kind: &str,
    text: &str,
) -> Result<()> {
    let text = format!("load balancer \"{}\" {text}", context.balancer.name());
    let object = Some(context.balancer.reference());
    events::note(txn, context.now, EventDraft { actor: CONTROL, level, kind, object, text })
}
