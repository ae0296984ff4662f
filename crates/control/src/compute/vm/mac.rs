//! Checks given and generated MAC addresses, and keeps each unique on its network.

use novacron_model::compute::vm::{MacAddress, Nic};
use novacron_model::network::NetworkKind;
use novacron_model::{Error, Name, Network, Object, Project, Result, Vm, key};
use novacron_store::version::{FILTERED_MAC_ADDRESSES, MAC_ADDRESSES};
use novacron_store::{Key, Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use super::ports::{Claimant, NICS_MAX, add_row};
use crate::admission::{ProjectRef, display_keys, require_unchanged, require_unchanged_record};
use crate::cluster::member::version;
use crate::index::{Row, row};

/// Index of the VMs by the addresses that they set: (`mac`, `network uid/address`).
pub(super) const MAC: &str = "mac";
/// Index of the VMs that were given an address of their original: (`inherited-mac`, address). A VM
/// keeps the row when it gives the address up, so that a rollback can bring it back.
pub(super) const INHERITED_MAC: &str = "inherited-mac";
/// Status section of a project with the UID of the last VM that was moved into it. A transaction
/// cannot require that a project has gained no VM, so it requires that this is unchanged.
const LAST_MOVED_VM: &str = "last_moved_vm";
/// The start of the addresses of a managed network's routers.
const ROUTER_PREFIX: [u8; 3] = [0x02, 0x6e, 0x63];
/// The start of the addresses that QEMU and libvirt generate.
const QEMU_PREFIX: [u8; 3] = [0x52, 0x54, 0x00];

/// Claims a MAC address on a network, and adds its index row to `rows`.
///
/// The errors name no field; the caller adds the NIC's.
pub(super) fn claim(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    network: &Object<Network>,
    address: MacAddress,
    rows: &mut Vec<Row>,
    claimant: Claimant<'_>,
) -> Result<()> {
    version::require(state, MAC_ADDRESSES, "setting a MAC address")?;
    let name = network.name();

    if network.spec.filter {
        check_on_filtered(state, txn, network, address, rows, claimant)?;
    }
    if address.octets().starts_with(&ROUTER_PREFIX) {
        return Err(Error::invalid("", format!("{address} is reserved for routers")));
    }

    // With user-mode networking each NIC has a segment of its own, so addresses cannot collide.
    if network.spec.kind == NetworkKind::User {
        return Ok(());
    }

    // The index has the claims of stored VMs, and `rows` has those of this VM's earlier NICs.
    let claimed = address_row(network, address);
    let mut other_vms = owners(state, &claimed);
    // Generated addresses have no rows. Only a new claim searches them, so that a VM keeps an
    // address that it has.
    if other_vms.is_empty() && address.may_be_derived() {
        other_vms = vms_with_generated(state, txn, project, name, address)?;
    }
    other_vms.retain(|owner| Some(owner.as_str()) != claimant.key);
    if rows.contains(&claimed) || !other_vms.is_empty() {
        return Err(
            in_use_error(address, name, &other_vms).hint("leave it out to get a new address")
        );
    }

    txn.preconditions.push(no_other_claim(claimed.clone(), claimant));
    rows.push(claimed);
    Ok(())
}

/// The filter lets a NIC's own address pass, so a user who could choose it could pose as any other
/// machine on the bridge. Only a copy gets one: the address that was derived for its original.
fn check_on_filtered(
    state: &Snapshot,
    txn: &mut Txn,
    network: &Object<Network>,
    address: MacAddress,
    rows: &mut Vec<Row>,
    claimant: Claimant<'_>,
) -> Result<()> {
    let is_claimant = |vm_key: &Key| Some(vm_key.as_str()) == claimant.key;
    if owners(state, &address_row(network, address)).iter().any(is_claimant) {
        return Ok(());
    }

    // A forged backup can name any UID, and libvirt's guests may share the LAN.
    let is_from_original = claimant.original.is_some_and(|uid| is_derived_from(uid, address))
        && !address.octets().starts_with(&QEMU_PREFIX)
        && version::is_active(state, FILTERED_MAC_ADDRESSES);
    let inherited = row(INHERITED_MAC, &address);
    if is_from_original || owners(state, &inherited).iter().any(is_claimant) {
        add_row(rows, inherited);
    } else if !network.spec.allow_mac_addresses {
        let name = network.name();
        let message = format!("network \"{name}\" blocks spoofing, so NICs cannot set an address");
        let hint = "leave it out, or use a network that allows it (CLI: --allow-mac-addresses)";
        return Err(Error::invalid("", message).hint(hint));
    }

    // The networks of other projects can be on the same LAN.
    let mut users = Vec::new();
    for other in object::try_list::<Network>(state, None)? {
        if other.spec.kind == NetworkKind::Bridge {
            let row = address_row(&other, address);
            users.extend(owners(state, &row));
            txn.preconditions.push(no_other_claim(row, claimant));
        }
    }
    for vm_key in object::keys::<Vm>(state, None) {
        if object::uid(state, vm_key.as_str())?.is_some_and(|uid| is_derived_from(uid, address)) {
            users.push(vm_key);
        }
    }

    // The error names no VM, which may be another tenant's.
    if users.iter().all(is_claimant) {
        return Ok(());
    }
    Err(Error::conflict(format!("{address} is used by another VM"))
        .hint("leave it out to get a new address"))
}

fn address_row(network: &Object<Network>, address: MacAddress) -> Row {
    row(MAC, &format!("{}/{address}", network.meta.uid))
}

fn owners(state: &Snapshot, (index, value): &Row) -> Vec<Key> {
    let from_first_key = "";
    state.indexed(index, value, from_first_key)
}

/// Fails a transaction if another VM claims the row before it commits.
fn no_other_claim((index, value): Row, claimant: Claimant<'_>) -> Precondition {
    match claimant.key {
        None => Precondition::NoIndex(index, value),
        Some(own) => Precondition::NoIndexBeside(index, value, own.into()),
    }
}

fn is_derived_from(vm: Uuid, address: MacAddress) -> bool {
    (0..NICS_MAX).any(|index| MacAddress::derived(vm, index) == address)
}

/// Refuses an update that brings a generated address onto a network where another VM has set it, or
/// that gives it to another NIC of the same VM.
pub(super) fn check_generated(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    old: &Object<Vm>,
    nics: &[Nic],
) -> Result<()> {
    let vm_key = key::object::<Vm>(Some(project.uid), old.name());
    let stored = old.spec.nics.as_deref().unwrap_or_default();
    for (position, nic) in nics.iter().enumerate().filter(|(_, nic)| nic.mac.is_none()) {
        let Some(name) = nic.network.as_ref().map(Name::as_str) else { continue };
        let address = nic.mac_address(old.meta.uid, position);
        let uses = count_uses(old, nics, name, address);
        if uses <= count_uses(old, stored, name, address) {
            continue;
        }
        let network = object::expect::<Network>(state, Some(project.uid), name)?;
        if network.spec.kind == NetworkKind::User {
            continue;
        }

        let row = address_row(&network, address);
        let mut other_vms = owners(state, &row);
        other_vms.retain(|owner| owner.as_str() != vm_key);
        if uses > 1 || !other_vms.is_empty() {
            return Err(in_use_error(address, name, &other_vms)
                .at(format!("spec.nics[{position}].mac"))
                .hint("give one of the NICs another address"));
        }
        txn.preconditions.push(no_other_claim(row, Claimant::stored(vm_key.as_str())));
    }
    Ok(())
}

/// Records that a VM brings its generated addresses into a project. A concurrent [`claim`], whose
/// search has missed them, then fails to commit.
pub(super) fn record_moved_vm(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<()> {
    let project_key = key::object::<Project>(None, project.name.as_str());
    object::put_section(txn, state, &project_key, LAST_MOVED_VM, &vm.meta.uid, Vec::new())
}

/// The keys of the VMs whose spec or running guest has this generated address on the network.
/// Makes `txn` fail if a VM that could bring the address there changes, or moves into the
/// project, before the commit.
fn vms_with_generated(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    network: &str,
    address: MacAddress,
) -> Result<Vec<Key>> {
    let project_key = key::object::<Project>(None, project.name.as_str());
    require_unchanged_record(txn, state, &key::section(&project_key, LAST_MOVED_VM));

    let mut owners = Vec::new();
    for vm_key in object::keys::<Vm>(state, Some(project.uid)) {
        let Some(uid) = object::uid(state, vm_key.as_str())? else { continue };
        if !is_derived_from(uid, address) {
            continue;
        }

        let Some(vm) = object::by_key::<Vm>(state, vm_key.as_str())? else { continue };
        require_unchanged(txn, Some(project.uid), &vm);

        let has_address = |nics: &[Nic]| count_uses(&vm, nics, network, address) > 0;
        if vm.spec.nics.as_deref().is_some_and(has_address)
            || super::hardware::running_hardware(&vm).is_some_and(|guest| has_address(&guest.nics))
        {
            owners.push(vm_key);
        }
    }
    Ok(owners)
}

/// How many of these NICs of `vm` have the address on the network.
fn count_uses(vm: &Object<Vm>, nics: &[Nic], network: &str, address: MacAddress) -> usize {
    nics.iter()
        .enumerate()
        .filter(|(_, nic)| nic.network.as_ref().is_some_and(|name| name.as_str() == network))
        .filter(|(position, nic)| nic.mac_address(vm.meta.uid, *position) == address)
        .count()
}

fn in_use_error(address: MacAddress, network: &str, other_vms: &[Key]) -> Error {
    let owner = if other_vms.is_empty() { "another NIC".into() } else { display_keys(other_vms) };
    Error::conflict(format!("{address} on network \"{network}\" is used by {owner}"))
}
