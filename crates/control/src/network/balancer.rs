//! Load balancers: admission and hooks. `plan` places the proxy, and `targets` selects its VMs.

mod acme_key;
pub(crate) mod alerts;
mod certificate;
mod plan;
pub mod secrets;
pub(crate) mod targets;

use std::net::{IpAddr, Ipv4Addr};

use novacron_model::compute::vm::PortForward;
use novacron_model::network::balancer::{
    ISSUED, Listener, LoadBalancerSpec, LoadBalancerStatus, PLACEMENT, PROPOSED_ACME_KEY, PROXY,
    SELECTION,
};
use novacron_model::network::floating_ip::Holder;
use novacron_model::request::Draft;
use novacron_model::tenancy::quota::{Amounts, QuotaResource};
use novacron_model::{Error, FloatingIp, LoadBalancer, Name, Network, Node, Object, Result, key};
use novacron_store::version::{BALANCER_TARGET_TLS, LOAD_BALANCERS};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};
use serde::Deserialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, require_unchanged_record,
};
use crate::cluster::member::version;
use crate::cluster::worker::{References, Sections, WorkerRules, Write};
use crate::compute::vm::ports;
use crate::index::Row;
use crate::kind::{Controlled, Hooks, QuotaUsage, Since};
use crate::network::floating_ip;
use crate::reference;

impl Controlled for LoadBalancer {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(LOAD_BALANCERS, "a load balancer"),
        planner: Some(|state, key, now, _| plan::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::Computed(quota_usage),
        tasks: None,
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: Some(references),
            follow_from_index: false,
            assignment: Some(|key| Some(key::section(key, PLACEMENT))),
            writes: &[
                (PROXY, Write::Assigned),
                (ISSUED, Write::Assigned),
                (PROPOSED_ACME_KEY, Write::Assigned),
            ],
        }),
    };
}

/// Adds the objects that a worker must see to run the load balancer's proxy.
fn references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(balancer) = object::by_key::<LoadBalancer>(state, key).skip_undecodable() else {
        return;
    };
    references.add_project(&balancer);
    if let Some(name) = &balancer.spec.floating_ip {
        references.add::<FloatingIp>(name.as_str());
    }

    let Some(selection) = &balancer.status.selection else { return };
    let endpoints = selection.targets.iter().filter_map(|target| target.endpoint.as_ref());
    for network in endpoints.filter_map(|endpoint| endpoint.network.as_ref()) {
        references.add_with_references::<Network>(network.as_str());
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
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let status = LoadBalancerStatus::default();
        let mut balancer = Object::<Self> { meta, spec: draft.spec, status };

        let rows = admit(request, &mut txn, &mut balancer, None)?;
        request.put_new(&mut txn, &balancer, rows)?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        let rows = admit(request, &mut txn, &mut new, Some(old))?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let state = request.state;
        let mut txn = Txn::new();
        let balancer_key = key::object::<Self>(request.scope::<Self>(), old.name());

        // The planner adds a membership only together with a new selection.
        require_unchanged_record(&mut txn, state, &key::section(&balancer_key, SELECTION));
        txn.deletes.extend(targets::membership_keys(state, &balancer_key, old.name()));

        release_address(&mut txn, state, request.project_ref()?.uid, old, None)?;
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

/// Validates a load balancer's spec, encrypts its TLS keys, and claims its address and ports.
/// Returns the index rows that mark the ports as taken. `old` is `None` for a new load balancer.
fn admit(
    request: &Request<'_>,
    txn: &mut Txn,
    balancer: &mut Object<LoadBalancer>,
    old: Option<&Object<LoadBalancer>>,
) -> Result<Vec<Row>> {
    let state = request.state;
    let project = request.project_ref()?;
    let spec = &mut balancer.spec;
    spec.check()?;
    check_version(state, spec)?;
    check_routes(spec)?;

    // Expired entries of the deny list are dropped with every change.
    spec.deny.retain(|denied| denied.until.is_none_or(|until| until > request.now));

    let stored_certificates = old.map_or(&[][..], |old| &old.spec.certificates);
    certificate::admit(request, spec, stored_certificates)?;
    certificate::admit_authorities(spec)?;

    check_new_references(state, txn, &project, spec, old.map(|old| &old.spec))?;

    if let Some(old) = old {
        // The old floating IP is released unless the new spec names it too.
        let ip_to_keep = balancer.spec.floating_ip.as_ref();
        release_address(txn, state, project.uid, old, ip_to_keep)?;
    }

    // A floating IP is reserved for the node that the proxy is on now, if any. Only the planner
    // assigns or moves the proxy, and it then updates the reservation.
    let current_node = old.and_then(|old| old.status.node());
    let listen_address = hold_address(txn, state, project.uid, balancer, current_node)?;

    // The ports that this load balancer already has are no conflict.
    let balancer_key = old.map(|old| key::object::<LoadBalancer>(Some(project.uid), old.name()));
    let mut rows = Vec::new();
    // There is one port for each listener, in the same order. With a floating IP there are none to
    // claim, because no other object can listen on that address.
    for (index, port) in claimed_ports(&balancer.spec, listen_address).iter().enumerate() {
        ports::claim_port(state, txn, &project, port, &mut rows, balancer_key.as_deref())
            .map_err(|error| error.at(format!("spec.listeners[{index}].port")))?;
    }
    Ok(rows)
}

/// Checks the node and the networks that a spec names. Unchanged names are skipped, so that one
/// whose object is gone does not block other changes.
///
/// Adds preconditions to `txn` that the checked objects are unchanged at commit.
fn check_new_references(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    spec: &LoadBalancerSpec,
    old: Option<&LoadBalancerSpec>,
) -> Result<()> {
    if let Some(node) = &spec.node
        && old.is_none_or(|old| old.node != spec.node)
    {
        reference::find::<Node>(state, txn, None, node.as_str(), "spec.node")?;
        if crate::storage::storage_placement::is_witness(state, node.as_str()) {
            let message = format!("node \"{node}\" is a witness and runs no load balancers");
            return Err(Error::invalid("spec.node", message).hint("choose another node"));
        }
    }

    for (index, backend) in spec.backends.iter().enumerate() {
        let Some(network) = &backend.network else { continue };
        let before = old.and_then(|old| old.backend(&backend.name)?.network.as_ref());
        if before != Some(network) {
            let field = format!("spec.backends[{index}].network");
            reference::network(state, txn, project, network, &field)?;
        }
    }
    Ok(())
}

/// Each thread after the first counts as a CPU.
fn quota_usage(_owner: &str, spec: &RawValue) -> Option<Amounts> {
    #[derive(Deserialize)]
    struct Spec {
        threads: Option<u64>,
    }

    let Spec { threads } = serde_json::from_str(spec.get()).ok()?;
    let mut amounts = Amounts::from([(QuotaResource::LoadBalancers, 1)]);
    if let Some(threads) = threads
        && threads > 1
    {
        amounts.insert(QuotaResource::Cpus, threads - 1);
    }
    Some(amounts)
}

/// Rejects the settings that the cluster's version does not have yet.
fn check_version(state: &Snapshot, spec: &LoadBalancerSpec) -> Result<()> {
    let require = |feature| version::require(state, BALANCER_TARGET_TLS, feature);

    if spec.backends.iter().any(|backend| backend.tls.is_some()) {
        require("TLS to targets")?;
    }
    if spec.backends.iter().any(|backend| backend.health.host.is_some()) {
        require("a health check's host")?;
    }
    if !spec.xff_trusted_cidrs.is_empty() {
        require("trusting X-Forwarded-For")?;
    }
    if spec.threads.is_some() {
        require("setting the threads of a load balancer")?;
    }
    Ok(())
}

/// Rejects routes that are well-formed but cannot do what they appear to.
fn check_routes(spec: &LoadBalancerSpec) -> Result<()> {
    for (index, route) in spec.routes.iter().enumerate() {
        let path = route.path.as_deref().unwrap_or_default();
        if path.contains(['?', '#']) || path.ends_with('*') {
            let message = "a route's path cannot have a query, a fragment or a wildcard";
            return Err(Error::invalid(format!("spec.routes[{index}].path"), message)
                .hint("write a prefix: /api also matches /api/v1"));
        }

        let Some(redirect) = &route.redirect else { continue };
        let location = &redirect.location;
        // A client would read `example.com` as a path below the one that it requested.
        let is_absolute =
            location.starts_with('/') || location.starts_with("{path}") || location.contains("://");
        if !is_absolute {
            let field = format!("spec.routes[{index}].redirect.location");
            return Err(Error::invalid(field, "a redirect needs a URL or an absolute path")
                .hint("write https://example.com{path} or /login"));
        }
    }
    Ok(())
}

/// Holds the floating IP for `node`, if there is one. Returns the address to listen on.
fn hold_address(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    balancer: &Object<LoadBalancer>,
    node: Option<&Name>,
) -> Result<IpAddr> {
    let spec = &balancer.spec;
    let Some(name) = &spec.floating_ip else {
        let address = spec.address.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
        // The planner checks this again, because a pool can be created or extended later.
        ports::check_outside_pools(state, address).map_err(|error| error.at("spec.address"))?;
        return Ok(address);
    };

    let mut ports: Vec<u16> = spec.listeners.iter().map(|listener| listener.port).collect();
    ports.sort_unstable();
    ports.dedup();

    let holder = Holder { object: balancer.reference(), node: node.cloned(), ports };
    floating_ip::hold(txn, state, project, name.as_str(), &holder).map(IpAddr::V4)
}

/// Releases a load balancer's floating IP, unless it is `kept`.
fn release_address(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    balancer: &Object<LoadBalancer>,
    kept: Option<&Name>,
) -> Result<()> {
    if let Some(name) = &balancer.spec.floating_ip
        && kept != Some(name)
    {
        floating_ip::release(txn, state, project, name.as_str(), balancer.meta.uid)?;
    }
    Ok(())
}

/// The ports in the cluster-wide index that listeners share with the VMs' port forwards. A floating
/// IP has one holder, so its ports conflict with no others.
fn claimed_ports(spec: &LoadBalancerSpec, address: IpAddr) -> Vec<PortForward> {
    if spec.floating_ip.is_some() { Vec::new() } else { host_ports(spec, address) }
}

fn host_ports(spec: &LoadBalancerSpec, address: IpAddr) -> Vec<PortForward> {
    let port = |listener: &Listener| {
        let protocol = listener.protocol.transport();
        PortForward { address, host: listener.port, guest: listener.port, protocol }
    };
    spec.listeners.iter().map(port).collect()
}
