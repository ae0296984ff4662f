//! Reports which networks are usable on this node. It checks when a network or bridge is added or
//! removed, and periodically. A bridge change also wakes the guests' actors.

pub(crate) mod balancer;

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt};
use novacron_model::monitoring::event::Level;
use novacron_model::network::{self, NetworkKind, NetworkNode};
use novacron_model::{Kind, Network, Object, Result, key};
use novacron_store::{Key, Selection, Snapshot, Watch, object};
use tokio::time::sleep;

use crate::compute::vm::bridges;
use crate::node::Node;
use crate::report;

const BACKOFF_MIN: Duration = Duration::from_millis(200);

pub(crate) async fn run(node: Arc<Node>) {
    let mut networks = watch(&node);
    let hypervisor = node.config.hypervisor.clone();
    let mut links: BoxStream<'static, ()> = match hypervisor.bridges() {
        Some(bridges) => bridges.changes(),
        None => Box::pin(futures::stream::pending()),
    };
    let mut backoff = BACKOFF_MIN;
    while !node.shutdown.is_cancelled() {
        let next = if reconcile(&node).await {
            backoff = BACKOFF_MIN;
            node.config.timing.usage
        } else {
            backoff = (backoff * 2).min(node.config.timing.usage);
            backoff
        };
        tokio::select! {
            () = node.shutdown.cancelled() => return,
            () = sleep(next) => {}
            changes = networks.next() => match changes {
                // The store has shut down.
                None => return,
                Some(Err(_)) => networks = watch(&node),
                Some(Ok(_)) => {}
            },
            Some(()) = links.next() => wake_guests(&node),
        }
    }
}

fn watch(node: &Node) -> Watch {
    let prefix = format!("{}/", Network::KIND);
    node.store.watch(Selection::Prefix(prefix), node.store.snapshot().revision())
}

fn wake_guests(node: &Node) {
    for key in node.actors.guests() {
        node.actors.wake(&key);
    }
}

/// Reports changes; returns `false` if a report failed.
async fn reconcile(node: &Node) -> bool {
    let state = node.store.snapshot();
    let mut all_reported = true;
    for key in object_keys(&state) {
        let result = match object::by_key::<Network>(&state, key.as_str()) {
            Ok(Some(network)) => report(node, &state, &key, &network).await,
            Ok(None) => Ok(()),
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

async fn report(node: &Node, state: &Snapshot, key: &Key, network: &Object<Network>) -> Result<()> {
    let (NetworkKind::Bridge, Some(bridge)) = (network.spec.kind, &network.spec.bridge) else {
        return Ok(());
    };
    let reason = bridges::check(node, bridge).await.err().map(|error| error.message);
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
