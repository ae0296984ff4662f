//! Admission and planner of floating IPs.

pub(super) mod virtual_address;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use novacron_model::network::ATTACHED_INDEX;
use novacron_model::network::floating_ip::{
    BINDING, FloatingIpBinding, FloatingIpSpec, FloatingIpStatus, FloatingIpTarget, HOLDER, Holder,
};
use novacron_model::request::Draft;
use novacron_model::{
    AddressPool, Code, Error, FloatingIp, Name, Network, Node, Object, Result, Vm, key,
};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use super::{ADDRESS, ADDRESS_POOL, address_pool, allocate, port};
use crate::admission::{
    Admitted, DeleteOptions, ProjectRef, Request, Resource, check_immutable, require_unchanged,
    require_unchanged_record,
};
use crate::events::display_ref;
use crate::index::{Row, row};
use crate::plan::Plan;
use crate::reference;

impl Resource for FloatingIp {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        draft.spec.check()?;

        let mut txn = Txn::new();
        let mut spec = draft.spec;
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let rows = claim_address(request.state, &mut txn, meta.uid, &mut spec)?;

        let floating = Object::<Self> { meta, spec, status: FloatingIpStatus::default() };
        request.put_new(&mut txn, &floating, rows)?;
        bind(request, &mut txn, &floating, &FloatingIpSpec::default())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        mut new: Object<Self>,
    ) -> Result<Admitted> {
        new.spec.check()?;

        // Admission has chosen these, so a client may omit them.
        new.spec.address = new.spec.address.or(old.spec.address);
        new.spec.pool = new.spec.pool.take().or_else(|| old.spec.pool.clone());
        check_immutable(old, &new)?;

        let mut txn = Txn::new();
        if new.spec != old.spec {
            require_not_held(request, &mut txn, old)?;
            new.status = old.status.clone();
            bind(request, &mut txn, &new, &old.spec)?;
        }
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        require_not_held(request, &mut txn, old)?;
        request.remove(&mut txn, old)?;
        Ok(Admitted::done(txn))
    }

    fn complete(state: &Snapshot, floating: &mut Object<Self>) {
        let report = serving_node(state, floating).and_then(|node| node.status.report);
        floating.status.reason = if let Some(address) = floating.spec.address
            && report.is_some_and(|report| report.addresses.contains(&address))
        {
            Some(format!("{address} is an address of a node, so the floating IP is not in effect"))
        } else {
            virtual_address::problem(state, floating)
        };
    }
}

/// The node that has a floating IP: its holder's node, or its network's gateway.
fn serving_node(state: &Snapshot, floating: &Object<FloatingIp>) -> Option<Object<Node>> {
    let name = if let Some(holder) = &floating.status.holder {
        holder.node.clone()?
    } else {
        let network = floating.status.binding.as_ref()?.network.as_str();
        let project = ProjectRef::of(state, floating).ok()?.uid;
        object::get::<Network>(state, Some(project), network).for_display()?.status.gateway?.node?
    };
    object::get::<Node>(state, None, name.as_str()).for_display()
}

/// Follows the ports of a floating IP's VMs.
pub(crate) fn plan(state: &Snapshot, floating_key: &str) -> Result<Plan> {
    let Some(floating) = object::by_key::<FloatingIp>(state, floating_key)? else {
        return Ok(Plan::default());
    };

    let project = ProjectRef::of(state, &floating)?.uid;
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(project), &floating);

    let binding = resolve_binding(state, project, &floating.spec)?;
    write_binding(&mut txn, state, project, &floating, binding.as_ref())?;
    Ok(Plan::commit(txn))
}

/// Reserves a floating IP for a holder, such as a load balancer, that listens on it. Returns the
/// address. Writes only if the holder is new, or its node or ports have changed.
///
/// Fails if the floating IP is missing, has another holder, or leads to a VM or a virtual address.
/// A new holder is also refused an address that belongs to a node.
pub fn hold(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    name: &str,
    holder: &Holder,
) -> Result<Ipv4Addr> {
    let floating: Object<FloatingIp> =
        reference::find(state, txn, Some(project), name, "spec.floating_ip")?;

    // A holder has the address to itself. `find` has made `txn` require an unchanged spec, so no VM
    // can be attached between these checks and the commit.
    let current = floating.status.holder.as_ref();
    if let Some(other) = current.filter(|other| other.object.uid != holder.object.uid) {
        return Err(held_error(&floating, other));
    }
    if let Some(vm) = floating.spec.vms().next() {
        return Err(Error::conflict(format!("floating IP \"{name}\" is attached to VM \"{vm}\""))
            .hint("detach it first"));
    }
    if let Some(target) = &floating.spec.virtual_address {
        return Err(Error::conflict(format!("floating IP \"{name}\" leads to {target}")).hint(
            format!(
                "remove its virtual address first \
                 (CLI: `novacron floating-ip set {name} --no-virtual-address`)"
            ),
        ));
    }

    // Only a new holder is refused an address that a node also has. Planners call this on every
    // pass, and for an existing holder the floating IP's status reports that conflict instead.
    if current.is_none() {
        reject_node_address(state, floating.spec.address)?;
    }

    if current != Some(holder) {
        // The precondition keeps two objects from taking it at the same time.
        let floating_key = key::object::<FloatingIp>(Some(project), name);
        require_unchanged_record(txn, state, &key::section(&floating_key, HOLDER));
        object::put_section(txn, state, &floating_key, HOLDER, holder, Vec::new())?;
    }

    let missing = || Error::internal(format!("floating IP \"{name}\" has no address"));
    floating.spec.address.ok_or_else(missing)
}

/// Ends a [`hold`]. Does nothing if another object, or none, holds the floating IP.
pub fn release(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    name: &str,
    holder_uid: Uuid,
) -> Result<()> {
    let floating_key = key::object::<FloatingIp>(Some(project), name);
    let holder: Option<Holder> = object::section(state, &floating_key, HOLDER)?;
    if holder.is_some_and(|holder| holder.object.uid == holder_uid) {
        let section = key::section(&floating_key, HOLDER);
        require_unchanged_record(txn, state, &section);
        txn.deletes.push(Key::from(section));
    }
    Ok(())
}

fn held_error(floating: &Object<FloatingIp>, holder: &Holder) -> Error {
    let holder = display_ref(&holder.object);
    Error::conflict(format!("floating IP \"{}\" is used by {holder}", floating.name()))
        .hint(format!("remove it from {holder} first"))
}

fn require_not_held(
    request: &Request<'_>,
    txn: &mut Txn,
    floating: &Object<FloatingIp>,
) -> Result<()> {
    let floating_key = key::object::<FloatingIp>(request.scope::<FloatingIp>(), floating.name());
    require_unchanged_record(txn, request.state, &key::section(&floating_key, HOLDER));
    match object::section::<Holder>(request.state, &floating_key, HOLDER)? {
        Some(holder) => Err(held_error(floating, &holder)),
        None => Ok(()),
    }
}

/// Fills in the pool and the address of a new floating IP, and returns the index rows that mark the
/// address as taken. Addresses are tried in an order derived from its `uid`, so that concurrent
/// requests rarely choose the same one.
fn claim_address(
    state: &Snapshot,
    txn: &mut Txn,
    uid: Uuid,
    spec: &mut FloatingIpSpec,
) -> Result<Vec<Row>> {
    let pools: Vec<Object<AddressPool>> = match &spec.pool {
        Some(name) => vec![reference::find(state, txn, None, name.as_str(), "spec.pool")?],
        None => object::list(state, None),
    };
    if pools.is_empty() {
        return Err(Error::conflict("there is no address pool for floating IPs").hint(
            "an administrator creates one (CLI: `novacron address-pool create NAME --range RANGE`)",
        ));
    }

    let Some((pool, address)) = find_free_address(state, &pools, spec.address, uid) else {
        return Err(match spec.address {
            Some(address) => Error::conflict(format!("{address} is not a free address of a pool"))
                .at("spec.address")
                .hint("see `novacron address-pool list`, or leave the address out"),
            None => Error::new(Code::Exhausted, "no address pool has a free address")
                .hint("delete unused floating IPs, or ask for more addresses"),
        });
    };

    // Before this commits, the pool may shrink, or another request may take the address. If this
    // commits first, the recorded allocation fails a concurrent change of the pool's ranges.
    require_unchanged(txn, None, pool);
    txn.preconditions.push(Precondition::NoIndex(ADDRESS.to_owned(), address.to_string()));
    address_pool::record_allocation(txn, state, pool, address)?;

    spec.pool = Some(Name::new(pool.name())?);
    spec.address = Some(address);
    Ok(vec![row(ADDRESS, &address), row(ADDRESS_POOL, &pool.meta.uid)])
}

/// The first pool in which the requested address, or any address if none is requested, is free.
fn find_free_address<'a>(
    state: &Snapshot,
    pools: &'a [Object<AddressPool>],
    requested: Option<Ipv4Addr>,
    uid: Uuid,
) -> Option<(&'a Object<AddressPool>, Ipv4Addr)> {
    // A node may have gained an address of a pool since the pool was created.
    let used_by_nodes = node_addresses(state);
    let is_free = |address: &Ipv4Addr| {
        !used_by_nodes.contains_key(address) && allocate::is_free(state, &row(ADDRESS, address))
    };

    if let Some(address) = requested {
        let pool = pools.iter().find(|pool| pool.spec.contains(address))?;
        return is_free(&address).then_some((pool, address));
    }

    pools.iter().find_map(|pool| {
        let positions = allocate::candidates(uid, pool.spec.size());
        let address = positions.filter_map(|position| pool.spec.nth(position)).find(is_free)?;
        Some((pool, address))
    })
}

/// The addresses that nodes have reported as their own, each with the name of a node that has it.
pub(crate) fn node_addresses(state: &Snapshot) -> BTreeMap<Ipv4Addr, String> {
    let mut addresses = BTreeMap::new();
    for node in object::list::<Node>(state, None) {
        let reported = node.status.report.iter().flat_map(|report| &report.addresses);
        addresses.extend(reported.map(|address| (*address, node.name().to_owned())));
    }
    addresses
}

/// Rejects an address that a node has gained since its pool was created. The error does not name
/// the node, because tenants cannot list nodes.
fn reject_node_address(state: &Snapshot, address: Option<Ipv4Addr>) -> Result<()> {
    match address.filter(|address| node_addresses(state).contains_key(address)) {
        Some(address) => Err(Error::conflict(format!(
            "{address} is an address of a node and cannot be a floating IP"
        ))
        .hint("use another floating IP, and ask an administrator to correct the address pool")),
        None => Ok(()),
    }
}

/// Writes a floating IP's binding: the network and the VMs' ports that it leads to. Rejects targets
/// that cannot receive traffic, but only those that are new since the spec `before`.
///
/// A new target is also rejected if a node now has the floating IP's address as one of its own. A
/// change that adds no target skips that check, so that such a floating IP can still be detached.
fn bind(
    request: &Request<'_>,
    txn: &mut Txn,
    floating: &Object<FloatingIp>,
    before: &FloatingIpSpec,
) -> Result<()> {
    let state = request.state;
    let project = request.project_ref()?.uid;

    let requested = floating.spec.virtual_address.as_ref();
    let new_virtual_address =
        requested.filter(|address| before.virtual_address.as_ref() != Some(*address));
    if let Some(address) = new_virtual_address {
        reject_node_address(state, floating.spec.address)?;
        virtual_address::admit(state, txn, project, address)?;
    }

    let binding = resolve_binding(state, project, &floating.spec)?;
    for vm in floating.spec.vms() {
        // A new virtual address decides the network, so all VMs are then checked against it.
        // Otherwise a VM that was named before is skipped, and cannot block an unrelated change.
        let needs_check = new_virtual_address.is_some() || before.vms().all(|old| old != vm);
        if !needs_check {
            continue;
        }

        let field = if floating.spec.vm.as_ref() == Some(vm) { "spec.vm" } else { "spec.forwards" };
        reject_node_address(state, floating.spec.address)?;
        // The VM must exist, and must be unchanged when `txn` commits.
        reference::find::<Vm>(state, txn, Some(project), vm.as_str(), field)?;

        let message = match &binding {
            Some(binding) if binding.target(vm).is_some() => continue,
            Some(binding) => format!("VM \"{vm}\" has no NIC on network \"{}\"", binding.network),
            None => format!("VM \"{vm}\" has no NIC on a managed network"),
        };
        return Err(Error::conflict(message)
            .at(field)
            .hint("all VMs of a floating IP must be on one managed network"));
    }

    write_binding(txn, state, project, floating, binding.as_ref())
}

/// Finds the ports that a floating IP leads to. They are all on one network: that of the virtual
/// address, or else the first managed network of the first VM that has one. Returns `None` if there
/// is no such network.
///
/// A VM that is missing or has no port there is left out. Of several ports, its first one counts.
fn resolve_binding(
    state: &Snapshot,
    project: Uuid,
    spec: &FloatingIpSpec,
) -> Result<Option<FloatingIpBinding>> {
    let mut binding = match &spec.virtual_address {
        Some(target) => virtual_address::binding(state, project, target)?,
        None => None,
    };

    for name in spec.vms() {
        let vm_key = key::object::<Vm>(Some(project), name.as_str());
        let Some(uid) = object::uid(state, &vm_key)? else { continue };
        for port in port::of_vm(state, uid) {
            // Only a port on a managed network has a host address, at which nodes reach it.
            let Some(host_address) = port.spec.host_address else { continue };
            let bound = binding.get_or_insert_with(|| FloatingIpBinding {
                network: port.spec.network.clone(),
                network_uid: port.spec.network_uid,
                targets: Vec::new(),
                virtual_host_address: None,
            });
            if bound.network_uid == port.spec.network_uid && bound.target(name).is_none() {
                bound.targets.push(FloatingIpTarget { vm: name.clone(), host_address });
            }
        }
    }
    Ok(binding)
}

fn write_binding(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    floating: &Object<FloatingIp>,
    binding: Option<&FloatingIpBinding>,
) -> Result<()> {
    if binding == floating.status.binding.as_ref() {
        return Ok(());
    }

    let floating_key = key::object::<FloatingIp>(Some(project), floating.name());
    let Some(binding) = binding else {
        txn.deletes.push(Key::from(key::section(&floating_key, BINDING)));
        return Ok(());
    };

    let rows = vec![row(ATTACHED_INDEX, &binding.network_uid)];
    object::put_section(txn, state, &floating_key, BINDING, binding, rows)
}
