//! Hooks of networks, ports, security groups, floating IPs and address pools.

use novacron_model::Name;
use novacron_model::network::routing::{GATEWAY, MTU, SEGMENT, UNDERLAY};
use novacron_model::network::security_group::{self, SecurityGroupNode};
use novacron_model::network::{ATTACHED_INDEX, NODES, NetworkKind, router_row};
use novacron_model::tenancy::quota::{Amounts, QuotaResource};
use novacron_model::{AddressPool, FloatingIp, Kind, Network, Port, SecurityGroup, key};
use novacron_store::version::MANAGED_NETWORKS;
use novacron_store::view::NodeView;
use novacron_store::{Key, ReadExt, Record, Snapshot, object};
use serde_json::Value;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::{Controlled, Hooks, QuotaUsage, Since};
use crate::cluster::worker::{References, Sections, WorkerRules, Write};
use crate::index::{self, OPEN, row};
use crate::network::{floating_ip, routing};

impl Controlled for Network {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(|state, key, now, _| routing::plan(state, key, now)),
        related: Some(waiting_for_uplink),
        quota: QuotaUsage::One(QuotaResource::Networks),
        tasks: None,
        worker: Some(WorkerRules {
            global: Some(is_bridge),
            sections: Sections::PerNode { list: NODES, shared: Some(add_routing) },
            references: Some(network_references),
            follow_from_index: true,
            assignment: None,
            writes: &[(NODES, Write::PerNode { index: None })],
        }),
    };
}

impl Controlled for Port {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(MANAGED_NETWORKS, "a port"),
        planner: None,
        related: Some(related_to_port),
        quota: QuotaUsage::Computed(port_usage),
        tasks: None,
        worker: Some(WorkerRules {
            references: Some(port_references),
            follow_from_index: true,
            ..WorkerRules::REFERENCED
        }),
    };
}

impl Controlled for SecurityGroup {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(MANAGED_NETWORKS, "a security group"),
        planner: None,
        related: None,
        quota: QuotaUsage::Computed(security_group_usage),
        tasks: None,
        worker: Some(WorkerRules {
            sections: Sections::PerNode { list: security_group::NODES, shared: None },
            writes: &[(security_group::NODES, Write::OwnReport(node_of_rule_report))],
            ..WorkerRules::REFERENCED
        }),
    };
}

impl Controlled for FloatingIp {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(MANAGED_NETWORKS, "a floating IP"),
        planner: Some(|state, key, _, _| floating_ip::plan(state, key)),
        // Its network may no longer need a gateway.
        related: Some(in_same_project::<Network>),
        quota: QuotaUsage::One(QuotaResource::FloatingIps),
        tasks: None,
        worker: Some(WorkerRules::REFERENCED),
    };
}

impl Controlled for AddressPool {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(MANAGED_NETWORKS, "an address pool"),
        planner: None,
        related: Some(|state, _| crate::network::balancer::all(state)),
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}

fn node_of_rule_report(json: &str) -> Option<Name> {
    serde_json::from_str::<SecurityGroupNode>(json).ok().map(|report| report.node)
}

/// A VM may wait for a node on which the network's uplink is up.
fn waiting_for_uplink(state: &Snapshot, network_key: &str) -> Vec<Key> {
    let network = object::get_spec::<Network>(state, network_key).skip_undecodable();
    let has_uplink = network.is_some_and(|network| network.spec.uplink.is_some());
    if !has_uplink {
        return Vec::new();
    }

    let mut waiting = state.indexed(index::PENDING, OPEN, "");
    waiting.extend(state.indexed(index::LOST, OPEN, ""));
    waiting
}

fn is_bridge(records: &[&Record]) -> bool {
    let spec: Vec<&Record> = records.iter().copied().take(1).collect();
    let network = object::assemble::<Network>(&spec).skip_undecodable();
    network.is_some_and(|network| network.spec.kind == NetworkKind::Bridge)
}

fn add_routing(state: &Snapshot, view: &mut NodeView, network_key: &str) {
    for section in [SEGMENT, GATEWAY, UNDERLAY, MTU] {
        view.add_record(state, &key::section(network_key, section));
    }
}

/// A node on a network needs all of its ports and floating IPs, and the networks of its router.
fn network_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(network) = object::get_spec::<Network>(state, key).skip_undecodable() else { return };
    if !network.spec.has_ports() {
        return;
    }

    references.add_indexed(row(ATTACHED_INDEX, &network.meta.uid));
    if let Some(router) = &network.spec.router
        && let Some(project) = project_of(key)
    {
        references.add_indexed(router_row(project, router));
    }
}

fn port_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(port) = object::get_spec::<Port>(state, key).skip_undecodable() else { return };
    for group in &port.spec.security_groups {
        references.add::<SecurityGroup>(group.as_str());
    }
}

/// A deleted port no longer names its network, so this finds them by project.
fn related_to_port(state: &Snapshot, key: &str) -> Vec<Key> {
    [in_same_project::<Network>(state, key), in_same_project::<FloatingIp>(state, key)].concat()
}

fn project_of(object_key: &str) -> Option<Uuid> {
    object_key.split('/').nth(1)?.parse().ok()
}

fn in_same_project<K: Kind>(state: &Snapshot, object_key: &str) -> Vec<Key> {
    let prefix = key::prefix::<K>(project_of(object_key));
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    specs.map(|record| record.key.clone()).collect()
}

fn port_usage(_owner: &str, spec: &RawValue) -> Option<Amounts> {
    let spec: Value = serde_json::from_str(spec.get()).ok()?;
    spec["host_address"].is_string().then(|| Amounts::from([(QuotaResource::Addresses, 1)]))
}

fn security_group_usage(_owner: &str, spec: &RawValue) -> Option<Amounts> {
    let spec: Value = serde_json::from_str(spec.get()).ok()?;
    let rules = u64::try_from(spec["rules"].as_array().map_or(0, Vec::len)).ok()?;
    Some(Amounts::from([(QuotaResource::SecurityGroups, 1), (QuotaResource::SecurityRules, rules)]))
}
