//! Keeps tenants' VMs from having both a `user` NIC and a disk on Ceph.
//!
//! QEMU makes the connections of both, and a firewall cannot tell them apart. A node must therefore
//! let such a guest reach Ceph.

use std::collections::BTreeSet;

use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::{Disk, Nic};
use novacron_model::network::NetworkKind;
use novacron_model::storage::pool::PoolKind;
use novacron_model::storage::volume_move::MOVING;
use novacron_model::tenancy::{organization, project};
use novacron_model::{Error, KindId, Network, Object, Pool, Result, Vm, Volume, key};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::cluster::settings;

pub(crate) const REMEDY: &str = "connect the VM to a managed network";

/// Whether the combination is possible and matters.
pub(crate) fn is_restricted(state: &Snapshot) -> bool {
    settings::read(state).restrict_egress
        && super::specs::<Pool>(state).any(|pool| pool.kind == PoolKind::Rbd)
}

/// Refuses a transaction that gives a VM the combination. Many operations can, from a clone to the
/// move of a volume, so this looks at their result. A VM that has the combination keeps it.
pub(crate) fn check(state: &Snapshot, txn: &Txn) -> Result<()> {
    let changed = txn.puts.iter().filter(|put| matches!(put.key.section(), None | Some(MOVING)));
    let mut changed: BTreeSet<&str> = changed.map(|put| put.key.object_key()).collect();
    changed.retain(|name| matches!(KindId::of_key(name), Some(KindId::Vm | KindId::Volume)));
    if changed.is_empty() || !is_restricted(state) {
        return Ok(());
    }

    // If the transaction cannot be applied, its commit fails with the reason.
    let Ok(after) = state.after(txn) else { return Ok(()) };
    for vm_key in changed.into_iter().filter_map(|name| vm_key_of(&after, name)) {
        let Some(vm) = exposed_vm(&after, &vm_key) else { continue };

        // A renamed VM had another key.
        let former_keys = txn.deletes.iter().map(Key::object_key);
        let mut before =
            former_keys.chain([vm_key.as_str()]).filter_map(|name| exposed_vm(state, name));
        if !before.any(|old| old.meta.uid == vm.meta.uid) {
            let message = format!(
                "VM \"{}\" cannot have both a NIC on a user network and a disk on Ceph",
                vm.name()
            );
            return Err(Error::conflict(message).hint(REMEDY));
        }
    }
    Ok(())
}

/// The key of a VM itself, or that of the VM to which a volume is attached.
fn vm_key_of(state: &Snapshot, object_key: &str) -> Option<String> {
    if KindId::of_key(object_key) == Some(KindId::Vm) {
        return Some(object_key.to_owned());
    }

    let volume = object::by_key::<Volume>(state, object_key).skip_undecodable()?;
    Some(key::object::<Vm>(project_of(object_key), volume.status.attachment?.vm.as_str()))
}

fn project_of(object_key: &str) -> Option<Uuid> {
    Uuid::parse_str(object_key.split('/').nth(1)?).ok()
}

fn exposed_vm(state: &Snapshot, object_key: &str) -> Option<Object<Vm>> {
    if KindId::of_key(object_key) != Some(KindId::Vm) {
        return None;
    }

    let vm = object::by_key::<Vm>(state, object_key).skip_undecodable()?;
    is_exposed(state, project_of(object_key), &vm).then_some(vm)
}

/// Whether a tenant's VM has the combination, in its spec or in its running guest. What cannot be
/// decoded is left out, because admission refuses a new reference to it.
pub(crate) fn is_exposed(state: &Snapshot, scope: Option<Uuid>, vm: &Object<Vm>) -> bool {
    let owner = vm.meta.project.as_ref().map(|name| project::organization_of(name.as_str()));
    if vm.spec.driver != Driver::Qemu || owner.is_none_or(|name| name == organization::DEFAULT) {
        return false;
    }

    let is_user_mode = |nic: &Nic| {
        let network =
            nic.network.as_ref().map(|name| object::get::<Network>(state, scope, name.as_str()));
        network
            .and_then(ReadExt::skip_undecodable)
            .is_some_and(|network| network.spec.kind == NetworkKind::User)
    };
    let running = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
    let mut nics = vm.spec.nics.iter().flatten().chain(running.iter().flat_map(|it| &it.nics));
    let mut disks = vm.spec.disks.iter().chain(running.iter().flat_map(|it| &it.disks));

    nics.any(is_user_mode) && disks.any(|disk| is_on_ceph(state, scope, disk))
}

fn is_on_ceph(state: &Snapshot, scope: Option<Uuid>, disk: &Disk) -> bool {
    let volume =
        disk.volume.as_ref().map(|name| object::get::<Volume>(state, scope, name.as_str()));
    let Some(volume) = volume.and_then(ReadExt::skip_undecodable) else { return false };

    volume.pools().any(|name| {
        let pool = object::get_spec::<Pool>(state, &key::object::<Pool>(None, name.as_str()));
        pool.skip_undecodable().is_some_and(|pool| pool.spec.kind == PoolKind::Rbd)
    })
}
