//! Status reports for the node and its pools.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::cluster::node::{HypervisorReport, NodeReport};
use novacron_model::storage::pool::{self, PoolNode, PoolUsage};
use novacron_model::{Error, Kind, Node as NodeKind, Object, Pool as PoolKind, Result, Time, key};
use novacron_store::{Key, Selection, Snapshot, Watch, object};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use uuid::Uuid;

use crate::node::Node;
use crate::report;
use crate::storage::volume_usage;

/// Free space that changed by less than 1 % of the total is not worth a commit.
const WORTH: u64 = 100;
/// How long a pool may take to respond. A pool on a mount whose server is gone never does.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Unfinished usage queries, by pool uid. A query on a hung mount never returns, so each pool gets
/// at most one.
type Looks = HashMap<Uuid, AbortOnDropHandle<Result<PoolUsage>>>;

/// Reports the node once its object exists, and its pools periodically.
pub(crate) async fn run(node: Arc<Node>) {
    let started = node.now();
    let mut pause = Duration::from_millis(100);
    let (mut kinds, mut looks) = (watches(&node), Looks::new());
    while !node.ending.is_cancelled() {
        let done = report(&node, started, &mut looks).await;
        let next = match done {
            Ok(()) => node.config.timing.usage,
            Err(error) => {
                tracing::debug!(%error, "node not reported yet");
                pause = (pause * 2).min(node.config.timing.usage);
                pause
            }
        };
        let [nodes, pools] = &mut kinds;
        let heard = tokio::select! {
            () = node.ending.cancelled() => return,
            () = sleep(next) => continue,
            changes = nodes.next() => changes,
            changes = pools.next() => changes,
        };
        match heard {
            // The store has shut down.
            None => return,
            // Each round reads everything anyway, so only the watch position is lost.
            Some(Err(_)) => kinds = watches(&node),
            Some(Ok(_)) => {}
        }
    }
}

/// Watches nodes and pools from the current revision.
fn watches(node: &Node) -> [Watch; 2] {
    [NodeKind::KIND, PoolKind::KIND].map(|kind| {
        let prefix = format!("{kind}/");
        node.store.watch(Selection::Prefix(prefix), node.store.snapshot().revision())
    })
}

async fn report(node: &Arc<Node>, started: Time, looks: &mut Looks) -> Result<()> {
    report_node(node, started).await?;
    report_pools(node, looks).await?;
    volume_usage::sample(node).await
}

async fn report_node(node: &Node, started: Time) -> Result<()> {
    let at = node.store.snapshot();
    let own = object::expect::<NodeKind>(&at, None, node.name())?;
    let report = node_report(node, started);
    if own.status.report.as_ref() == Some(&report) {
        return Ok(());
    }
    let family = Key::from(key::object::<NodeKind>(None, node.name()));
    let txn = report::section(&at, &family, "report", &report)?;
    commit(node, &family, txn).await
}

fn node_report(node: &Node, started: Time) -> NodeReport {
    let host = &node.config.host;
    let driver = node.config.hypervisor.capabilities();
    NodeReport {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        hostname: host.hostname.clone(),
        boot_id: host.boot_id.clone(),
        started,
        cpus: host.cpus,
        cpu_model: host.cpu_model.clone(),
        memory: host.memory,
        cells: host.cells.clone(),
        hypervisors: vec![HypervisorReport {
            driver: driver.driver.to_owned(),
            version: driver.version.clone(),
            accelerator: driver.accelerator.clone(),
            reason: driver.reason.clone(),
            powers: driver.powers.iter().map(|power| (*power).to_owned()).collect(),
            lacks: driver.lacks.iter().map(|part| (*part).to_owned()).collect(),
            cpu: driver.cpu.clone(),
        }],
        remarks: host.remarks.clone(),
        simulated: host.simulated,
    }
}

async fn report_pools(node: &Arc<Node>, looks: &mut Looks) -> Result<()> {
    let at = node.store.snapshot();
    let pools = object::list::<PoolKind>(&at, None);
    node.close_pools(&pools).await;
    for pool in &pools {
        report_pool(node, &at, pool, looks).await?;
    }
    Ok(())
}

async fn report_pool(
    node: &Arc<Node>,
    at: &Snapshot,
    pool: &Object<PoolKind>,
    looks: &mut Looks,
) -> Result<()> {
    let usage = usage(node, pool, looks).await;
    let old = pool.status.on(node.name());
    let usage = usage.unwrap_or_else(|error| PoolUsage {
        error: Some(error.message),
        ..old.cloned().unwrap_or_default()
    });
    if old.is_some_and(|old| !should_report(old, &usage)) {
        return Ok(());
    }
    let family = Key::from(key::object::<PoolKind>(None, pool.name()));
    let section = format!("{}/{}", pool::NODES, node.name());
    let now = PoolNode { node: node.config.node.clone(), usage };
    let txn = report::section(at, &family, &section, &now)?;
    commit(node, &family, txn).await
}

async fn usage(node: &Arc<Node>, pool: &Object<PoolKind>, looks: &mut Looks) -> Result<PoolUsage> {
    let (uid, name) = (pool.meta.uid, pool.name().to_owned());
    let mut look = looks.remove(&uid).unwrap_or_else(|| {
        let (node, span) = (node.clone(), node.span().clone());
        let look = async move { node.pool(&node.store.snapshot(), &name).await?.usage().await };
        AbortOnDropHandle::new(tokio::spawn(look.instrument(span)))
    });
    if let Ok(ended) = timeout(TIMEOUT, &mut look).await {
        let lost = |error| Error::internal(format!("the pool usage query was aborted: {error}"));
        return ended.map_err(lost)?;
    }
    looks.insert(uid, look);
    let place = pool.spec.path.as_deref().unwrap_or("its disk");
    Err(Error::unavailable(format!("{place} is not responding")))
}

fn should_report(old: &PoolUsage, new: &PoolUsage) -> bool {
    let moved = old.free.0.abs_diff(new.free.0) > old.total.0 / WORTH;
    moved || old.total != new.total || old.path != new.path || old.error != new.error
}

async fn commit(node: &Node, family: &Key, txn: novacron_store::Txn) -> Result<()> {
    node.commit(txn).await.map_err(|error| {
        report::warn(family, &error);
        Error::unavailable(error.to_string())
    })
}

#[cfg(test)]
mod tests {
    use novacron_model::Bytes;

    use super::*;

    #[test]
    fn a_hundredth_is_not_worth_a_commit() {
        let usage =
            |free| PoolUsage { total: Bytes(1000), free: Bytes(free), ..PoolUsage::default() };
        assert!(!should_report(&usage(500), &usage(490)));
        assert!(should_report(&usage(500), &usage(489)));
        let broken = PoolUsage { error: Some("gone".into()), ..usage(500) };
        assert!(should_report(&usage(500), &broken));
    }
}
