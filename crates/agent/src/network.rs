//! Keeps this node's data path current, and reports which networks are usable on it. It runs when
//! a network object or a bridge changes, and periodically to repair drift. A bridge change also
//! wakes the guests' actors.

pub(crate) mod data_path;
mod desired;

pub(crate) mod balancer;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use novacron_model::monitoring::event::Level;
use novacron_model::network::{self, NetworkKind, NetworkNode};
use novacron_model::{Network, Object, Result, key};
use novacron_network::driver::Failures;
use novacron_store::{Key, Selection, Snapshot, Watch, object};
use tokio::time::{Instant, sleep_until};

use crate::compute::vm::bridges;
use crate::node::Node;
use crate::report;

const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// The kinds that affect the data path. Load balancers have rows of `network::access_row`.
const WATCHED: [&str; 5] = ["network", "port", "security-group", "floating-ip", "load-balancer"];

pub(crate) async fn run(node: Arc<Node>) {
    let bridges = node.drivers.enabled().into_iter().find_map(novacron_driver::Hypervisor::bridges);
    let mut links: BoxStream<'static, ()> = match bridges {
        Some(bridges) => bridges.changes(),
        None => Box::pin(futures::stream::pending()),
    };
    let (mut backoff, mut repair_at) = (BACKOFF_MIN, Instant::now());
    let interval = node.config.timing.usage;
    while !node.shutdown.is_cancelled() {
        // A new watch skips the changes that this pass covers.
        let revision = node.store.snapshot().revision();
        let watch = |kind: &str| node.store.watch(Selection::Prefix(format!("{kind}/")), revision);
        let mut watches = WATCHED.map(watch);
        let repair = Instant::now() >= repair_at;
        if repair {
            repair_at = Instant::now() + interval;
        }
        let failures = data_path::apply(&node, repair).await;
        let next = if report_all(&node, &failures).await && failures.is_empty() {
            backoff = BACKOFF_MIN;
            repair_at
        } else {
            backoff = (backoff * 2).min(interval);
            repair_at.min(Instant::now() + backoff)
        };
        tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = sleep_until(next) => {}
            is_open = next_change(&mut watches) => if !is_open { return; },
            Some(()) = links.next() => wake_guests(&node),
        }
    }
}

/// Waits for a change; returns `false` if the store has shut down.
async fn next_change(watches: &mut [Watch]) -> bool {
    let mut changes = Vec::new();
    for watch in watches {
        changes.push(Box::pin(watch.next()));
    }
    futures::future::select_all(changes).await.0.is_some()
}

fn wake_guests(node: &Node) {
    for key in node.actors.guests() {
        node.actors.wake(&key);
    }
}

/// Reports changes; returns `false` if a report failed.
async fn report_all(node: &Node, failures: &Failures) -> bool {
    let state = node.store.snapshot();
    // A node's removal deletes its reports, and its daemon must not restore them before it stops.
    if state.get(&key::object::<novacron_model::Node>(None, node.name())).is_none() {
        return false;
    }
    let mut all_reported = true;
    for key in object_keys(&state) {
        let result = match object::by_key::<Network>(&state, key.as_str()) {
            Ok(Some(network)) if network.spec.kind != NetworkKind::User => {
                let reason = check(node, &network, failures).await.err();
                report(node, &state, &key, &network, reason.map(|error| error.message)).await
            }
            Ok(_) => Ok(()),
            Err(error) => Err(error),
        };
        if let Err(error) = result {
            tracing::warn!(%key, %error, "network not reported");
            all_reported = false;
        }
    }
    all_reported
}

fn object_keys(state: &Snapshot) -> Vec<Key> {
    let prefix = key::prefix::<Network>(None);
    let records = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    records.map(|record| record.key.clone()).collect()
}

/// Checks that NICs can use the network on this node.
async fn check(node: &Node, network: &Object<Network>, failures: &Failures) -> Result<()> {
    if let Some(bridge) = &network.spec.bridge {
        bridges::check(node, bridge).await?;
    }
    if !network.spec.has_ports() {
        return Ok(());
    }
    let failure = failures.networks.get(&network.meta.uid).cloned();
    node.config.network.check().and(failure.map_or(Ok(()), Err)).map_err(|mut error| {
        error.message = format!("{} on node \"{}\"", error.message, node.name());
        error
    })
}

async fn report(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    network: &Object<Network>,
    reason: Option<String>,
) -> Result<()> {
    let current = NetworkNode { node: node.config.node.clone(), ready: reason.is_none(), reason };
    let before = network.status.on(node.name());
    if before == Some(&current) {
        return Ok(());
    }
    let section = format!("{}/{}", network::NODES, node.name());
    let mut txn = report::section(state, key, &section, &current)?;
    let (level, kind) = if current.ready {
        (Level::Info, "network.ready")
    } else {
        (Level::Warning, "network.failed")
    };
    let text = match &current.reason {
        Some(reason) => format!("network \"{}\": {reason}", network.name()),
        None => format!("network \"{}\" is ready on node \"{}\"", network.name(), node.name()),
    };
    report::add_event(&mut txn, node, network, level, kind, text)?;
    if let Err(error) = node.commit(txn).await {
        report::warn(key, &error);
    }
    Ok(())
}
