//! Floating IPs that lead to an address which guests move among themselves.

use std::net::Ipv4Addr;

use novacron_model::network::floating_ip::{FloatingIpBinding, VirtualAddress};
use novacron_model::network::{ATTACHED_INDEX, addressing};
use novacron_model::{Error, FloatingIp, Network, Object, Port, Result};
use novacron_store::version::VIRTUAL_ADDRESSES;
use novacron_store::{Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use crate::cluster::member::version;
use crate::network::port::address_row;
use crate::reference;

/// Checks that a floating IP may lead to a virtual address, which guests move among themselves. It
/// must be in the guest range of a managed network, and no port may own it. No NIC has to list it
/// as an allowed address yet.
///
/// Adds preconditions to `txn` that the network is unchanged and the address is still free.
pub(super) fn admit(
    state: &Snapshot,
    txn: &mut Txn,
    project: Uuid,
    target: &VirtualAddress,
) -> Result<()> {
    version::require(state, VIRTUAL_ADDRESSES, "a floating IP for a virtual address")?;

    let VirtualAddress { network: name, address } = target;
    let field = "spec.virtual_address.network";
    let network: Object<Network> =
        reference::find(state, txn, Some(project), name.as_str(), field)?;
    let Some(range) = network.spec.subnet.map(addressing::guest_range) else {
        return Err(Error::invalid(field, format!("network \"{name}\" is not managed")));
    };

    let field = "spec.virtual_address.address";
    if !range.contains(address) {
        let message = format!("{address} is not a guest address of network \"{name}\"");
        let hint = format!("use {} to {}", range.start(), range.end());
        return Err(Error::invalid(field, message).hint(hint));
    }

    let (index, value) = address_row(network.meta.uid, *address);
    if let Some(port) = object::try_indexed::<Port>(state, &index, &value)?.first() {
        let message = format!("{address} is the own address of VM \"{}\"", port.spec.vm);
        return Err(Error::conflict(message).at(field).hint("attach the floating IP to that VM"));
    }

    // A port may be given the address before this commits.
    txn.preconditions.push(Precondition::NoIndex(index, value));
    Ok(())
}

/// The binding to the address's network, without the targets of forwards.
pub(super) fn binding(
    state: &Snapshot,
    project: Uuid,
    target: &VirtualAddress,
) -> Result<Option<FloatingIpBinding>> {
    let network = object::get::<Network>(state, Some(project), target.network.as_str())?;
    let Some(network) = network else { return Ok(None) };
    let (Some(segment), Some(subnet)) = (network.status.segment, network.spec.subnet) else {
        return Ok(None);
    };

    let block = addressing::host_block(segment.number, subnet);
    Ok(Some(FloatingIpBinding {
        network: target.network.clone(),
        network_uid: network.meta.uid,
        targets: Vec::new(),
        virtual_host_address: Some(block.nth_v4(target.address.to_bits())),
    }))
}

/// Why the floating IP's traffic reaches no guest, if its virtual address is the cause.
pub(super) fn problem(state: &Snapshot, floating: &Object<FloatingIp>) -> Option<String> {
    let address = floating.spec.virtual_address.as_ref()?.address;
    let binding = floating.status.binding.as_ref()?;
    let ports = object::indexed::<Port>(state, ATTACHED_INDEX, &binding.network_uid.to_string());
    let is_usable =
        ports.iter().any(|port| port.spec.allows(address) || port.spec.ipv4 == Some(address));
    if is_usable {
        return None;
    }

    Some(format!("no NIC on network \"{}\" has {address} as an allowed address", binding.network))
}

/// The virtual addresses of a network's floating IPs.
pub(in crate::network) fn on_network(state: &Snapshot, network: Uuid) -> Result<Vec<Ipv4Addr>> {
    let floating = object::try_indexed::<FloatingIp>(state, ATTACHED_INDEX, &network.to_string())?;
    Ok(floating.iter().filter_map(|ip| Some(ip.spec.virtual_address.as_ref()?.address)).collect())
}
