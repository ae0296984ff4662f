//! Admission of networks. A network can be deleted once no VM has a NIC on it.
//!
//! A VM's admission and planner derive a `Port` from each NIC on a managed, tagged or filtered
//! network (`port`). The network's planner chooses its gateway. An uplink's planner lets one node
//! at a time change its links (`uplink`).
//!
//! A load balancer's planner selects the targets, and records on each VM whether a proxy may still
//! use it (`balancer::targets`). The VM's actor delays a stop or a migration until that record is
//! cleared (`crates/agent/src/compute/vm/drain.rs`).

mod address_pool;
mod allocate;
pub mod balancer;
mod change;
pub mod check;
pub mod default;
pub(crate) mod egress;
pub mod floating_ip;
pub(crate) mod host_ports;
pub(crate) mod nic;
pub(crate) mod port;
mod router;
pub(crate) mod routing;
mod security_group;
pub mod uplink;

use novacron_model::network::routing::{SEGMENT, Segment};
use novacron_model::network::{NetworkKind, NetworkSpec, addressing};
use novacron_model::request::Draft;
use novacron_model::tenancy::quota::{QuotaResource, QuotaSpec};
use novacron_model::{Code, Error, Name, Network, Object, Project, Result, key, network};
use novacron_store::version::{
    FILTERED_MAC_ADDRESSES, ISOLATED_NETWORKS, MANAGED_NETWORKS, NETWORK_SETTINGS,
};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, check_immutable, display_keys,
    project_row,
};
use crate::cluster::member::version;
use crate::index::{self, OPEN, Row, row};

/// Index of taken addresses: `NETWORK_UID/ADDRESS` on ports, `ADDRESS` on floating IPs.
const ADDRESS: &str = "address";
/// Index of floating IPs by the uid of their pool.
const ADDRESS_POOL: &str = "address-pool";
/// Index of ports by the uids of their security groups.
const SECURITY_GROUP: &str = "security-group";
/// Index of managed networks by their number, and of all of them under [`OPEN`].
const NUMBER: &str = "network-number";
/// Index of managed networks by their gateway node; the value is empty without one.
const GATEWAY_INDEX: &str = "gateway";

impl Resource for Network {
    fn fill_draft(_request: &Request<'_>, draft: &mut serde_json::Value) -> Result<()> {
        if draft["spec"]["kind"].is_null() && draft["spec"]["subnet"].is_string() {
            draft["spec"]["kind"] = NetworkKind::Managed.as_str().into();
        }
        if draft["spec"]["kind"].is_null() && draft["spec"]["uplink"].is_string() {
            draft["spec"]["kind"] = NetworkKind::Bridge.as_str().into();
        }
        Ok(())
    }

    /// Admits a network. A managed one also gets a number that is unique in the cluster, which
    /// selects the block of addresses at which nodes reach its guests.
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        draft.spec.check()?;

        // Newer features are refused until the cluster's version supports them.
        if draft.spec.has_ports() {
            let feature = "a managed, tagged or filtered network";
            version::require(request.state, MANAGED_NETWORKS, feature)?;
        }
        let NetworkSpec { dns_servers, search_domains, router, .. } = &draft.spec;
        if !dns_servers.is_empty() || !search_domains.is_empty() || router.is_some() {
            let feature = "a network with a router or DNS settings";
            version::require(request.state, NETWORK_SETTINGS, feature)?;
        }

        if draft.spec.isolated {
            version::require(request.state, ISOLATED_NETWORKS, "an isolated network")?;
        }
        if draft.spec.allow_mac_addresses {
            version::require(request.state, FILTERED_MAC_ADDRESSES, "allowing MAC addresses")?;
        }

        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        uplink::admit_network(request.state, &mut txn, &draft.spec)?;

        let network =
            Object::<Self> { meta, spec: draft.spec, status: network::NetworkStatus::default() };
        let rows = spec_rows(request, &mut txn, &network)?;
        request.put_new(&mut txn, &network, rows)?;
        if network.spec.kind == NetworkKind::Managed {
            assign_number(request, &mut txn, &network)?;
        }
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, network: &mut Object<Self>) {
        routing::hide_stale_problems(state, network);
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check_immutable(old, new)?;
        if old.spec == new.spec { Ok(()) } else { change::check(&old.spec, &new.spec) }
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        Self::check_change(old, &new)?;

        let mut txn = Txn::new();
        let mut rows = None;
        if old.spec != new.spec {
            version::require(request.state, NETWORK_SETTINGS, "changing a network")?;
            rows = Some(spec_rows(request, &mut txn, &new)?);
        }

        request.put_changed(&mut txn, old, &new, rows)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let name = old.name();
        if name == network::DEFAULT {
            return Err(Error::conflict(format!("built-in network \"{name}\" cannot be deleted")));
        }

        let users = request.state.indexed(index::NETWORK, &old.meta.uid.to_string(), "");
        if !users.is_empty() {
            let list = display_keys(&users);
            return Err(Error::conflict(format!("network \"{name}\" is used by {list}"))
                .hint("move their NICs to another network first"));
        }

        // A NIC may be added before this commits.
        let (key, value) = row(index::NETWORK, &old.meta.uid);
        let mut txn = Txn::new().require(Precondition::NoIndex(key, value));
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }
}

/// Admits the network to its router, and returns the index rows of its spec.
fn spec_rows(request: &Request<'_>, txn: &mut Txn, network: &Object<Network>) -> Result<Vec<Row>> {
    let project = request.project_ref()?;
    router::admit(request.state, txn, &project, network)?;

    let mut rows = vec![project_row(&project)];
    if let Some(router) = &network.spec.router {
        rows.push(network::router_row(project.uid, router));
    }
    Ok(rows)
}

/// The keys of all managed networks.
pub(crate) fn managed_networks(state: &Snapshot) -> Vec<Key> {
    state.indexed(NUMBER, OPEN, "")
}

/// The network of NICs that name none: the project's default if it exists, otherwise `user`.
pub(crate) fn default_of(state: &Snapshot, project: &ProjectRef) -> Result<Name> {
    let found = object::get::<Project>(state, None, project.name.as_str())?;
    if let Some(name) = found.and_then(|found| found.spec.default_network)
        && state.get(&key::object::<Network>(Some(project.uid), name.as_str())).is_some()
    {
        return Ok(name);
    }
    Name::new(network::DEFAULT)
}

/// Rejects quotas on network resources while an older member could not read them.
pub(crate) fn check_quota_version(state: &Snapshot, spec: &QuotaSpec) -> Result<()> {
    let added = [
        QuotaResource::Addresses,
        QuotaResource::FloatingIps,
        QuotaResource::SecurityGroups,
        QuotaResource::SecurityRules,
    ];
    if spec.hard.keys().chain(spec.soft.keys()).any(|resource| added.contains(resource)) {
        version::require(state, MANAGED_NETWORKS, "a quota of addresses or security groups")?;
    }
    Ok(())
}

/// The number of a managed network.
fn number(state: &Snapshot, network_key: &str) -> Result<Option<u16>> {
    Ok(object::section::<Segment>(state, network_key, SEGMENT)?.map(|segment| segment.number))
}

/// Gives a managed network a number that is unique in the cluster.
fn assign_number(request: &Request<'_>, txn: &mut Txn, network: &Object<Network>) -> Result<()> {
    let free = allocate::candidates(network.meta.uid, addressing::NUMBER_MAX.into())
        .filter_map(|candidate| u16::try_from(candidate + 1).ok())
        .find(|number| allocate::is_free(request.state, &row(NUMBER, number)));
    let Some(number) = free else {
        let message = format!("the cluster has {} managed networks", addressing::NUMBER_MAX);
        return Err(Error::new(Code::Exhausted, message).hint("delete unused networks"));
    };

    // Two networks with one number would share their host addresses.
    txn.preconditions.push(Precondition::NoIndex(NUMBER.to_owned(), number.to_string()));

    let network_key = key::object::<Network>(request.scope::<Network>(), network.name());
    let rows = vec![row(NUMBER, &number), row(NUMBER, OPEN)];
    object::put_section(txn, request.state, &network_key, SEGMENT, &Segment { number }, rows)
}
