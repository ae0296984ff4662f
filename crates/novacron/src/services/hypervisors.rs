//! Runs the service for remote hypervisors on every replica, and lists their drivers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_api::config::RemoteDisks;
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_cluster::{clock, identity};
use novacron_driver::remote::{Endpoint, RemoteHypervisor};
use novacron_driver_hyperv::HyperV;
use novacron_driver_vsphere::Vsphere;
use novacron_model::compute::driver::Driver;
use novacron_model::{Error, Result};
use novacron_remote::{Connector, NodeLease, RemoteHypervisors, RemoteMetrics};
use rustls::ClientConfig;

use crate::server::{Node, Role};

/// A slower renewal leaves too little of the lease to start an operation in.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

fn connect(
    kind: Driver,
    endpoint: Endpoint,
    tls: ClientConfig,
) -> Result<Arc<dyn RemoteHypervisor>> {
    match kind {
        Driver::Vsphere => Ok(Arc::new(Vsphere::new(endpoint, tls)?)),
        Driver::Hyperv => Ok(Arc::new(HyperV::new(endpoint, tls)?)),
        _ => Err(Error::unsupported(format!("this node has no {kind} driver"))),
    }
}

/// `None` on a worker, which cannot decrypt passwords.
fn connector(role: &Role) -> Option<Connector> {
    let Role::Replica { member, .. } = role else { return None };
    Some(Connector { keys: member.keyring(), new_driver: connect })
}

/// Lets the API read the disks of discovered VMs.
pub fn remote_disks(role: &Role) -> Option<RemoteDisks> {
    let connector = connector(role)?;
    Some(Arc::new(move |hypervisor, vm, position| {
        connector.clone().read_disk(hypervisor, vm, position).boxed()
    }))
}

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let (connector, deps) = (connector(&node.role)?, node.role.agent_deps());
    let metrics = Arc::new(RemoteMetrics::default());
    node.metrics.register(metrics.clone());
    let hypervisors = RemoteHypervisors {
        node: deps.node,
        store: node.role.store(),
        lease: Arc::new(Lease(deps.lessor)),
        connector,
        metrics,
        now: clock::now,
        fresh_uid: identity::fresh_uid,
    };
    Some(from_fn("hypervisors", OnFailure::Restart, hypervisors, |hypervisors, stop| async move {
        hypervisors.run(stop).await
    }))
}

struct Lease(Arc<dyn LeaseClient>);

#[async_trait]
impl NodeLease for Lease {
    async fn renew(&self) -> bool {
        let response = tokio::time::timeout(RENEWAL_TIMEOUT, self.0.renew()).await;
        response.is_ok_and(|response| response != RenewResponse::Refused)
    }
}
