//! Runs the connections to other sites on every replica.

use std::sync::Arc;

use novacron_agent::SiteClient;
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_node_services::sites::{SiteConnector, Sites};

use crate::server::{Node, Role};

/// `None` on a worker, which cannot decrypt a site's key.
fn connector(role: &Role) -> Option<Arc<SiteConnector>> {
    let Role::Replica { member, .. } = role else { return None };
    Some(Arc::new(SiteConnector::new(role.store(), member.keyring())))
}

pub fn for_agent(role: &Role) -> Option<Arc<dyn SiteClient>> {
    Some(connector(role)?)
}

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let Role::Replica { member, store } = &node.role else { return None };
    let sites = Arc::new(Sites {
        node: member.name.clone(),
        store: store.clone(),
        connector: connector(&node.role)?,
        agent: node.agents.first().cloned(),
        listen: node.config.sites.listen,
        advertise: node.config.sites.advertise.clone(),
    });
    Some(from_fn("sites", OnFailure::Restart, sites, |sites, stop| async move {
        stop.run_until_cancelled(Box::pin(sites.run())).await;
        Ok(())
    }))
}
