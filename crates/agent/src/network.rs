//! Keeps this node's data path current, and reports which networks are usable on it. It runs when
//! a network object or a bridge changes, and periodically to repair drift. A bridge change also
//! wakes the guests' actors.
//!
//! `desired` computes the node's desired state from the networks and their ports, and the
//! `NetworkDriver` applies it. A guest gets its tap only after its port's rules are in effect. The
//! driver also tests whether the host's firewalls pass traffic, and the result goes into the
//! network's status.
//!
//! When it is this node's turn to change an uplink, `uplink::trial` applies the change, and keeps
//! it only if the node still reaches the cluster.
//!
//! On a load balancer's node, `balancer::runner` configures the proxy process, and reports health
//! and draining (`docs/decisions/0026-one-proxy-per-load-balancer.md`).

pub(crate) mod data_path;
mod desired;
mod egress;
mod encryption;
pub(crate) mod link_probe;
mod replication;
mod rule_reports;
mod status;
pub(crate) mod uplink;

pub(crate) mod balancer;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use novacron_base::Backoff;
use novacron_model::monitoring::event::Level;
use novacron_model::network::{self, NetworkKind, NetworkNode};
use novacron_model::{Network, Object, Result, key};
use novacron_network::driver::{Failures, Inspection};
use novacron_store::{Key, Selection, Snapshot, Watch, object, version};
use tokio::time::{Instant, sleep_until};

use crate::compute::vm::bridges;
use crate::node::Node;
use crate::report;

const BACKOFF_MIN: Duration = Duration::from_millis(200);
const RESTORE_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// The kinds that affect the data path. Load balancers have rows of `network::access_row`.
const WATCHED: [&str; 8] = [
    "network",
    "port",
    "security-group",
    "floating-ip",
    "load-balancer",
    "uplink",
    "member",
    "cluster",
];

/// Reconciles the node's networks until the agent shuts down. Each pass applies the desired state
/// and reports each network's status, which includes an inspection of whether the host's firewalls
/// pass its traffic. A failed pass is retried with a back-off.
pub(crate) async fn run(node: Arc<Node>) {
    let bridges = node.drivers.enabled().into_iter().find_map(novacron_driver::Hypervisor::bridges);
    let mut links: BoxStream<'static, ()> = match bridges {
        Some(bridges) => bridges.changes(),
        None => Box::pin(futures::stream::pending()),
    };

    let mut routes = node.config.network.route_changes();

    // Repairs have no interval of their own, and share that of the storage usage measurements.
    let repair_interval = node.config.timing.usage;
    let mut backoff = Backoff::new(2 * BACKOFF_MIN, repair_interval);
    let mut repair_at = Instant::now();
    let mut inspected = Inspected::default();

    while !node.shutdown.is_cancelled() {
        // The watches start at this revision: earlier changes are covered by this pass, and any
        // later one causes another.
        let state = node.store.snapshot();
        let revision = state.revision();
        let watch = |kind: &str| node.store.watch(Selection::Prefix(format!("{kind}/")), revision);
        let mut watches = WATCHED.map(watch);

        // A periodic repair also rewrites what the driver believes to be current, to undo drift.
        let repair = Instant::now() >= repair_at;
        if repair {
            repair_at = Instant::now() + repair_interval;
        }
        let failures = data_path::apply(&node, repair).await;
        inspected.refresh(&node, repair).await;

        let all_reported = report_all(&node, &state, &failures, inspected.result.as_ref()).await;
        let next_pass = if all_reported && failures.is_empty() {
            backoff.reset();
            repair_at
        } else {
            repair_at.min(Instant::now() + backoff.next_delay())
        };

        tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = sleep_until(next_pass) => {}
            is_store_open = next_change(&mut watches) => if !is_store_open { return; },
            // A bridge that was created again has none of its ports. The VMs' actors plug their
            // NICs in again, and a repair does that for the networks with a VLAN tag or a filter.
            Some(()) = links.next() => {
                wake_guests(&node);
                if data_path::has_bridged_networks(&node).await {
                    repair_at = Instant::now();
                }
            }
            // The links by which guests may leave follow the default route.
            Some(()) = routes.next() => data_path::forget_routes(&node).await,
        }
    }
}

/// Restores the node's nftables tables after a firewall reload. It is a task of its own, because
/// [`run`] may wait for the store.
pub(crate) async fn guard_ruleset(node: Arc<Node>) {
    let mut changes = node.config.network.ruleset_changes();
    while let Some(Some(())) = node.shutdown.run_until_cancelled(changes.next()).await {
        if let Err(error) = node.config.network.restore_ruleset().await {
            tracing::warn!(%error, "cannot restore the node's nftables table");
        }
        node.proxies.recheck_firewalls();

        // Two programs that undo each other's changes must not keep a CPU busy.
        tokio::time::sleep(RESTORE_INTERVAL_MIN).await;
    }
}

/// The last inspection of this node's managed networks.
#[derive(Default)]
struct Inspected {
    result: Option<Inspection>,
    peers: BTreeSet<Ipv4Addr>,
}

impl Inspected {
    /// Inspects at each repair, for the first managed network, and when the members change.
    async fn refresh(&mut self, node: &Node, repair: bool) {
        let peers = data_path::peers(node).await;
        if repair || self.result.is_none() || peers != self.peers {
            *self = Self { result: node.config.network.inspect().await, peers };
        }
    }
}

/// Waits for a change; returns `false` if the store has shut down.
async fn next_change(watches: &mut [Watch]) -> bool {
    let mut changes = Vec::new();
    for watch in watches {
        changes.push(Box::pin(watch.next()));
    }
    let (first_change, ..) = futures::future::select_all(changes).await;
    first_change.is_some()
}

fn wake_guests(node: &Node) {
    for key in node.actors.guests() {
        node.actors.wake(&key);
    }
}

/// Reports this node's WireGuard key, its egress and its status of each network, where they have
/// changed. Returns `false` if the caller must try again.
///
/// `applied` is the store's snapshot from before the data path was applied. A network that it lacks
/// may not have been set up yet, and waits for the next pass.
async fn report_all(
    node: &Node,
    applied: &Snapshot,
    failures: &Failures,
    inspection: Option<&Inspection>,
) -> bool {
    let state = node.store.snapshot();
    // A node's removal deletes its reports, and its daemon must not restore them before it stops.
    if state.get(&key::object::<novacron_model::Node>(None, node.name())).is_none() {
        return false;
    }

    let mut all_reported = true;
    if let Err(error) = encryption::report(node, applied, failures.encryption.as_ref()).await {
        tracing::warn!(%error, "WireGuard key not reported");
        all_reported = false;
    }
    if let Err(error) = egress::report(node, failures.host.as_ref()).await {
        tracing::warn!(%error, "egress not reported");
        all_reported = false;
    }
    if let Err(error) = rule_reports::report(node, applied, failures).await {
        tracing::debug!(%error, "security groups not reported");
        all_reported = false;
    }

    for key in network_keys(applied) {
        let result = match object::by_key::<Network>(&state, key.as_str()) {
            Ok(Some(network)) if network.spec.kind != NetworkKind::User => {
                // There is no result until this node has reported the network's uplink, and that
                // report causes another pass.
                let Some(uplink_check) = uplink::check(node, &state, &network) else { continue };
                let network_check = check(node, &network, failures).await;
                let current = match uplink_check.and(network_check) {
                    Ok(()) => ready_status(node, &state, &network, inspection),
                    Err(error) => failed_status(node, &network, error.message),
                };
                report(node, &state, &key, &network, current).await
            }
            // The network was deleted, or is a `user` network, which needs nothing on the node.
            Ok(_) => continue,
            Err(error) => Err(error),
        };
        match result {
            Ok(is_stored) => all_reported &= is_stored,
            Err(error) => {
                tracing::warn!(%key, %error, "network not reported");
                all_reported = false;
            }
        }
    }
    all_reported
}

/// The status of a usable network. That of a managed network includes the node's inspection.
fn ready_status(
    node: &Node,
    state: &Snapshot,
    network: &Object<Network>,
    inspection: Option<&Inspection>,
) -> NetworkNode {
    let name = &node.config.node;
    match inspection {
        Some(inspection) if network.spec.kind == NetworkKind::Managed => {
            if version::active(state.state()) < version::NETWORK_INSPECTION {
                status::managed_report_before_version_5(name, network, inspection)
            } else {
                status::managed_report(name, network, inspection)
            }
        }
        _ => NetworkNode::ready(name.clone()),
    }
}

fn failed_status(node: &Node, network: &Object<Network>, reason: String) -> NetworkNode {
    // A temporary failure must not raise the network's MTU.
    let max_mtu = network.status.on(node.name()).and_then(|last| last.max_mtu);
    NetworkNode { max_mtu, ..NetworkNode::failed(node.config.node.clone(), reason) }
}

fn network_keys(state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<Network>(None);
    let records = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    records.map(|record| record.key.clone()).collect()
}

/// Checks that NICs can use the network on this node.
async fn check(node: &Node, network: &Object<Network>, failures: &Failures) -> Result<()> {
    if let Some(bridge) = network.spec.host_link() {
        bridges::check(node, &bridge).await?;
    }
    if !network.spec.has_ports() {
        return Ok(());
    }

    let mut failure = failures.networks.get(&network.meta.uid);
    if failure.is_none() && network.spec.kind == NetworkKind::Managed {
        failure = failures.host.as_ref();
    }

    let mut error = match (node.config.network.check(), failure) {
        (Err(error), _) => error,
        (Ok(()), Some(failure)) => failure.clone(),
        (Ok(()), None) => return Ok(()),
    };
    error.message = format!("{} on node \"{}\"", error.message, node.name());
    Err(error)
}

/// Stores this node's status of a network if it has changed, with an event if its reason has.
/// Returns `false` if the commit has failed.
async fn report(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    network: &Object<Network>,
    current: NetworkNode,
) -> Result<bool> {
    let before = network.status.on(node.name());
    if before == Some(&current) {
        return Ok(true);
    }

    let section = format!("{}/{}", network::NODES, node.name());
    let mut txn = report::section(state, key, &section, &current)?;

    let (level, kind) = match (current.ready, &current.reason) {
        (true, None) => (Level::Info, "network.ready"),
        (true, Some(_)) => (Level::Warning, "network.degraded"),
        (false, _) => (Level::Warning, "network.failed"),
    };
    let text = match &current.reason {
        Some(reason) => format!("network \"{}\": {reason}", network.name()),
        None => format!("network \"{}\" is ready on node \"{}\"", network.name(), node.name()),
    };
    if before.is_none_or(|before| before.reason != current.reason) {
        report::add_event(&mut txn, node, network, level, kind, text)?;
    }

    if let Err(error) = node.commit(txn).await {
        report::warn(key, &error);
        return Ok(false);
    }
    Ok(true)
}
