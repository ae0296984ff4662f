//! The disks that one snapshot covers. LVM and RBD pools take their own snapshots, and the driver
//! takes those of all other disks.

use std::sync::Arc;

use novacron_driver::{Drive, Phase, Snapshots, snapshot_missing};
use novacron_model::compute::vm::Disk;
use novacron_model::{Bytes, Result};
use uuid::Uuid;

use super::effect::{self, EffectContext, no_snapshots};
use super::machine;
use crate::storage::pool::{Pool, VolumeSnapshots};

pub(super) struct SnapshotDisks<'a> {
    context: EffectContext<'a>,
    driver: &'a dyn Snapshots,
    in_driver: Vec<Drive>,
    in_pools: Vec<PoolDisk>,
}

/// A disk in a pool that has its own snapshots.
struct PoolDisk {
    pool: Arc<dyn Pool>,
    uid: Uuid,
    drive: Drive,
}

impl PoolDisk {
    fn snapshots(&self) -> Result<&dyn VolumeSnapshots> {
        self.pool.volumes().snapshots().ok_or_else(no_snapshots)
    }
}

impl<'a> SnapshotDisks<'a> {
    pub async fn resolve(context: EffectContext<'a>, disks: &[Disk]) -> Result<Self> {
        let EffectContext { node, state, key, vm, .. } = context;
        let snapshots = node.driver(vm).snapshots().ok_or_else(no_snapshots)?;

        let mut in_driver = Vec::new();
        let mut in_pools = Vec::new();
        let drives = machine::drives(node, state, key, vm, disks).await?;
        for (drive, volume) in drives.into_iter().zip(machine::volumes(state, key, disks)?) {
            let pool = node.pool(state, volume.spec.pool.as_str()).await?;
            if pool.volumes().snapshots().is_some() {
                in_pools.push(PoolDisk { pool, uid: volume.meta.uid, drive });
            } else {
                in_driver.push(drive);
            }
        }
        Ok(Self { context, driver: snapshots, in_driver, in_pools })
    }

    /// Captures all disks at one instant. If that takes several commands, a running guest is
    /// paused for them.
    pub async fn take(&self, tag: Uuid) -> Result<()> {
        let context = self.context;
        // The driver snapshots all its disks with one command. Each disk whose pool takes its own
        // snapshots (LVM, RBD) needs another.
        let commands = self.in_pools.len() + usize::from(!self.in_driver.is_empty());
        // A single command needs no pause, and repeating it with the same tag changes nothing.
        if commands <= 1 {
            return self.take_each(tag).await;
        }

        // An earlier attempt may have left snapshots with this tag.
        if let Some(last) = self.in_pools.last() {
            // The disks are taken in order, so an attempt that reached the last one was complete.
            if last.snapshots()?.has_snapshot(last.uid, tag).await? {
                return Ok(());
            }
            // The snapshots of an interrupted attempt are from an earlier instant.
            self.delete(tag).await?;
        }

        // A VM that is stopped or already paused writes nothing, and must not be resumed.
        let Some(handle) = context.handle else {
            return self.take_each(tag).await;
        };
        if context.node.driver(context.vm).observe(handle).await?.phase != Phase::Running {
            return self.take_each(tag).await;
        }

        // The guest resumes even if a snapshot fails.
        tracing::info!("pausing the guest to snapshot its disks at one instant");
        effect::control(context)?.pause(handle).await?;
        let taken = self.take_each(tag).await;
        if let Err(error) = effect::resume(context).await {
            // This does not invalidate the snapshot, and the VM's actor tries the resume again.
            tracing::warn!(vm = %context.key, %error, "cannot resume the guest after a snapshot");
        }
        taken
    }

    async fn take_each(&self, tag: Uuid) -> Result<()> {
        self.driver.take(self.context.handle, &self.in_driver, tag).await?;
        for disk in &self.in_pools {
            disk.snapshots()?.ensure_snapshot(disk.uid, tag).await?;
        }
        Ok(())
    }

    pub async fn delete(&self, tag: Uuid) -> Result<()> {
        self.driver.delete(self.context.handle, &self.in_driver, tag).await?;
        for disk in &self.in_pools {
            disk.snapshots()?.delete_snapshot(disk.uid, tag).await?;
        }
        Ok(())
    }

    /// Fails if any disk lacks the snapshot.
    pub async fn check_present(&self, tag: Uuid) -> Result<()> {
        for drive in &self.in_driver {
            if !self.driver.has_snapshot(drive, tag).await? {
                return Err(snapshot_missing(drive, tag));
            }
        }
        for disk in &self.in_pools {
            if !disk.snapshots()?.has_snapshot(disk.uid, tag).await? {
                return Err(snapshot_missing(&disk.drive, tag));
            }
        }
        Ok(())
    }

    /// Changes nothing if any disk lacks the snapshot. The guest must be stopped.
    pub async fn restore(&self, tag: Uuid) -> Result<()> {
        self.check_present(tag).await?;
        self.driver.restore(&self.in_driver, tag).await?;
        for disk in &self.in_pools {
            let restored = disk.snapshots()?.restore_snapshot(disk.uid, tag).await;
            restored
                .map_err(|error| error.hint("restore the snapshot again before the VM runs"))?;
        }
        Ok(())
    }

    /// The data allocated in a snapshot that has just been taken.
    pub async fn size(&self, tag: Uuid) -> Result<Bytes> {
        let mut size = self.driver.size(&self.in_driver, tag).await?;
        for disk in &self.in_pools {
            size.0 += disk.pool.volumes().volume_used(disk.uid).await?.0;
        }
        Ok(size)
    }
}
