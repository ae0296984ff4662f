//! Validates NICs: their networks and forwarded host ports.

use std::net::{IpAddr, Ipv6Addr};

use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::{Nic, PortForward, Protocol};
use novacron_model::network::NetworkKind;
use novacron_model::{AddressPool, Error, Name, Result, Vm, key};
use novacron_store::{Precondition, ReadExt, Snapshot, Txn, object};
use serde_json::Value;
use uuid::Uuid;

use crate::admission::{ProjectRef, display_keys};
use crate::index::{self, Row, row};
use crate::reference;

pub(crate) const NICS_MAX: usize = 10;
const PORTS_MAX: usize = 64;

/// The VM whose NICs claim addresses and ports.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claimant<'a> {
    /// Its key if it already exists, so that its own stored claims are no conflicts.
    pub key: Option<&'a str>,
    /// The UID of the VM whose place it takes, as a standby or a restored VM does.
    pub original: Option<Uuid>,
}

impl<'a> Claimant<'a> {
    pub const NEW: Self = Self::copy_of(None);

    pub const fn copy_of(original: Option<Uuid>) -> Self {
        Self { key: None, original }
    }

    pub fn stored(key: &'a str) -> Self {
        Self { key: Some(key), original: None }
    }
}

/// Validates a VM's NICs, gives each one without a network the project's default, and claims their
/// MAC addresses and forwarded host ports. Returns the index rows that hold these claims and the
/// networks.
pub(super) fn resolve_ports(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    driver: Driver,
    nics: &mut [Nic],
    claimant: Claimant<'_>,
) -> Result<Vec<Row>> {
    check_nic_count(nics)?;

    let vm_key = claimant.key;
    let mut rows: Vec<Row> = Vec::new();
    for (n, nic) in nics.iter_mut().enumerate() {
        let network_name = match nic.network.take() {
            Some(name) => name,
            None => crate::network::default_of(state, project)?,
        };
        let field = format!("spec.nics[{n}].network");
        let network = reference::network(state, txn, project, &network_name, &field)?;
        nic.network = Some(network_name);
        super::driver::check_network(driver, &network).map_err(|error| error.at(field))?;
        crate::network::nic::check(&network, nic, &format!("spec.nics[{n}]"))?;
        add_row(&mut rows, row(index::NETWORK, &network.meta.uid));

        if let Some(address) = nic.mac {
            super::mac::claim(state, txn, project, &network, address, &mut rows, claimant)
                .map_err(|error| error.at(format!("spec.nics[{n}].mac")))?;
        }

        super::static_address::claim(state, txn, project, &network, nic, &mut rows, vm_key)
            .map_err(|error| {
                let field = error.field.clone().unwrap_or_default();
                error.at(format!("spec.nics[{n}].{field}"))
            })?;

        if network.spec.kind == NetworkKind::Bridge && !nic.ports.is_empty() {
            let message =
                format!("network \"{}\" is a bridge: it forwards no ports", network.name());
            return Err(Error::invalid(format!("spec.nics[{n}].ports"), message)
                .hint("leave them out; the guest is reached at its own address"));
        }
        if nic.ports.len() > PORTS_MAX {
            let message = format!("a NIC has at most {PORTS_MAX} ports");
            return Err(Error::invalid(format!("spec.nics[{n}].ports"), message));
        }
        for (position, port) in nic.ports.iter().enumerate() {
            claim_port(state, txn, project, port, &mut rows, vm_key).map_err(|error| {
                // The error's field is empty or relative to the port, such as `.host`.
                let field = error.field.clone().unwrap_or_default();
                error.at(format!("spec.nics[{n}].ports[{position}]{field}"))
            })?;
        }
    }
    Ok(rows)
}

pub(super) fn check_nic_count(nics: &[Nic]) -> Result<()> {
    if nics.len() > NICS_MAX {
        return Err(Error::invalid("spec.nics", format!("a VM has at most {NICS_MAX} NICs")));
    }
    Ok(())
}

/// Claims a host port for its owner, a VM or load balancer, and adds its index rows to `rows`.
/// `owner_key` is `None` for a new owner. The field of an error is relative to the port.
pub(crate) fn claim_port(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    port: &PortForward,
    rows: &mut Vec<Row>,
    owner_key: Option<&str>,
) -> Result<()> {
    if port.host == 0 || port.guest == 0 {
        let field = if port.host == 0 { ".host" } else { ".guest" };
        return Err(Error::invalid(field, "a port must be between 1 and 65535"));
    }
    let PortForward { host, address, .. } = *port;
    // An address in an address pool is, or may become, some project's floating IP.
    check_outside_pools(state, address)?;

    // An owner keeps a port that it has, even if the nodes' policy would refuse it now.
    if !holds_port(state, owner_key, port) {
        crate::network::host_ports::check(state, project, port)?;
    }

    // Each `conflict` is an index row that nobody else may hold. A wildcard address conflicts with
    // the same port on every address. `rows` has the earlier claims of this request.
    for conflict in port_conflicts(port) {
        if rows.contains(&conflict) {
            let message = format!("port {host} on {address} is forwarded twice");
            return Err(Error::invalid("", message));
        }

        let (name, value) = conflict.clone();
        let from_first_key = "";
        let mut other_owners = state.indexed(&name, &value, from_first_key);
        other_owners.retain(|owner| Some(owner.as_str()) != owner_key);
        if !other_owners.is_empty() {
            // Owners in other projects block the port too, but the error must not name them. An
            // object's key contains its project's UID.
            other_owners.retain(|owner| owner.as_str().contains(&format!("/{}/", project.uid)));
            let by = if other_owners.is_empty() { String::new() } else { " by ".to_owned() };
            let message =
                format!("port {host} on {address} is used{by}{}", display_keys(&other_owners));
            return Err(Error::conflict(message).at("").hint("choose another host port"));
        }

        // Another owner may claim the port before this transaction commits.
        txn.preconditions.push(match owner_key {
            None => Precondition::NoIndex(name, value),
            Some(object_key) => Precondition::NoIndexBeside(name, value, object_key.into()),
        });
    }

    for row in port_rows(port) {
        add_row(rows, row);
    }
    Ok(())
}

/// Whether the VM or load balancer already forwards this port on this address.
fn holds_port(state: &Snapshot, owner_key: Option<&str>, port: &PortForward) -> bool {
    let Some(owner_key) = owner_key else { return false };
    let [(name, value), _] = port_rows(port);
    let has_row = state.indexed(&name, &value, "").iter().any(|key| key.as_str() == owner_key);
    if !has_row || port.address != Ipv6Addr::UNSPECIFIED {
        return has_row;
    }

    // `0.0.0.0` and `::` have the same rows. Only a load balancer can have the second.
    let stored = state.read::<Value>(owner_key).skip_undecodable();
    stored.is_none_or(|stored| stored["spec"]["address"] == "::")
}

/// Rejects an address that is, or may become, some project's floating IP.
pub(crate) fn check_outside_pools(state: &Snapshot, address: IpAddr) -> Result<()> {
    if let IpAddr::V4(address) = address
        && let Some(pool) = object::try_list::<AddressPool>(state, None)?
            .iter()
            .find(|pool| pool.spec.contains(address))
    {
        let message = format!("{address} belongs to address pool \"{}\"", pool.name());
        return Err(Error::invalid(".address", message).hint("use it as a floating IP"));
    }
    Ok(())
}

/// The node of the VM that forwards this port on all addresses, if there is one.
pub(crate) fn wildcard_node(state: &Snapshot, port: &PortForward) -> Option<Name> {
    let (name, value) = port_row("*", port);
    let prefix = key::prefix::<Vm>(None);
    let holders = state.indexed(&name, &value, "");
    let holder = holders.iter().find(|holder| holder.as_str().starts_with(&prefix))?;

    let vm = object::by_key::<Vm>(state, holder.as_str()).skip_undecodable()?;
    vm.status.placement?.node
}

/// The index rows that mark this port as taken.
pub(crate) fn port_rows(port: &PortForward) -> [Row; 2] {
    let address =
        if port.address.is_unspecified() { "*".to_owned() } else { port.address.to_string() };
    [port_row(&address, port), port_row("any", port)]
}

/// The index rows that conflict with this port. A wildcard conflicts with every address; an address
/// conflicts with itself and the wildcard.
fn port_conflicts(port: &PortForward) -> Vec<Row> {
    if port.address.is_unspecified() {
        return vec![port_row("any", port)];
    }
    vec![port_row(&port.address.to_string(), port), port_row("*", port)]
}

fn port_row(address: &str, port: &PortForward) -> Row {
    let protocol = match port.protocol {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
    };
    row(index::PORT, &format!("{address}:{}/{protocol}", port.host))
}

pub(super) fn add_row(rows: &mut Vec<Row>, row: Row) {
    if !rows.contains(&row) {
        rows.push(row);
    }
}
