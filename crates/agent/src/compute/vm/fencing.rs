//! Chooses what happens to an HA guest when its node's lease expires, which depends on its disks.

#[cfg(test)]
mod tests;

use std::time::Duration;

use novacron_driver::Handle;
use novacron_host::watchdog::ExpiryAction;
use novacron_model::compute::vm::{Disk, Runtime};
use novacron_model::{Error, Name, Object, Pool, Result, Vm, Volume, key};
use novacron_store::{Key, Snapshot, object, version};
use tokio::time::timeout;
use tracing::{info, warn};
use uuid::Uuid;

use super::{machine, storage_migration};
use crate::node::Node;
use crate::storage::pool::Claim;

/// How long the pools may take to prepare for a freeze.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(15);

/// One guest of a VM, at one revision.
#[derive(Clone, Copy)]
pub(super) struct GuardedGuest<'a> {
    pub node: &'a Node,
    pub state: &'a Snapshot,
    pub key: &'a Key,
    pub vm: &'a Object<Vm>,
    pub runtime: &'a Runtime,
    pub handle: &'a Handle,
}

/// Everything that a guest's [`ExpiryAction`] depends on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Registration {
    handle: Handle,
    epoch: u64,
    volumes: Vec<(Uuid, Name)>,
}

/// Whether the VM fails over only once its node is known to be off. Its guest then needs no lease.
pub(super) fn needs_power_fencing(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> bool {
    let is_on_san = |disk: &Disk| -> Result<bool> {
        let pool = machine::volume_of(state, key, disk)?.spec.pool;
        let pool = object::get_spec::<Pool>(state, &key::object::<Pool>(None, pool.as_str()))?;
        Ok(pool.is_some_and(|pool| pool.spec.san.is_some()))
    };
    node.has_version(version::FROZEN_GUESTS)
        && vm.spec.disks.iter().any(|disk| is_on_san(disk).unwrap_or(false))
}

impl GuardedGuest<'_> {
    /// Registers the guest with the watchdogs. If it cannot be frozen for now, it is to be killed.
    pub async fn register(self) -> Result<()> {
        if let Err(error) = self.register_as_disks_allow().await {
            warn!(vm = %self.key, %error, "the guest will be killed if the lease expires");
            self.node.leases.guard(self.handle, ExpiryAction::Kill).await?;
        }
        Ok(())
    }

    /// Registers a guest again if its disks or the cluster's version have changed since `last`.
    pub async fn refresh(self, last: &mut Option<Registration>) -> Result<()> {
        if !self.node.has_version(version::FROZEN_GUESTS) {
            return Ok(());
        }

        let pool =
            |volume: &Object<Volume>| storage_migration::pool_here(self.node, self.vm, volume);
        let volumes =
            self.volumes()?.iter().map(|volume| (volume.meta.uid, pool(volume))).collect();
        let current = Registration { handle: self.handle.clone(), epoch: self.epoch(), volumes };
        if last.as_ref() == Some(&current) {
            return Ok(());
        }

        if let Err(error) = self.register_as_disks_allow().await {
            // The pool of a new disk may not allow a freeze.
            if last.as_ref().is_some_and(|last| last.volumes != current.volumes) {
                self.node.leases.guard(self.handle, ExpiryAction::Kill).await?;
            }
            return Err(error);
        }
        *last = Some(current);
        Ok(())
    }

    async fn register_as_disks_allow(self) -> Result<()> {
        let timed_out = |_| Error::unavailable("a pool is not responding");
        let action = timeout(PREPARE_TIMEOUT, self.expiry_action()).await.map_err(timed_out)??;
        self.node.leases.guard(self.handle, action.clone()).await?;

        info!(on_lease_expiry = ?action, "registered the guest with the fencing watchdogs");
        Ok(())
    }

    async fn expiry_action(self) -> Result<ExpiryAction> {
        // An older binary, to which the node can still return, would never thaw the guest.
        if !self.node.has_version(version::FROZEN_GUESTS) {
            return Ok(ExpiryAction::Kill);
        }

        let claim = self.owned_epoch().map(|epoch| Claim { vm: self.vm.meta.uid, epoch });
        for volume in self.volumes()? {
            let pool = storage_migration::pool_here(self.node, self.vm, &volume);
            let pool = self.node.pool(self.state, pool.as_str()).await?;
            if !pool.volumes().prepare_freeze(volume.meta.uid, volume.spec.format, claim).await? {
                return Ok(ExpiryAction::Kill);
            }
        }
        Ok(ExpiryAction::Freeze { epoch: self.epoch() })
    }

    /// The latest epoch with which this node may claim the guest's disks.
    fn epoch(self) -> u64 {
        self.owned_epoch().unwrap_or(self.handle.epoch)
    }

    /// The VM's epoch, unless the guest is only part of a migration.
    fn owned_epoch(self) -> Option<u64> {
        let placement = self.vm.status.placement.as_ref()?;
        let is_here = placement.node.as_ref() == Some(&self.node.config.node);
        (is_here && placement.owns_epoch(self.handle.epoch)).then_some(placement.epoch)
    }

    fn volumes(self) -> Result<Vec<Object<Volume>>> {
        let hardware = self.runtime.hardware.as_ref();
        let disks = hardware.map_or(&self.vm.spec.disks, |hardware| &hardware.disks);
        machine::volumes(self.state, self.key, disks)
    }
}
