//! Load balancers: admission and hooks. [`plan`] places the proxy, and [`targets`] selects its VMs.

mod certificate;
mod plan;
mod targets;

use std::net::{IpAddr, Ipv4Addr};

use novacron_model::compute::vm::PortForward;
use novacron_model::network::balancer::{
    ISSUED, LoadBalancerSpec, LoadBalancerStatus, PLACEMENT, PROXY, SELECTION,
};
use novacron_model::request::Draft;
use novacron_model::tenancy::quota::QuotaResource;
use novacron_model::{Error, LoadBalancer, Node, Object, Result, key};
use novacron_store::version::LOAD_BALANCERS;
use novacron_store::{Key, Snapshot, Txn, object};

use crate::admission::{Admitted, DeleteOptions, Request, Resource, require_unchanged_record};
use crate::cluster::worker::{References, Sections, WorkerRules, Write};
use crate::compute::vm::ports;
use crate::index::Row;
use crate::kind::{Controlled, Hooks, QuotaUsage, Since};
use crate::reference;

impl Controlled for LoadBalancer {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(LOAD_BALANCERS, "a load balancer"),
        planner: Some(|state, key, now, _| plan::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::One(QuotaResource::LoadBalancers),
        tasks: None,
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: Some(references),
            follow_from_index: false,
            assignment: Some(|key| Some(key::section(key, PLACEMENT))),
            writes: &[(PROXY, Write::Assigned), (ISSUED, Write::Assigned)],
        }),
    };
}

fn references(state: &Snapshot, key: &str, references: &mut References) {
    if let Ok(Some(balancer)) = object::get_spec::<LoadBalancer>(state, key) {
        references.add_project(&balancer);
    }
}

/// The load balancers in the project of this object.
pub(crate) fn in_project_of(state: &Snapshot, object_key: &str) -> Vec<Key> {
    let project = object_key.split('/').nth(1).and_then(|uid| uid.parse().ok());
    keys(state, &key::prefix::<LoadBalancer>(project))
}

/// All load balancers. Any of them may have its proxy or a target on a node that has changed.
pub(crate) fn all(state: &Snapshot) -> Vec<Key> {
    keys(state, &key::prefix::<LoadBalancer>(None))
}

fn keys(state: &Snapshot, prefix: &str) -> Vec<Key> {
    let specs = state.scan(prefix, prefix).filter(|record| record.key.section().is_none());
    specs.map(|record| record.key.clone()).collect()
}

impl Resource for LoadBalancer {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let (mut txn, mut spec) = (Txn::new(), draft.spec);
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let rows = admit(request, &mut txn, &mut spec, None)?;
        let balancer = Object::<Self> { meta, spec, status: LoadBalancerStatus::default() };
        request.put_new(&mut txn, &balancer, rows)?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        let rows = admit(request, &mut txn, &mut new.spec, Some(old))?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let (state, mut txn) = (request.state, Txn::new());
        let own = key::object::<Self>(request.scope::<Self>(), old.name());
        // The planner adds a membership only together with a new selection.
        require_unchanged_record(&mut txn, state, &key::section(&own, SELECTION));
        txn.deletes.extend(targets::membership_keys(state, &own, old.name()));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

/// Validates a spec, encrypts its keys and claims its ports. Returns its index rows.
fn admit(
    request: &Request<'_>,
    txn: &mut Txn,
    spec: &mut LoadBalancerSpec,
    old: Option<&Object<LoadBalancer>>,
) -> Result<Vec<Row>> {
    let (state, project) = (request.state, request.project_ref()?);
    spec.check()?;
    spec.deny.retain(|denied| denied.until.is_none_or(|until| until > request.now));
    certificate::admit(request, spec, old.map_or(&[][..], |old| &old.spec.certificates))?;
    if let Some(node) = &spec.node
        && old.is_none_or(|old| old.spec.node != spec.node)
    {
        reference::find::<Node>(state, txn, None, node.as_str(), "spec.node")?;
        if crate::storage::storage_placement::is_witness(state, node.as_str()) {
            let message = format!("node \"{node}\" is a witness and runs no load balancers");
            return Err(Error::invalid("spec.node", message).hint("choose another node"));
        }
    }
    for (index, backend) in spec.backends.iter().enumerate() {
        let before = old.and_then(|old| old.spec.backend(&backend.name)?.network.as_ref());
        if let Some(network) = backend.network.as_ref().filter(|network| Some(*network) != before) {
            let field = format!("spec.backends[{index}].network");
            reference::network(state, txn, &project, network, &field)?;
        }
    }
    let own = old.map(|old| key::object::<LoadBalancer>(Some(project.uid), old.name()));
    let mut rows = Vec::new();
    for (index, port) in host_ports(spec).iter().enumerate() {
        ports::claim_port(state, txn, &project, port, &mut rows, own.as_deref())
            .map_err(|error| error.at(format!("spec.listeners[{index}].port")))?;
    }
    Ok(rows)
}

/// The address that the listeners bind to.
fn listen_address(spec: &LoadBalancerSpec) -> IpAddr {
    spec.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED))
}

/// The listeners' ports. They share one cluster-wide index with the VMs' port forwards.
fn host_ports(spec: &LoadBalancerSpec) -> Vec<PortForward> {
    let address = listen_address(spec);
    let ports =
        spec.listeners.iter().map(|listener| (listener.port, listener.protocol.transport()));
    ports
        .map(|(port, protocol)| PortForward { address, host: port, guest: port, protocol })
        .collect()
}
