//! Load balancers on a simulated node. No traffic flows, so every reachable target is healthy and
//! drains at once.

use std::sync::Arc;

use novacron_model::network::balancer::target::{Target, TargetMode, TargetReport};
use novacron_model::network::balancer::{ProxyReport, TargetState};
use novacron_model::{LoadBalancer, Result};
use novacron_store::{Key, Snapshot, object};
use tokio::time::Instant;

use super::{RETRY_DELAY, commit, report_txn};
use crate::assigned_watch::{AssignedWatch, assigned};
use crate::node::Node;

pub(super) async fn run(node: Arc<Node>) {
    let mut watch = AssignedWatch::new(&node);
    loop {
        let state = node.store.snapshot();
        let mut delay = node.config.timing.relist;
        for key in assigned::<LoadBalancer>(&node, &state) {
            if let Err(error) = reconcile(&node, &state, &key).await {
                tracing::debug!(%key, %error, "load balancer not reported");
                delay = RETRY_DELAY;
            }
        }

        if watch.wait(&node, Instant::now() + delay).await.is_none() {
            return;
        }
    }
}

/// Stores the report that a working proxy would give.
async fn reconcile(node: &Node, state: &Snapshot, key: &Key) -> Result<()> {
    let Some(balancer) = object::by_key::<LoadBalancer>(state, key.as_str())? else {
        return Ok(());
    };

    let selection = balancer.status.selection.unwrap_or_default();
    let target_report = |target: &Target| TargetReport {
        id: target.id.clone(),
        health: if target.endpoint.is_some() { TargetState::Healthy } else { TargetState::Pending },
        address: None,
        reason: None,
        drained: target.mode != TargetMode::Active,
    };
    let report = ProxyReport {
        node: node.config.node.clone(),
        observed_generation: balancer.meta.generation,
        error: None,
        selection_version: selection.version,
        pid: None,
        targets: selection.targets.iter().map(target_report).collect(),
        certificate_expiry: None,
        certificate_warnings: Vec::new(),
        acme_error: None,
        firewall_error: None,
    };

    if balancer.status.proxy.as_ref() == Some(&report) {
        return Ok(());
    }
    commit(node, report_txn(state, key, &report)?).await
}
