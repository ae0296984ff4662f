//! The volumes of a replicated pool: qcow2 images on the devices of which this node is the primary.
//! Their snapshots and dirty bitmaps are inside the image, so both copies have them.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::replication::full_image_size;
use novacron_model::storage::volume::DiskFormat::Qcow2;
use novacron_model::{Bytes, Error, Result};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{DrbdPool, status};
use crate::dir::{migration_owner, records, volume_size};
use crate::qcow2::device::{self, on_device};
use crate::qemu_img::{Copy, DiskCopy};
use crate::{CopySource, ExportRequest, Exported, Percent, VolumeRequest};

/// How long the volume's other actor may take to create, promote or enlarge the device.
const DEVICE_TIMEOUT: Duration = Duration::from_mins(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl DrbdPool {
    pub(super) fn forget_volume(&self, uid: Uuid) -> Result<()> {
        migration_owner::forget(&self.state_dir, uid)?;
        records::write(&self.state_dir, uid, None)
    }

    /// The device and its size, if this node is the primary. DRBD makes it read-only otherwise.
    fn writable_device(&self, uid: Uuid) -> Result<Option<(PathBuf, Bytes)>> {
        let Some(record) = self.dir(uid).read()? else { return Ok(None) };
        if status::attribute(record.minor, "ro") != Some(0) {
            return Ok(None);
        }

        let path = PathBuf::from(format!("/dev/drbd{}", record.minor));
        Ok(Some((path, status::size(record.minor))))
    }

    /// Does not read from the device, so it works while I/O is held.
    pub fn device(&self, uid: Uuid) -> Result<PathBuf> {
        let not_primary = || Error::unavailable("this node is not the volume's primary yet");
        self.writable_device(uid)?.map(|(path, _)| path).ok_or_else(not_primary)
    }

    /// Waits until this node is the primary, and the device can hold a disk of `size`.
    pub async fn wait_for_device(&self, uid: Uuid, size: Bytes) -> Result<PathBuf> {
        let deadline = Instant::now() + DEVICE_TIMEOUT;
        loop {
            if let Some((path, capacity)) = self.writable_device(uid)?
                && capacity >= full_image_size(size)
            {
                return Ok(path);
            }

            if Instant::now() >= deadline {
                return Err(Error::unavailable(format!("no DRBD device of {size} is ready"))
                    .hint("a device grows only after its resync; see the volume's copies"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if this node has a copy that it cannot read.
    pub async fn exists(&self, uid: Uuid) -> Result<bool> {
        if self.dir(uid).read()?.is_none() {
            return Ok(false);
        }
        Ok(on_device(&self.device(uid)?, device::virtual_size).await?.is_some())
    }

    /// The end of the image's last cluster in use. It waits while I/O is held.
    pub async fn image_end(&self, uid: Uuid) -> Result<Bytes> {
        on_device(&self.device(uid)?, device::image_end).await
    }

    /// Returns the device with a new, empty image; `None` if it has a complete one.
    async fn begin_image(&self, wanted: &VolumeRequest, size: Bytes) -> Result<Option<PathBuf>> {
        let path = self.wait_for_device(wanted.uid, size).await?;
        if on_device(&path, device::virtual_size).await?.is_some() {
            return Ok(None);
        }

        let key = wanted.key.clone();
        let geometry = wanted.geometry(size);
        on_device(&path, move |path| device::create_incomplete(path, geometry, key.as_ref()))
            .await?;
        Ok(Some(path))
    }

    /// Creates the volume with a copy of its base, unless it exists.
    pub async fn ensure_volume(&self, wanted: &VolumeRequest) -> Result<()> {
        if wanted.format != Qcow2 {
            return Err(Error::unsupported("volumes in a replicated pool are qcow2"));
        }

        let size = volume_size(wanted)?;
        let Some(path) = self.begin_image(wanted, size).await? else { return Ok(()) };

        if let Some(base) = &wanted.base {
            let from = base.layers();
            let source = DiskSource::Block(path.clone());
            let to = DiskLayers { source, format: Qcow2, backing: None, key: wanted.key.clone() };
            let copy = DiskCopy { from: &from, to: &to, size, bandwidth: None, bitmaps: false };
            self.qemu_img.write_disk(copy, &mut |_| ()).await?;
        }

        on_device(&path, device::mark_complete).await
    }

    /// Creates the volume, a qcow2 image on a DRBD device, as a full copy of another one, unless it
    /// exists. It gets at least the original's virtual size. After an error, the qcow2 header stays
    /// marked as incomplete, so the next attempt starts over.
    ///
    /// Nothing may write to the original during the copy, unless a snapshot of it is copied. The
    /// agent's `clone_volume` ensures that: it holds the original's volume lock, and has checked
    /// that no guest has it open.
    pub async fn ensure_copy(
        &self,
        wanted: &VolumeRequest,
        original: &CopySource,
        progress: Percent<'_>,
    ) -> Result<()> {
        let from = self.device(original.uid)?;
        let size = wanted.size.max(device::required_size(&from).await?);

        // `begin_image` writes an empty image that is marked as incomplete. It returns `None` if
        // the device already has a complete one.
        let Some(to) = self.begin_image(wanted, size).await? else { return Ok(()) };

        // The device stays open, so that this descriptor sees the errors of the copy's writeback.
        let target = on_device(&to, |path| File::open(path)).await?;

        let snapshot = original.snapshot;
        let keys = [original.key.as_ref(), wanted.key.as_ref()];
        let copy = Copy { from: &from, to: &to, format: Qcow2, image: None, snapshot, size, keys };
        self.qemu_img.copy(&copy, progress).await?;

        // The data must be durable before the header declares it complete.
        on_device(&to, move |path| {
            target.sync_all()?;
            device::mark_complete(path)
        })
        .await
    }

    /// Grows a volume that no guest uses to at least `size`, and returns its size.
    pub async fn grow_volume(
        &self,
        uid: Uuid,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<Bytes> {
        let current = device::required_size(&self.device(uid)?).await?;
        if current >= size {
            return Ok(current);
        }

        let path = self.wait_for_device(uid, size).await?;
        self.qemu_img.grow(&path, size, key).await?;
        on_device(&path, |path| File::open(path)?.sync_all()).await?;
        Ok(size)
    }

    pub async fn volume_used(&self, uid: Uuid) -> Result<Bytes> {
        self.backing.used(uid).await
    }

    /// See [`crate::DirPool::export_volume`].
    pub async fn export_volume(&self, wanted: &ExportRequest) -> Result<Exported> {
        self.staging.export_device(&self.qemu_img, self.device(wanted.volume)?, wanted).await
    }

    pub fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        records::read(&self.state_dir, uid)
    }

    pub fn write_record(&self, uid: Uuid, text: Option<&str>) -> Result<()> {
        records::write(&self.state_dir, uid, text)
    }

    /// See [`crate::DirPool::prepare_incoming`].
    pub async fn prepare_incoming(&self, uid: Uuid, task: Uuid) -> Result<()> {
        let path = self.wait_for_device(uid, Bytes(0)).await?;

        // Only the image of this task's own earlier attempt may be erased.
        if migration_owner::created_by(&self.state_dir, uid, task)? {
            return on_device(&path, device::erase).await;
        }
        if self.exists(uid).await? {
            let message = format!("{} has a copy of the volume already", self.location());
            return Err(Error::conflict(message));
        }

        migration_owner::expect(&self.state_dir, uid, &[], task)
    }
}
