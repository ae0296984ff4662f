//! Grows logical volumes ahead of their images, and returns the extents that idle ones do not use.
//!
//! qcow2 allocates from the start of its device. A write within the last *margin* of the device
//! makes it grow, so a writer has that much room while LVM works. One that still reaches the end
//! gets `ENOSPC`, on which QEMU pauses its guest.

use std::path::Path;
use std::time::Duration;

use novacron_model::storage::cluster_size;
use novacron_model::storage::replication::full_image_size;
use novacron_model::{Bytes, Code, Error, Result};
use tokio::time::Instant;
use uuid::Uuid;

use super::SanPool;
use super::group::Change;
use super::layout::{EVICTED, HOLDER, Holder, Layout, LogicalVolume};
use super::mapping::{Mapping, SECTOR};
use crate::qcow2::Geometry;
use crate::qcow2::device::{self, on_device};

const MARGIN_MIN: Bytes = Bytes::mib(64);
const MARGIN_MAX: Bytes = Bytes::gib(1);
/// A small write can take a whole cluster, so the upper limit is at least this many of them.
const MARGIN_CLUSTERS: u64 = 4096;
/// Between those limits, the margin is this part of the virtual size.
const MARGIN_DIVISOR: u64 = 8;
/// A large volume grows by this part of its size, which keeps the number of its segments low.
const GROWTH_DIVISOR: u64 = 32;
/// The threshold is read whenever this much has been written anywhere.
const CHECK_INTERVAL: Bytes = Bytes::mib(8);
/// The time until a volume that could not grow tries again.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a volume must have been closed before it is trimmed.
pub(super) const TRIM_DELAY: Duration = Duration::from_mins(1);

/// The room that a writer has left when its volume begins to grow.
fn margin(geometry: Geometry) -> Bytes {
    let limit = MARGIN_MAX.max(Bytes(MARGIN_CLUSTERS * geometry.cluster_size.0));
    Bytes(geometry.size.0 / MARGIN_DIVISOR).clamp(MARGIN_MIN, limit)
}

/// The size for an image that ends here, and that nothing is about to fill.
pub(super) fn resting_size(image_end: Bytes, geometry: Geometry) -> Bytes {
    Bytes(image_end.0 + 2 * margin(geometry).0)
}

/// The size to grow to, up to `wanted`. The growth takes at most half of the free space, which
/// running guests need too; a writer that needs more makes the volume grow as a guest does.
pub(super) fn reserved_size(current: Bytes, wanted: Bytes, layout: &Layout) -> Bytes {
    let available = current.0 + layout.free.0 / 2;
    let limit = Bytes(available / layout.extent.0 * layout.extent.0);
    wanted.round_up(layout.extent.0).min(limit).max(current)
}

pub(super) fn pool_full() -> Error {
    Error::new(Code::StorageFull, "the SAN pool is full").hint("enlarge the LUN, or delete volumes")
}

fn find_held<'a>(layout: &'a Layout, id: &str, own: &Holder) -> Result<&'a LogicalVolume> {
    let volume = layout.with_id(id).filter(|volume| volume.nodes(HOLDER).contains(own));
    volume.ok_or_else(|| {
        Error::unavailable("the volume was deleted, or another node has taken it over")
    })
}

/// A device without an image counts as an empty disk.
pub(super) async fn geometry(device: &Path) -> Result<Geometry> {
    Ok(on_device(device, device::geometry).await?.unwrap_or(Geometry::new(Bytes(0))))
}

impl SanPool {
    /// Replaces the device's threshold with one over its last margin. An image that already reaches
    /// into the margin gets none, which counts as a crossed one.
    pub(super) async fn set_threshold(&self, mapping: &Mapping) -> Result<()> {
        mapping.clear_threshold().await?;

        let margin = margin(geometry(&mapping.path()).await?);
        let end = on_device(&mapping.path(), device::image_end).await?;
        if end.0 + margin.0 > mapping.size().0 {
            return Ok(());
        }

        mapping.set_threshold(margin).await
    }

    /// Grows each mapped volume that has been written beyond its threshold, which is near the end
    /// of its device. Returns the first error, after it has tried all of them. A volume that is
    /// skipped is left for a later call.
    pub async fn grow_ahead(&self) -> Result<()> {
        let mut result = Ok(());
        for mapping in Mapping::list(&self.prefix)? {
            // Waiting for another operation on this volume would keep the others from growing.
            let Some(mut local) = self.try_lock_volume(mapping.volume) else { continue };

            // Reading the threshold runs `dmsetup`, so it is read only after every `CHECK_INTERVAL`
            // bytes of writes. The kernel's count of written sectors is cheap to read.
            let written = mapping.sectors_written();
            let is_check_due = match (written, local.checked_at_sectors) {
                (Some(now), Some(checked)) => now.abs_diff(checked) >= CHECK_INTERVAL.0 / SECTOR,
                // The counter is unreadable, or no earlier check still counts.
                _ => true,
            };
            let is_backing_off = Instant::now() < local.grow_at;
            if is_backing_off || !is_check_due {
                continue;
            }

            // A guest that has reached the end of its device is paused, and writes nothing. So
            // after a growth or a failure, the next check must not wait for more writes.
            local.checked_at_sectors = None;
            match self.grow_if_crossed(&mapping).await {
                Ok(has_grown) => {
                    if !has_grown {
                        local.checked_at_sectors = written;
                    }
                }
                Err(error) => {
                    tracing::debug!(volume = %mapping.volume, %error, "cannot grow a SAN volume");
                    local.grow_at = Instant::now() + RETRY_DELAY;
                    result = result.and(Err(error));
                }
            }
        }
        result
    }

    /// The device's size, if a guest that an I/O error has paused can continue with it. If it lacks
    /// room, the next [`Self::grow_ahead`] grows it.
    pub async fn writable_size(&self, uid: Uuid) -> Option<Bytes> {
        let Ok(Some(mapping)) = self.mapping(uid) else { return None };

        let threshold = mapping.current_threshold().await;
        if threshold.is_none_or(|threshold| threshold.is_crossed) {
            // The paused guest makes no more writes that would trigger a check.
            if let Some(mut local) = self.try_lock_volume(uid) {
                local.checked_at_sectors = None;
            }
            return None;
        }

        self.require_path().await.ok()?;
        Some(mapping.size())
    }

    /// Grows the volume if its threshold is crossed or missing. Returns whether it has grown.
    async fn grow_if_crossed(&self, mapping: &Mapping) -> Result<bool> {
        let margin = match mapping.current_threshold().await {
            Some(threshold) if !threshold.is_crossed => return Ok(false),
            Some(threshold) => threshold.margin,
            // Nothing is filling this volume any more.
            None if mapping.is_partial() && !mapping.is_open().await? => return Ok(false),
            None => margin(geometry(&mapping.path()).await?),
        };

        let mapped = mapping.size();
        let increment = margin.0.max(mapped.0 / GROWTH_DIVISOR);
        let wanted = Bytes(mapped.0 + increment);

        // A nearly full pool gives what it has left, since any room keeps the guest running.
        let choose_size = move |current: Bytes, layout: &Layout| {
            let available = Bytes(current.0 + layout.free.0);
            let size = wanted.round_up(layout.extent.0).min(available);
            if size > mapped { Ok(size) } else { Err(pool_full()) }
        };
        self.extend(mapping, choose_size).await?;
        Ok(true)
    }

    /// Extends the logical volume to the size that `choose_size` derives from its current one.
    async fn extend(
        &self,
        mapping: &Mapping,
        choose_size: impl Fn(Bytes, &Layout) -> Result<Bytes> + Send + Sync + 'static,
    ) -> Result<()> {
        let id = mapping.id.clone();
        let own = self.holder.clone();
        let plan = move |layout: &Layout| {
            let volume = find_held(layout, &id, &own)?;
            let size = choose_size(volume.size(), layout)?;
            if size <= volume.size() {
                return Ok(None);
            }
            Ok(Some(Change::Extend { name: volume.name.clone(), size }))
        };
        self.group.change(plan).await?;

        // Even without a change, the logical volume may be larger than this node's device.
        let layout = self.group.read_pinned().await?;
        let volume = find_held(&layout, &mapping.id, &self.holder)?;
        self.map(volume).await.map(drop)
    }

    /// Makes room for a writer that cannot pause, and writes at most `data` bytes of the disk, as far
    /// as half of the free space allows. Call [`Self::release_reservation`] afterwards.
    pub async fn reserve(&self, uid: Uuid, data: Bytes) -> Result<()> {
        let mut local = self.lock_volume(uid).await;
        let mapping = self.hold(uid).await?;
        local.touch();
        let end = on_device(&mapping.path(), device::image_end).await?;

        // Each piece of scattered data may take a cluster of its own.
        let geometry = geometry(&mapping.path()).await?;
        let pieces = data.0.div_ceil(cluster_size::MIN.0);
        let allocated = Bytes(pieces * geometry.cluster_size.0).min(geometry.size).max(data);
        let wanted = Bytes(end.0 + full_image_size(allocated).0 + margin(geometry).0);
        if wanted <= mapping.size() {
            return Ok(());
        }

        let choose_size =
            move |current: Bytes, layout: &Layout| Ok(reserved_size(current, wanted, layout));
        self.extend(&mapping, choose_size).await
    }

    /// Returns what a writer has left of its reservation, unless the volume is open.
    pub async fn release_reservation(&self, uid: Uuid) -> Result<()> {
        let _local = self.lock_volume(uid).await;
        match self.mapping(uid)? {
            Some(mapping) if !mapping.is_open().await? => self.trim(&mapping).await,
            _ => Ok(()),
        }
    }

    /// Shrinks a closed logical volume to its resting size: the end of its qcow2 image plus two
    /// margins. A volume grows when less than one margin is free, so the second margin keeps the
    /// next allocation from growing it again.
    ///
    /// Succeeds without shrinking if the volume is gone, is shared with another node, or is written
    /// meanwhile. The caller has locked the volume.
    pub(super) async fn trim(&self, mapping: &Mapping) -> Result<()> {
        let layout = self.group.read_pinned().await?;
        let Some(volume) = layout.with_id(&mapping.id).cloned() else { return Ok(()) };

        // LVM tags name the nodes that may use the volume (holders), and those that have lost it
        // but may still map it (evicted). Extents that another node maps must not be freed.
        let is_only_holder = volume.nodes(HOLDER) == [self.holder.clone()];
        if !is_only_holder || !volume.nodes(EVICTED).is_empty() {
            return Ok(());
        }

        // The image is measured on a device that covers all of the logical volume. The pinned
        // layout blocks this node's LVM changes while the device is being mapped. It must then be
        // dropped, or it would block the change below too.
        let mapping = self.map(&volume).await?;
        let extent = layout.extent;
        drop(layout);

        let Some(written_before) = mapping.sectors_written() else {
            let message = format!("cannot read the I/O statistics of {}", mapping.name);
            return Err(Error::unavailable(message));
        };

        // `required_size` is called only to fail if the device has no complete image. Such a device
        // would measure as empty, and lose its extents.
        device::required_size(&mapping.path()).await?;
        let geometry = geometry(&mapping.path()).await?;
        let image_end = on_device(&mapping.path(), device::image_end).await?;

        // A surplus of up to one margin is not worth a change of the metadata.
        let resting = resting_size(image_end, geometry);
        if volume.size().0 <= resting.0 + margin(geometry).0 {
            return Ok(());
        }

        // The device shrinks first, so that it never maps extents that have been freed.
        let size = resting.round_up(extent.0);
        self.resize_device(&mapping, &volume, size).await?;

        // A write since the measurement may have gone beyond the new end.
        if mapping.sectors_written() != Some(written_before) {
            tracing::debug!(volume = %mapping.volume, "a write has cancelled the trim");
            return self.resize_device(&mapping, &volume, volume.size()).await;
        }

        // By the time that this node has the metadata lock, the volume may have another holder, or
        // its device may have grown again. If no extents are freed, the next `map` gives the device
        // its full size again.
        let plan = move |layout: &Layout| {
            let is_unchanged =
                layout.with_id(&volume.id) == Some(&volume) && mapping.size() == size;
            if !is_unchanged {
                return Ok(None);
            }
            Ok(Some(Change::Reduce { name: volume.name.clone(), size }))
        };
        self.group.change(plan).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_volume_takes_a_quarter_of_its_size_within_limits() {
        let sizes = [Bytes::mib(8), Bytes::gib(4), Bytes::gib(100), Bytes::gib(100_000)];
        let expected = [Bytes::mib(128), Bytes::gib(1), Bytes::gib(2), Bytes::gib(2)];
        assert_eq!(sizes.map(|size| resting_size(Bytes(0), Geometry::new(size))), expected);

        let large = Geometry { size: Bytes::gib(1024), cluster_size: cluster_size::MAX };
        assert_eq!(resting_size(Bytes(0), large), Bytes::gib(16));
    }

    #[test]
    fn a_reservation_leaves_half_of_the_free_space() {
        let layout = Layout { extent: Bytes(10), free: Bytes(90), ..Layout::default() };
        let reserved =
            [5, 41, 1000].map(|wanted| reserved_size(Bytes(20), Bytes(wanted), &layout).0);
        assert_eq!(reserved, [20, 50, 60]);
    }
}
