//! The node's part of load balancing: it runs the proxies that are placed here, and forwards the
//! ports of local targets on `user` networks.

mod certificates;
mod config;
mod events;
mod forwards;
mod host;
pub(crate) mod proxies;
mod runner;
mod simulated;
mod traffic;

use std::sync::Arc;
use std::time::Duration;

use novacron_model::network::balancer::target::{MEMBERSHIPS, Membership};
use novacron_model::network::balancer::{PLACEMENT, PROXY, ProxyReport};
use novacron_model::{Error, Result, key};
use novacron_store::{Key, Snapshot, Txn};

use crate::node::Node;
use crate::report;

/// Delay before a failed step is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Starts the loops that need no proxy process.
pub(crate) fn start(node: &Arc<Node>) {
    node.spawn(forwards::run(node.clone()));
    if node.config.host.simulated {
        node.spawn(simulated::run(node.clone()));
    }
}

impl crate::AgentHandle {
    /// Runs the proxies of this node's load balancers, and adopts those of an earlier daemon.
    pub fn start_proxies(&self, settings: proxies::ProxySettings) {
        if !self.node.config.host.simulated {
            self.node.spawn(proxies::run(self.node.clone(), settings));
        }
    }
}

/// The memberships of a VM in load balancers.
pub(crate) fn memberships(state: &Snapshot, vm: &Key) -> Vec<Membership> {
    let prefix = key::section(vm.as_str(), &format!("{MEMBERSHIPS}/"));
    let records = state.scan(&prefix, &prefix);
    records.filter_map(|record| serde_json::from_str(record.value.get()).ok()).collect()
}

/// A transaction that writes a proxy's report, unless the load balancer has moved.
fn report_txn(state: &Snapshot, key: &Key, proxy: &ProxyReport) -> Result<Txn> {
    let placement = report::unchanged(state, &key::section(key.as_str(), PLACEMENT));
    Ok(report::section(state, key, PROXY, proxy)?.require(placement))
}

async fn commit(node: &Node, txn: Txn) -> Result<()> {
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}
