//! Checks the static IP configuration of NICs, and keeps each address unique on its LAN.

use novacron_model::compute::vm::{Nic, VmSpec};
use novacron_model::network::ip_config::IpConfig;
use novacron_model::network::{Cidr, NetworkKind};
use novacron_model::{Error, Network, Object, Result, Vm, key};
use novacron_store::version::STATIC_ADDRESSES;
use novacron_store::{Precondition, Snapshot, Txn};

use crate::admission::{ProjectRef, display_keys};
use crate::cluster::member::version;
use crate::index::{Row, row};

/// Index of the VMs by their static addresses: (`static-address`, `host link/VLAN/address`).
pub(super) const INDEX: &str = "static-address";

/// Requires that cloud-init can deliver the NICs' static IP configuration to the guest.
pub(super) fn check_cloud_init(spec: &VmSpec) -> Result<()> {
    let position = spec.nics.iter().flatten().position(|nic| nic.ip_config.is_some());
    let Some(position) = position else { return Ok(()) };
    let field = format!("spec.nics[{position}].ip_config");

    let Some(cloud_init) = &spec.cloud_init else {
        let message = "a static IP configuration needs cloud-init, which this VM does not use";
        return Err(Error::invalid(field, message).hint(
            "set the address in the guest, or use a managed network and omit the prefix length",
        ));
    };
    if cloud_init.network_config.is_some() {
        let message = "a VM cannot have both a static IP configuration and a network-config";
        return Err(Error::invalid(field, message).hint("remove one of them"));
    }
    Ok(())
}

/// Validates a NIC's static IP configuration, and adds the index rows that claim its addresses to
/// `rows`. `vm_key` is the VM's key, if it already exists. An error's field is relative to the NIC.
pub(super) fn claim(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    network: &Object<Network>,
    nic: &Nic,
    rows: &mut Vec<Row>,
    vm_key: Option<&str>,
) -> Result<()> {
    let Some(config) = &nic.ip_config else { return Ok(()) };
    version::require(state, STATIC_ADDRESSES, "a static IP configuration")
        .map_err(|error| error.at("ip_config"))?;
    config.validate()?;
    check_network(network, config)?;
    if let Some((ip, configured)) = nic.ip.zip(config.ipv4())
        && ip != configured
    {
        let message = format!("the NIC has two IPv4 addresses, {ip} and {configured}");
        return Err(Error::invalid("ip", message).hint("give only the one with a prefix length"));
    }

    // On a managed network, the NIC's port claims the address. Several bridge networks may lead to
    // one LAN, so their claims name the link.
    let Some(link) = network.spec.host_link() else { return Ok(()) };
    let vlan = network.spec.bridge_vlan().unwrap_or_default();

    for address in &config.addresses {
        let ip = address.ip();
        let claimed = row(INDEX, &format!("{link}/{vlan}/{ip}"));
        let from_first_key = "";
        let mut owners = state.indexed(&claimed.0, &claimed.1, from_first_key);
        owners.retain(|owner| Some(owner.as_str()) != vm_key);

        if rows.contains(&claimed) || !owners.is_empty() {
            // The VMs of other projects are not named.
            let own_project = key::prefix::<Vm>(Some(project.uid));
            owners.retain(|owner| owner.as_str().starts_with(own_project.as_str()));
            let user = if owners.is_empty() { "another NIC".into() } else { display_keys(&owners) };
            let message = format!("{ip} on network \"{}\" is used by {user}", network.name());
            return Err(Error::conflict(message)
                .at("ip_config.addresses")
                .hint("choose another address"));
        }

        // Another VM may claim the address before this transaction commits.
        let (index, value) = claimed.clone();
        txn.preconditions.push(match vm_key {
            None => Precondition::NoIndex(index, value),
            Some(own) => Precondition::NoIndexBeside(index, value, own.into()),
        });
        rows.push(claimed);
    }
    Ok(())
}

/// Refuses addresses and gateways with which the guest would be unreachable on this network.
fn check_network(network: &Object<Network>, config: &IpConfig) -> Result<()> {
    let name = network.name();
    let spec = &network.spec;

    for address in &config.addresses {
        let is_inside = |block: &Cidr| block.contains(address.ip());
        let hint = match spec.subnet {
            // A longer prefix stays valid, because the subnet can be enlarged.
            Some(subnet) if !is_inside(&subnet) || address.prefix() < subnet.prefix() => {
                format!("choose an address in {subnet}")
            }
            None if spec.kind == NetworkKind::User => {
                "a user network is not on a LAN; choose a bridge or a managed network".to_owned()
            }
            None if spec.filter && !spec.guest_addresses.iter().any(is_inside) => {
                let blocks: Vec<_> = spec.guest_addresses.iter().map(Cidr::to_string).collect();
                format!("choose from {}", blocks.join(", "))
            }
            _ => continue,
        };
        let message = format!("guests on network \"{name}\" cannot use {address}");
        return Err(Error::invalid("ip_config.addresses", message).hint(hint));
    }

    if let Some(router) = spec.subnet.map(|subnet| subnet.nth_v4(1))
        && config.gateways.iter().any(|gateway| *gateway != router)
    {
        let message = format!("the gateway of network \"{name}\" is {router}");
        return Err(Error::invalid("ip_config.gateways", message).hint("leave it out"));
    }
    Ok(())
}
