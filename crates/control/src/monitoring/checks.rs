//! The built-in rules for nodes, quorum, pools and certificates.

use novacron_model::cluster::node::NodeState;
use novacron_model::monitoring::alert::Severity;
use novacron_model::storage::pool::PoolUsage;
use novacron_model::{Node, Object, Pool, Seconds, Time, Vm};
use novacron_store::{Snapshot, object};

use super::Finding;
use super::built_in::{BuiltIn, Check};
use crate::cluster::{ha_suspension, settings};
use crate::compute::vm;
use crate::index;

const POOL_PERCENT_MAX: u128 = 85;

pub(super) const NODE_DOWN: BuiltIn = BuiltIn {
    name: "node-down",
    description: "A node has lost its lease. One in maintenance counts only if it still has guests.",
    severity: Severity::Critical,
    pending: Seconds(0),
    check: Check::State(lost_nodes),
};

pub(super) const QUORUM_AT_RISK: BuiltIn = BuiltIn {
    name: "quorum-at-risk",
    description: "A voter is unreachable, and the failure of one more would stop the cluster.",
    severity: Severity::Critical,
    pending: Seconds(30),
    check: Check::Source,
};

pub(super) const POOL_FILLING: BuiltIn = BuiltIn {
    name: "pool-filling",
    description: "A pool is at least 85 % full.",
    severity: Severity::Warning,
    pending: Seconds(300),
    check: Check::State(full_pools),
};

pub(super) const CERTIFICATE_EXPIRY: BuiltIn = BuiltIn {
    name: "certificate-expiry",
    description: "The TLS certificate of a node's API expires within 21 days.",
    severity: Severity::Warning,
    pending: Seconds(0),
    check: Check::Source,
};

/// Whether a node that is down is in maintenance, and takes no guest with it.
pub(super) fn is_down_as_planned(state: &Snapshot, node: &Object<Node>) -> bool {
    let has_guest_here = |vm: &Object<Vm>| {
        vm::is_live(vm) && vm::node(vm).is_some_and(|name| name.as_str() == node.name())
    };
    node.status.maintenance.is_some()
        && !object::indexed::<Vm>(state, index::NODE, node.name()).iter().any(has_guest_here)
}

fn lost_nodes(state: &Snapshot, now: Time) -> Vec<Finding> {
    // No node is marked as lost while HA is suspended.
    let timeout = settings::read(state).ha_timeout_seconds;
    let would_be_lost = |node: &Object<Node>| {
        let since = node.status.health.as_ref().map_or(now, |health| health.since);
        node.status.state == NodeState::Suspect
            && ha_suspension::is_suspended(state)
            && !node.status.is_restarting()
            && now >= since.plus(timeout)
    };
    let is_down = |node: &&Object<Node>| {
        let is_lost = matches!(node.status.state, NodeState::Lost | NodeState::Fenced);
        (is_lost || would_be_lost(node)) && !is_down_as_planned(state, node)
    };
    let finding = |node: &Object<Node>| {
        Finding::new(format!("node \"{}\" is down", node.name())).label("node", node.name())
    };
    object::list::<Node>(state, None).iter().filter(is_down).map(finding).collect()
}

/// Finds the pools that are at least `POOL_PERCENT_MAX` percent full, on each node that can access
/// them.
fn full_pools(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    for pool in object::list::<Pool>(state, None) {
        for report in &pool.status.nodes {
            let Some(usage) = high_pool_usage(&report.usage) else { continue };

            let name = pool.name();
            let node = &report.node;
            // Every node reports a shared pool; equal labels make one alert of them.
            let finding = if pool.spec.shared {
                Finding::new(format!("pool \"{name}\" {usage}"))
            } else {
                Finding::new(format!("pool \"{name}\" on node \"{node}\" {usage}"))
                    .label("node", node)
            };
            findings.push(finding.label("pool", name));
        }
    }
    findings
}

/// Says how full a usable pool is, if it reaches `POOL_PERCENT_MAX`. A pool that reports no size
/// counts as empty.
pub(super) fn high_pool_usage(usage: &PoolUsage) -> Option<String> {
    let free = usage.free;
    let used = u128::from(usage.total.0.saturating_sub(free.0));
    let percent = (used * 100).checked_div(u128::from(usage.total.0))?;

    let is_high = usage.error.is_none() && percent >= POOL_PERCENT_MAX;
    is_high.then(|| format!("is {percent} % full, with {free} free"))
}
