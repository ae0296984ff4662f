//! Computes a guest's VM generation ID, and renews it when a snapshot is restored.

use novacron_model::compute::vm::generation_id::{ROLLED_BACK_AT, derive};
use novacron_model::compute::vm::hardware_version::GENERATION_ID;
use novacron_model::{Error, Object, Result, Vm};
use novacron_store::version::HARDWARE_VERSIONS;
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use super::effect::EffectContext;
use super::machine::volume_of;
use crate::report;

/// `None` if the VM's hardware version has no such device.
pub(super) fn current(state: &Snapshot, key: &Key, vm: &Object<Vm>) -> Result<Option<Uuid>> {
    if vm.spec.hardware_version < Some(GENERATION_ID) {
        return Ok(None);
    }

    let volume = vm.spec.disks.first().map(|disk| volume_of(state, key, disk)).transpose()?;
    let rolled_back_at = object::section(state, key.as_str(), ROLLED_BACK_AT)?;
    Ok(Some(derive(vm.meta.uid, volume.map(|volume| volume.meta.uid), rolled_back_at)))
}

/// The node does this instead of admission, because it may refuse the restore and keep the guest.
pub(super) async fn renew(context: EffectContext<'_>) -> Result<()> {
    let EffectContext { node, key, vm, .. } = context;
    if !vm.spec.driver.is_qemu() || !node.has_version(HARDWARE_VERSIONS) {
        return Ok(());
    }

    let time = vm.status.orders.restore_at.unwrap_or_else(|| node.now());
    let txn = report::section(&node.store.snapshot(), key, ROLLED_BACK_AT, &time)?;
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}
