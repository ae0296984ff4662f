//! The `alerts` service of a node, and the sources of built-in rules that ask other members.

mod certificate;
mod disks;
mod health;
mod hosts;
mod networks;
mod quorum;

use std::sync::Arc;

use async_trait::async_trait;
use novacron_alerting::Alerting;
use novacron_cluster::route::Route;
use novacron_cluster::service::{NodeService, OnFailure};
use novacron_leader::run_alerting;
use novacron_model::Result;
use novacron_raft::RaftStore;
use tokio_util::sync::CancellationToken;

pub use health::{ClockSkew, DegradedArrays, FailingDisks, UnavailableDisks};
pub use hosts::{HostDirectory, LocalHost};
pub use networks::DeadNetworks;
pub use quorum::QuorumAtRisk;

/// Serves the facts of this host on every node, and runs alerting on a replica.
pub struct AlertService {
    pub host: Arc<LocalHost>,
    /// `None` on a worker.
    pub replica: Option<(Arc<RaftStore>, Alerting)>,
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
        let alerting = async {
            if let Some((store, alerting)) = &self.replica {
                run_alerting(store, alerting).await;
            }
        };
        let work = futures::future::join(alerting, self.host.watch_health());
        stop.run_until_cancelled(Box::pin(work)).await;
        Ok(())
    }
}
