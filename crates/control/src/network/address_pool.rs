//! Admission of address pools. A pool keeps the addresses that floating IPs use.

use std::net::{IpAddr, Ipv4Addr};

use novacron_model::network::address_pool::{AddressPoolSpec, AddressPoolStatus};
use novacron_model::request::Draft;
use novacron_model::{AddressPool, Error, FloatingIp, Member, Object, Result, Vm, key};
use novacron_store::{Precondition, Snapshot, Txn, object, version};

use super::{ADDRESS_POOL, floating_ip};
use crate::admission::{Admitted, DeleteOptions, Request, Resource, require_unchanged_record};
use crate::events::display_ref;

/// The section with the address that a pool has handed out last. Only its revision is used, and the
/// API does not show it. Writer: the admission of floating IPs.
const ALLOCATION: &str = "allocation";

impl Resource for AddressPool {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;

        check_ranges(request.state, &meta.name, &draft.spec)?;
        check_node_addresses(request.state, &draft.spec, &AddressPoolSpec::default())?;
        check_forwards(request.state, &draft.spec, &AddressPoolSpec::default())?;

        let status = AddressPoolStatus::default();
        let pool = Object::<Self> { meta, spec: draft.spec, status };
        request.put_new(&mut txn, &pool, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check_ranges(request.state, old.name(), &new.spec)?;
        check_node_addresses(request.state, &new.spec, &old.spec)?;
        check_forwards(request.state, &new.spec, &old.spec)?;

        let used = used_addresses(request.state, old)?;
        if let Some(address) = used.into_iter().find(|address| !new.spec.contains(*address)) {
            let message = format!("{address} is a floating IP and must stay in its pool");
            return Err(Error::conflict(message).at("spec.ranges"));
        }

        let mut txn = Txn::new();
        if new.spec != old.spec {
            // A floating IP may take a removed address before this commits.
            let pool_key = key::object::<Self>(None, old.name());
            require_unchanged_record(&mut txn, request.state, &key::section(&pool_key, ALLOCATION));
        }
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if let Some(address) = used_addresses(request.state, old)?.first() {
            let message =
                format!("address pool \"{}\" still has floating IP {address}", old.name());
            return Err(Error::conflict(message).hint("delete its floating IPs first"));
        }

        let unused = Precondition::NoIndex(ADDRESS_POOL.to_owned(), old.meta.uid.to_string());
        let mut txn = Txn::new().require(unused);
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, pool: &mut Object<Self>) {
        let count = state.index_keys(ADDRESS_POOL, &pool.meta.uid.to_string(), "").count();
        pool.status.used = u32::try_from(count).ok();
    }
}

/// Records that a pool hands out an address, so that a concurrent change of its ranges fails to
/// commit. The write has no precondition, so allocations do not conflict with each other.
pub(super) fn record_allocation(
    txn: &mut Txn,
    state: &Snapshot,
    pool: &Object<AddressPool>,
    address: Ipv4Addr,
) -> Result<()> {
    if version::active(state.state()) < version::POOL_ALLOCATION {
        return Ok(());
    }

    let pool_key = key::object::<AddressPool>(None, pool.name());
    object::put_section(txn, state, &pool_key, ALLOCATION, &address, Vec::new())
}

fn used_addresses(state: &Snapshot, pool: &Object<AddressPool>) -> Result<Vec<Ipv4Addr>> {
    let floating =
        object::try_indexed::<FloatingIp>(state, ADDRESS_POOL, &pool.meta.uid.to_string())?;
    Ok(floating.iter().filter_map(|ip| ip.spec.address).collect())
}

/// Rejects ranges that overlap another pool.
fn check_ranges(state: &Snapshot, name: &str, spec: &AddressPoolSpec) -> Result<()> {
    spec.check()?;

    for other in object::try_list::<AddressPool>(state, None)? {
        if other.name() == name {
            continue;
        }

        let taken = &other.spec.ranges;
        let overlapping =
            spec.ranges.iter().find(|ours| taken.iter().any(|theirs| theirs.overlaps(**ours)));
        if let Some(range) = overlapping {
            let message = format!("range {range} overlaps address pool \"{}\"", other.name());
            return Err(Error::conflict(message).at("spec.ranges"));
        }
    }
    Ok(())
}

/// Rejects a pool that contains the address of a node. `before` is the pool's previous spec, which
/// is empty for a new pool.
fn check_node_addresses(
    state: &Snapshot,
    spec: &AddressPoolSpec,
    before: &AddressPoolSpec,
) -> Result<()> {
    // A node may have gained an address that was in the pool already. That does not block a change
    // of the pool, because an address that a node reports is never handed out.
    let mut addresses = floating_ip::node_addresses(state);
    addresses.retain(|address, _| !before.contains(*address));

    // A member's cluster address is always refused. Pools hold only IPv4 addresses, so host names
    // and IPv6 addresses are skipped.
    for member in object::try_list::<Member>(state, None)? {
        if let Some((host, _port)) = member.spec.address.rsplit_once(':')
            && let Ok(address) = host.parse::<Ipv4Addr>()
        {
            addresses.insert(address, member.name().to_owned());
        }
    }

    match addresses.into_iter().find(|(address, _)| spec.contains(*address)) {
        Some((address, node)) => {
            Err(Error::conflict(format!("{address} is the address of node \"{node}\""))
                .at("spec.ranges")
                .hint("use only unused addresses"))
        }
        None => Ok(()),
    }
}

/// Rejects a new address that a port forward names. Its guest could take the port once the address
/// is another project's floating IP.
fn check_forwards(
    state: &Snapshot,
    spec: &AddressPoolSpec,
    before: &AddressPoolSpec,
) -> Result<()> {
    let is_added = |address: &IpAddr| match *address {
        IpAddr::V4(address) => spec.contains(address) && !before.contains(address),
        IpAddr::V6(_) => false,
    };

    for vm in object::try_list::<Vm>(state, None)? {
        let forwards = vm.spec.nics.iter().flatten().flat_map(|nic| &nic.ports);
        if let Some(address) = forwards.map(|forward| forward.address).find(is_added) {
            let owner = display_ref(&vm.reference());
            let project = vm.meta.project.as_ref().map_or("", |project| project.as_str());
            let message = format!("{owner} of project \"{project}\" forwards a port of {address}");
            return Err(Error::conflict(message)
                .at("spec.ranges")
                .hint("remove that forward first"));
        }
    }
    Ok(())
}
