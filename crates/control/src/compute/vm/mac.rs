//! Checks the MAC addresses that a spec sets, and keeps each unique on its network.

use novacron_model::compute::vm::MacAddress;
use novacron_model::network::NetworkKind;
use novacron_model::{Error, Network, Object, Result};
use novacron_store::version::MAC_ADDRESSES;
use novacron_store::{Precondition, Snapshot, Txn};

use crate::admission::display_keys;
use crate::cluster::member::version;
use crate::index::{Row, row};

/// Index of the VMs by the addresses that they set: (`mac`, `network uid/address`).
pub(super) const MAC: &str = "mac";
/// The start of the addresses of a managed network's routers.
const ROUTER_PREFIX: [u8; 3] = [0x02, 0x6e, 0x63];

/// Claims a MAC address on a network, and adds its index row to `rows`. `vm_key` is the VM's key,
/// if it already exists.
///
/// The errors name no field; the caller adds the NIC's.
pub(super) fn claim(
    state: &Snapshot,
    txn: &mut Txn,
    network: &Object<Network>,
    address: MacAddress,
    rows: &mut Vec<Row>,
    vm_key: Option<&str>,
) -> Result<()> {
    version::require(state, MAC_ADDRESSES, "setting a MAC address")?;
    let name = network.name();

    // The anti-spoofing filter lets a NIC's own address pass. A user who could choose that address
    // could pose as any other machine on the bridge.
    if network.spec.filter {
        let message = format!("network \"{name}\" blocks spoofing, so NICs cannot set an address");
        return Err(Error::invalid("", message).hint("leave it out"));
    }
    if address.octets().starts_with(&ROUTER_PREFIX) {
        return Err(Error::invalid("", format!("{address} is reserved for routers")));
    }

    // With user-mode networking each NIC has a segment of its own, so addresses cannot collide.
    if network.spec.kind == NetworkKind::User {
        return Ok(());
    }

    // The index has the claims of stored VMs, and `rows` has those of this VM's earlier NICs.
    let claimed = row(MAC, &format!("{}/{address}", network.meta.uid));
    let from_first_key = "";
    let mut other_vms = state.indexed(&claimed.0, &claimed.1, from_first_key);
    other_vms.retain(|owner| Some(owner.as_str()) != vm_key);
    if rows.contains(&claimed) || !other_vms.is_empty() {
        let owner =
            if other_vms.is_empty() { "another NIC".into() } else { display_keys(&other_vms) };
        let message = format!("{address} on network \"{name}\" is used by {owner}");
        return Err(Error::conflict(message).hint("leave it out to get a new address"));
    }

    // Another VM may claim the address before this transaction commits.
    let (index, value) = claimed.clone();
    txn.preconditions.push(match vm_key {
        None => Precondition::NoIndex(index, value),
        Some(own) => Precondition::NoIndexBeside(index, value, own.into()),
    });
    rows.push(claimed);
    Ok(())
}
