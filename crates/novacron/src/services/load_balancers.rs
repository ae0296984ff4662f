//! Starts the load balancers of this node, and publishes their series.

use std::sync::Arc;

use async_trait::async_trait;
use novacron_agent::{AgentHandle, ProxySettings};
use novacron_cluster::service::NodeService;
use novacron_model::monitoring::collect::{MetricSource, Scrape};

use crate::server::Node;

struct BalancerSeries(Vec<AgentHandle>);

/// The agents supervise the proxies, so this needs no task of its own.
pub fn register(node: &Node) -> Option<Arc<dyn NodeService>> {
    let directory = node.data.path().join("load-balancers");
    let settings = ProxySettings { directory, acme: node.config.acme.directory() };
    for agent in &node.agents {
        agent.start_proxies(settings.clone());
    }
    node.metrics.register(Arc::new(BalancerSeries(node.agents.clone())));
    None
}

#[async_trait]
impl MetricSource for BalancerSeries {
    async fn collect(&self, out: &mut Scrape) {
        for agent in &self.0 {
            agent.collect_load_balancers(out);
        }
    }
}
