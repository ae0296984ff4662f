//! The `backups` capability. QEMU serves the disks that a guest has open (`live`), and QEMU's tools
//! serve the others (`offline`).

mod bitmaps;
mod fill;
pub(crate) mod live;
mod nbd_server;
pub(crate) mod offline;
pub(crate) mod scratch;
mod server;

use std::sync::Arc;

use async_trait::async_trait;
use novacron_driver::Handle;
use novacron_driver::backup::{
    BackupServer, Backups, Capture, CaptureDisk, CapturePurpose, DirtyBitmap, DiskExport,
    DiskLayers, DiskWriter, Fill,
};
use novacron_model::compute::qemu_defect::{
    IO_THREAD_BACKUP_CRASH, IO_THREAD_RBD_CRASH, SATA_TRIM_DEADLOCK,
};
use novacron_model::compute::vm::platform::LIVE_BACKUP;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::QemuImg;
use uuid::Uuid;

use super::QemuHypervisor;
use super::guest::Guest;

pub(crate) const NO_LIVE_BACKUP: &str = "running VMs cannot be backed up or replicated: this \
    QEMU does not allow the block drivers copy-before-write and snapshot-access";

/// With less free space in its pool, a stopped disk gets no new dirty bitmap.
const BITMAP_SPACE: Bytes = Bytes::mib(16);

/// A backup must work in a full pool. Without a bitmap, the next one just reads more.
fn can_store_bitmap(disk: &DiskLayers) -> bool {
    let is_full = match &disk.source {
        DiskSource::File(path) => rustix::fs::statvfs(path)
            .is_ok_and(|stat| stat.f_bavail.saturating_mul(stat.f_frsize) < BITMAP_SPACE.0),
        _ => false,
    };
    disk.format == DiskFormat::Qcow2 && !is_full
}

impl QemuHypervisor {
    /// The guest and its block node, if it has the disk open.
    async fn open_node(
        &self,
        handle: Option<&Handle>,
        disk: &DiskLayers,
    ) -> Result<Option<(Arc<Guest>, String)>> {
        let Some(handle) = handle else { return Ok(None) };
        let guest = self.guest(handle)?;
        Ok(guest.node_at(&disk.source).await?.map(|node| (guest, node)))
    }

    /// Creates the new bitmap of a disk that no guest has open, if the disk can store one.
    async fn add_stored_bitmap(&self, purpose: CapturePurpose, disk: &CaptureDisk) -> Result<()> {
        let Some(name) = &disk.new_bitmap else { return Ok(()) };
        if !can_store_bitmap(&disk.layers) {
            // The disk is raw, or its pool is full. The next capture just has to read more.
            tracing::debug!(disk = %disk.layers.source, "cannot store a dirty bitmap");
            return Ok(());
        }

        let path = disk.layers.source.require_path()?;
        let granularity = bitmaps::granularity(purpose, disk.size);
        self.image_tool().add_bitmap(path, disk.layers.key.as_ref(), name, granularity).await
    }

    pub(super) fn image_tool(&self) -> QemuImg {
        QemuImg::new(self.qemu_img_binary())
    }
}

#[async_trait]
impl Backups for QemuHypervisor {
    async fn bitmaps(
        &self,
        handle: Option<&Handle>,
        disk: &DiskLayers,
    ) -> Result<Vec<DirtyBitmap>> {
        if let Some((guest, node)) = self.open_node(handle, disk).await? {
            let all = guest.dirty_bitmaps().await?.into_iter();
            return Ok(all.filter(|bitmap| bitmap.node == node).map(Into::into).collect());
        }
        if disk.format == DiskFormat::Raw {
            return Ok(Vec::new());
        }

        let stored = self.image_tool().bitmaps(disk.source.require_path()?).await?.into_iter();
        let bitmaps = stored.map(|bitmap| DirtyBitmap {
            name: bitmap.name,
            consistent: bitmap.consistent,
            dirty: None,
        });
        Ok(bitmaps.collect())
    }

    async fn remove_bitmap(
        &self,
        handle: Option<&Handle>,
        disk: &DiskLayers,
        name: &str,
    ) -> Result<()> {
        if let Some((guest, node)) = self.open_node(handle, disk).await? {
            return guest.remove_bitmap(&node, name).await;
        }
        self.image_tool().remove_bitmap(disk.source.require_path()?, disk.key.as_ref(), name).await
    }

    /// Prepares a capture, the point-in-time view of a VM's disks that a backup reads. The disks
    /// that the guest has open get copy-before-write filters, which `capture` later activates
    /// together.
    ///
    /// Each disk's new dirty bitmap starts here, before that instant, so the next backup misses no
    /// write. After an error, the caller's `release` removes all but the bitmaps.
    async fn prepare(&self, capture: &Capture) -> Result<()> {
        // A disk that no guest has open does not change, so it needs only its bitmap.
        let mut open_disks = Vec::new();
        for disk in &capture.disks {
            match self.open_node(capture.handle.as_ref(), &disk.layers).await? {
                Some((_, node)) => open_disks.push((node, disk)),
                None => self.add_stored_bitmap(capture.purpose, disk).await?,
            }
        }

        let Some(handle) = &capture.handle else { return Ok(()) };
        if open_disks.is_empty() {
            return Ok(());
        }

        if self.capabilities.lacks.contains(&LIVE_BACKUP) {
            return Err(Error::unsupported(NO_LIVE_BACKUP).hint("stop the VM, or use another node"));
        }

        let guest = self.guest(handle)?;
        let triggered = [&IO_THREAD_BACKUP_CRASH, &IO_THREAD_RBD_CRASH, &SATA_TRIM_DEADLOCK];
        guest.refuse_if_exposed(&triggered).await?;
        self.add_scratch_images(&guest, capture, &open_disks).await?;

        // The captures of the two purposes share a switch node.
        let lock = self.shared.guest_lock(capture.vm);
        let _guard = lock.lock().await;
        for (node, disk) in &open_disks {
            guest.add_bitmap(node, capture.purpose, disk).await?;
            guest.prepare_capture(node, capture.purpose).await?;
        }
        Ok(())
    }

    async fn capture(&self, capture: &Capture) -> Result<()> {
        let Some(handle) = &capture.handle else { return Ok(()) };
        self.guest(handle)?.start_capture(capture.purpose).await
    }

    async fn export(&self, capture: &Capture) -> Result<Vec<DiskExport>> {
        let mut exports = Vec::new();
        for disk in &capture.disks {
            let open = self.open_node(capture.handle.as_ref(), &disk.layers).await?;
            let Some((guest, node)) = open else {
                let run = self.run_dir(capture.vm);
                exports.push(offline::export(self.qemu_img_binary(), &run, disk).await?);
                continue;
            };

            // Adding an export restarts an NBD server that has none, so two must not overlap.
            let lock = self.shared.guest_lock(capture.vm);
            let _guard = lock.lock().await;
            exports.push(guest.export_capture(&node, capture.purpose, disk).await?);
        }
        Ok(exports)
    }

    async fn release(&self, vm: Uuid, purpose: CapturePurpose) -> Result<()> {
        let Some(guest) = self.shared.find(vm)? else {
            return self.run_dir(vm).remove_socket(nbd_server::SOCKET);
        };

        // Nothing else may get an export while the NBD server stops, or a switch node while the
        // device returns to its disk.
        let lock = self.shared.guest_lock(vm);
        let _guard = lock.lock().await;
        guest.remove_exports(live::prefix(purpose)).await?;
        guest.release_capture(purpose).await
    }

    async fn write_disk(&self, disk: &DiskLayers, is_empty: bool) -> Result<DiskWriter> {
        offline::write(self.qemu_img_binary(), disk, is_empty)
    }

    async fn find_server(&self, volume: Uuid, vm: Option<Uuid>) -> Result<Option<BackupServer>> {
        let lock = self.shared.guest_lock(volume);
        let _guard = lock.lock().await;
        self.connect_server(volume, vm).await
    }

    async fn start_server(
        &self,
        volume: Uuid,
        vm: Option<Uuid>,
        config: &[u8],
    ) -> Result<BackupServer> {
        let lock = self.shared.guest_lock(volume);
        let _guard = lock.lock().await;
        if let Some(server) = self.connect_server(volume, vm).await? {
            return Ok(server);
        }

        self.spawn_server(volume, config).await?;
        self.connect_server(volume, vm).await?.ok_or_else(server::exited)
    }

    async fn take_damage_flag(&self, volume: Uuid) -> Result<bool> {
        self.reset_damage_flag(volume)
    }

    async fn forget_server(&self, volume: Uuid) -> Result<()> {
        self.remove_server_files(volume)
    }

    async fn fill_live(
        &self,
        handle: &Handle,
        disk: &DiskLayers,
        bandwidth: Option<Bytes>,
    ) -> Result<Fill> {
        let Some((guest, node)) = self.open_node(Some(handle), disk).await? else {
            return Ok(Fill::NotOpen);
        };

        // The guest's disks are filled at the same time, through one NBD server.
        let export = {
            let lock = self.shared.guest_lock(handle.uid);
            let _guard = lock.lock().await;
            guest.export_for_fill(&node).await?
        };

        fill::copy_backing(export, &disk.source, bandwidth).await?;
        guest.finish_fill(&node).await?;
        Ok(Fill::Complete)
    }

    async fn fill_stopped(&self, disk: &DiskLayers) -> Result<()> {
        fill::fill_stopped(self.qemu_img_binary(), disk).await
    }
}
