//! Runs the service for remote hypervisors on every replica, and lists their drivers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_api::agents::ByteStream;
use novacron_api::sources::Sources;
use novacron_cluster::service::{NodeService, OnFailure, from_fn};
use novacron_cluster::{clock, identity};
use novacron_control::compute::import::bulk::Folders;
use novacron_driver::remote::{Endpoint, RemoteConnector, RemoteHypervisor};
use novacron_driver_hyperv::HyperV;
use novacron_driver_vsphere::Vsphere;
use novacron_model::compute::driver::Driver;
use novacron_model::compute::hypervisor::HypervisorSpec;
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::compute::hypervisor::source::SourceVm;
use novacron_model::{Error, Result};
use novacron_remote_hypervisors::{Connector, NodeLease, RemoteHypervisors, RemoteMetrics};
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

/// Lets the agent copy VMs from hypervisors.
pub fn for_agent(role: &Role) -> Option<Arc<dyn RemoteConnector>> {
    Some(Arc::new(connector(role)?))
}

/// Lets the API read discovered VMs.
pub fn for_api(role: &Role) -> Option<Arc<dyn Sources>> {
    Some(Arc::new(ApiSources(connector(role)?)))
}

struct ApiSources(Connector);

#[async_trait]
impl Sources for ApiSources {
    async fn folders(&self, hypervisor: &HypervisorSpec) -> Result<Folders> {
        self.0.folders(hypervisor).await
    }

    async fn inspect(
        &self,
        hypervisor: &HypervisorSpec,
        ids: &[String],
    ) -> Result<Vec<Result<SourceVm>>> {
        self.0.inspect(hypervisor, ids).await
    }

    async fn read_disk(
        &self,
        hypervisor: &HypervisorSpec,
        vm: VmInfo,
        position: usize,
    ) -> Result<ByteStream> {
        self.0.read_disk(hypervisor, vm, position).await
    }
}

pub fn service(node: &Node) -> Option<Arc<dyn NodeService>> {
    let connector = connector(&node.role)?;
    let deps = node.role.agent_deps();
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
