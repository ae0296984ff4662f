//! The planner of the services that guests may not reach through their hosts.

pub(crate) mod ceph;

use std::collections::BTreeMap;
use std::net::IpAddr;

use novacron_model::cluster::bmc::address::BmcAddress;
use novacron_model::compute::vm::Protocol;
use novacron_model::network::balancer::target::FORWARD_PORTS;
pub(crate) use novacron_model::network::egress::KEY;
use novacron_model::network::egress::{CEPH_PORTS, ProtectedServices, ServerAddress, route_to};
use novacron_model::network::host_ports::PortRange;
use novacron_model::storage::pool::{PoolKind, PoolSpec, SanSettings};
use novacron_model::storage::replication;
use novacron_model::{AddressPool, Bmc, Kind, KindId, Member, Pool, Repository, Result, key};
use novacron_store::version::GUEST_EGRESS;
use novacron_store::{Key, Put, ReadExt, Snapshot, Txn, object};

use crate::admission::require_unchanged_record;
use crate::cluster::member::version;
use crate::cluster::settings;
use crate::plan::Plan;

/// Whether the record must be planned again after this object has changed.
pub(crate) fn depends_on(object_key: &str) -> bool {
    use KindId::{AddressPool, Bmc, Member, Pool, Repository};
    object_key == settings::KEY
        || matches!(
            KindId::of_key(object_key),
            Some(AddressPool | Bmc | Member | Pool | Repository)
        )
}

/// Stores the protected services, if they have changed.
pub(crate) fn plan(state: &Snapshot) -> Result<Plan> {
    if !version::is_active(state, GUEST_EGRESS) || !settings::read(state).restrict_egress {
        return Ok(Plan::default());
    }

    // An object that cannot be decoded may still name a server, so nothing is dropped then.
    let stored = state.read::<ProtectedServices>(KEY).skip_undecodable();
    let is_complete = are_readable::<Member>(state)
        && are_readable::<Pool>(state)
        && are_readable::<Repository>(state)
        && are_readable::<Bmc>(state);
    let kept = if is_complete { None } else { stored.clone() };

    let services = collect(state, kept.unwrap_or_default())?;
    if stored.as_ref() == Some(&services) {
        return Ok(Plan::default());
    }

    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, state, KEY);
    txn.puts.push(Put::json(Key::new(KEY), &services)?);
    Ok(Plan::commit(txn))
}

fn are_readable<K: Kind>(state: &Snapshot) -> bool {
    let prefix = key::prefix::<K>(None);
    let mut records = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    records.all(|record| object::get_spec::<K>(state, record.key.as_str()).is_ok())
}

/// Adds what the cluster's objects name to `services`.
fn collect(state: &Snapshot, mut services: ProtectedServices) -> Result<ProtectedServices> {
    services.node_ports.insert(PortRange::new(*FORWARD_PORTS.start(), *FORWARD_PORTS.end()));
    for member in object::list::<Member>(state, None) {
        if !member.spec.address.is_empty() {
            let advertised = ServerAddress::parse(&member.spec.address);
            services.nodes.insert(advertised.host);
            services.node_ports.extend(advertised.port.map(PortRange::single));
        }
        services.nodes.extend(member.status.data_address.map(|address| address.to_string()));
        if let Some(report) = &member.status.egress {
            services.add_report(report);
        }
    }

    for pool in specs::<Pool>(state) {
        add_pool(&mut services, &pool);
    }
    for bucket in specs::<Repository>(state).filter_map(|repository| repository.s3) {
        services.s3.insert(s3_endpoint(&bucket.parse_url()?.endpoint));
    }
    for bmc in specs::<Bmc>(state) {
        services.bmcs.insert(ServerAddress::parse(&BmcAddress::parse(&bmc.url)?.host).host);
    }

    services.floating_ranges = specs::<AddressPool>(state).flat_map(|pool| pool.ranges).collect();
    Ok(services)
}

/// The specs of a cluster-wide kind. It does not decode the status, which may list every node.
fn specs<K: Kind>(state: &Snapshot) -> impl Iterator<Item = K::Spec> {
    let prefix = key::prefix::<K>(None);
    let records = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    let objects = records
        .filter_map(|record| object::get_spec::<K>(state, record.key.as_str()).skip_undecodable());
    objects.map(|object| object.spec).collect::<Vec<_>>().into_iter()
}

/// The server of a directory pool is known only to the nodes that mount it.
fn add_pool(services: &mut ProtectedServices, pool: &PoolSpec) {
    match pool.kind {
        PoolKind::Dir | PoolKind::Lvm => {}
        PoolKind::Drbd => {
            let (first, last) = replication::PORTS.into_inner();
            services.node_ports.insert(PortRange::new(first, last));
        }
        PoolKind::San => {
            let portals = pool.san.iter().filter_map(SanSettings::portal_addresses).flatten();
            services.storage.extend(portals.map(|portal| ServerAddress {
                host: portal.ip().to_string(),
                port: Some(portal.port()),
            }));
        }
        PoolKind::Rbd => {
            services.ceph_ports.extend(CEPH_PORTS);
            for monitor in pool.rbd.iter().flat_map(|rbd| &rbd.monitors) {
                let monitor = ServerAddress::parse(monitor);
                services.ceph_ports.extend(monitor.port.map(PortRange::single));
                services.storage.insert(monitor);
            }
        }
    }
}

fn s3_endpoint(url: &str) -> ServerAddress {
    let (scheme, authority) = url.split_once("://").unwrap_or(("https", url));
    let mut endpoint = ServerAddress::parse(authority);
    endpoint.port.get_or_insert(if scheme == "http" { 80 } else { 443 });
    endpoint
}

/// Whether a node blocks a guest's connection to an address and a TCP or UDP port. Servers that are
/// given by name are not resolved.
pub(crate) fn is_blocked(
    state: &Snapshot,
    node: &str,
    to: IpAddr,
    port: Option<(Protocol, u16)>,
) -> bool {
    if !settings::read(state).restrict_egress {
        return false;
    }

    let services: ProtectedServices = state.read(KEY).for_display().unwrap_or_default();
    let member = object::get::<Member>(state, None, node).for_display();
    let routes = member.and_then(|member| member.status.egress).unwrap_or_default().routes;

    let has_port = |range: &PortRange| port.is_some_and(|(_, port)| range.contains(port));
    let is_protected =
        services.blocklist(&BTreeMap::new(), &routes).iter().any(|(ports, blocks)| {
            blocks.iter().any(|block| block.contains(to))
                && (ports.is_empty() || ports.iter().any(has_port))
        });

    let is_floating = services.floating_ranges.iter().any(
        |range| matches!(to, IpAddr::V4(address) if (range.first..=range.last).contains(&address)),
    );
    let is_ceph =
        matches!(port, Some((Protocol::Tcp, _))) && services.ceph_ports.iter().any(has_port);
    let is_link_closed = route_to(to, &routes).is_some_and(|route| !route.allowed);

    is_protected || (!is_floating && (is_ceph || is_link_closed))
}
