//! Runs alerting whenever this replica is the leader. On every node, it also reports the state of
//! its host to the leader.

mod certificate;
mod hosts;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_alerting::guard::Guard;
use novacron_alerting::{AlertSource, Alerting, Finding, Sources};
use novacron_api::Cluster;
use novacron_cluster::ReplicaClusterApi;
use novacron_cluster::route::Route;
use novacron_cluster::service::{NodeService, OnFailure};
use novacron_leader::run_alerting;
use novacron_leader::series::AlertSeries;
use novacron_model::Result;
use novacron_raft::RaftStore;
use tokio_util::sync::CancellationToken;

use crate::server::{Node, Role};
use hosts::{HostDirectory, LocalHost};

/// The time limit for one notification.
const SEND_TIMEOUT: Duration = Duration::from_secs(15);

struct AlertService {
    host: Arc<LocalHost>,
    /// `None` on a worker.
    replica: Option<(Arc<RaftStore>, Alerting)>,
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of a service constructor")]
pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let host = Arc::new(LocalHost { certificate_expires: certificate::expiry(&node.config) });
    node.metrics.register(host.clone());
    let Role::Replica { member, store } = &node.role else {
        return Some(Arc::new(AlertService { host, replica: None }));
    };
    node.metrics.register(Arc::new(AlertSeries::new(store.clone())));
    let hosts = Arc::new(HostDirectory::new(member.clone(), host.clone()));
    let settings = &node.config.alerts;
    let alerting = Alerting {
        store: store.clone(),
        metrics: node.metrics.query(),
        sources: sources(node, &hosts),
        keys: member.keyring(),
        guard: Guard { hosts, denied: settings.denied_networks().unwrap_or_default() },
        interval: Duration::from_secs(settings.interval),
        timeout: SEND_TIMEOUT,
        console_url: node.config.api.public_url.clone(),
    };
    Some(Arc::new(AlertService { host, replica: Some((store.clone(), alerting)) }))
}

/// The sources of the built-in rules with `Check::Source`.
fn sources(node: &Node, hosts: &Arc<HostDirectory>) -> Sources {
    let mut sources = Sources::new();
    sources.insert("certificate-expiry", hosts.clone());
    if let Role::Replica { member, .. } = &node.role {
        let quorum = Quorum(ReplicaClusterApi { member: member.clone() });
        sources.insert("quorum-at-risk", Arc::new(quorum));
    }
    sources
}

#[async_trait]
impl NodeService for AlertService {
    fn name(&self) -> &'static str {
        "alerts"
    }

    fn on_failure(&self) -> OnFailure {
        OnFailure::Restart
    }

    fn routes(&self) -> Vec<Arc<dyn Route>> {
        vec![self.host.clone()]
    }

    async fn run(&self, stop: CancellationToken) -> Result<()> {
        if let Some((store, alerting)) = &self.replica {
            stop.run_until_cancelled(run_alerting(store, alerting)).await;
        }
        Ok(())
    }
}

struct Quorum(ReplicaClusterApi);

#[async_trait]
impl AlertSource for Quorum {
    async fn findings(&self) -> Result<Vec<Finding>> {
        let view = self.0.view().await;
        let is_degraded = view.members.iter().any(|it| it.voter && it.reachable == Some(false));
        let at_risk = is_degraded && view.tolerates == 0;
        Ok(at_risk.then(|| Finding::new(view.summary)).into_iter().collect())
    }
}
