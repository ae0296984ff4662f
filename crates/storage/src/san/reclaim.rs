//! Gives up the volumes that this node no longer needs, and frees the extents of deleted ones.
//!
//! A logical volume is always given up in this order:
//!
//! 1. This node removes its mapping. The kernel refuses that while the device is open.
//! 2. It *releases* the logical volume: it removes its own tag, so that another node can map it.
//! 3. If the logical volume is deleted or unfinished, the last release removes it instead.
//!
//! So a crash can leave a tag without a mapping, which [`SanPool::reclaim`] removes. It cannot
//! leave a mapping without a tag, which could write to extents that another volume has been given.

use std::sync::Arc;
use std::time::Duration;

use novacron_model::{Code, Result};
use tokio::process::Command;
use tokio::time::Instant;
use uuid::Uuid;

use super::access::is_gone;
use super::group::Change;
use super::growth::TRIM_DELAY;
use super::layout::{DELETED, EVICTED, HOLDER, Holder, Layout, LogicalVolume, READY};
use super::mapping::Mapping;
use super::{Assignment, Coordinator, SanPool};
use crate::block::tool;

/// How long a trimmed volume must stay closed before it is released. It can then move to another
/// node even if this one is lost.
const RELEASE_DELAY: Duration = Duration::from_mins(10);
const DISCARD_TIMEOUT: Duration = Duration::from_mins(10);

/// Plans the removal of the tags of all nodes that can no longer map the logical volume. A deleted
/// or unfinished one that no node can map is removed altogether. `None` if nothing would change.
fn plan_release(
    coordinator: &dyn Coordinator,
    this_node: &Holder,
    volume: &LogicalVolume,
    is_mapped_here: bool,
) -> Option<Change> {
    let mut stale_tags = Vec::new();
    let mut may_be_mapped = false;
    // A `HOLDER` tag names a node that may map and use the volume. An `EVICTED` tag names one that
    // must no longer use it, but may still have it mapped.
    for prefix in [HOLDER, EVICTED] {
        for node in volume.nodes(prefix) {
            // Another node's mappings cannot be seen from here, so they count until that node is
            // fenced, removed or rebooted.
            let is_stale = if node == *this_node {
                !is_mapped_here
            } else {
                is_gone(coordinator, this_node, &node)
            };

            if is_stale {
                stale_tags.push(format!("{prefix}{node}"));
            } else {
                may_be_mapped = true;
            }
        }
    }

    // Freed extents go to other volumes, which a remaining mapping could then overwrite.
    if !volume.is_ready() && !may_be_mapped {
        return Some(Change::Remove { name: volume.name.clone() });
    }

    Change::retag(volume, stale_tags, Vec::new())
}

impl SanPool {
    /// Releases the volumes that this node no longer uses, and the metadata lock if a failed commit
    /// has left it here. Returns the first error, after it has tried every volume.
    pub async fn release_idle(&self) -> Result<()> {
        let mut result = self.group.release_stale_lock().await;

        for mapping in Mapping::list(&self.prefix)? {
            let release_result = self.release_if_idle(&mapping).await;
            result = result.and(release_result);
        }
        result
    }

    /// Trims and releases a volume that nothing has open. Trimming frees its unused extents, and
    /// releasing removes this node's device and tag, so that another node can map it.
    ///
    /// A volume is assigned to this node if the node owns it, or needs it for a migration or a
    /// copy. An unassigned one is released at once, because its next node may be waiting. An
    /// assigned one takes two calls: it is trimmed after [`TRIM_DELAY`], and released after a
    /// further [`RELEASE_DELAY`]. It can then move to another node even if this one is lost.
    async fn release_if_idle(&self, mapping: &Mapping) -> Result<()> {
        // Waiting for another operation on this volume would delay the release of all others.
        let Some(mut local) = self.try_lock_volume(mapping.volume) else { return Ok(()) };

        let is_assigned = self.coordinator.assignment(mapping.volume).is_some();
        let is_second_pass = local.has_tried_trim;
        let delay = if is_second_pass { RELEASE_DELAY } else { TRIM_DELAY };
        if is_assigned && local.used_at.elapsed() < delay {
            return Ok(());
        }

        // The delay restarts even if the volume turns out to be open. Otherwise every call would
        // run `dmsetup` for every running guest.
        local.used_at = Instant::now();

        // A job that has the device's path may open it at any time.
        let may_be_opened = is_assigned && self.coordinator.is_busy(mapping.volume);
        if may_be_opened || mapping.is_open().await? {
            return Ok(());
        }

        // A volume whose creation is unfinished may have no image to measure. A failed trim must
        // not keep the volume from its next node, so it is reported last.
        let trim_result = if mapping.is_partial() { Ok(()) } else { self.trim(mapping).await };
        local.has_tried_trim = true;

        // The device is removed before the tag, which keeps other nodes from using or freeing the
        // extents while they are mapped here.
        if !is_assigned || is_second_pass {
            let reason = if is_assigned { "idle" } else { "not assigned to this node" };
            mapping.remove(reason).await?;
            self.release(&mapping.id).await?;
        }

        trim_result
    }

    /// Applies [`plan_release`] to the logical volume with this identifier, if it still exists.
    async fn release(&self, id: &str) -> Result<()> {
        let coordinator = Arc::clone(&self.coordinator);
        let this_node = self.holder.clone();
        let prefix = self.prefix.clone();
        let id = id.to_owned();

        // The plan looks for the mapping itself, so that it does so under the metadata lock. A node
        // becomes a holder only under that lock.
        let plan = move |layout: &Layout| {
            let is_mapped_here = Mapping::find_by_id(&prefix, &id)?.is_some();
            let Some(volume) = layout.with_id(&id) else { return Ok(None) };
            Ok(plan_release(&*coordinator, &this_node, volume, is_mapped_here))
        };
        self.group.change(plan).await
    }

    /// Cleans up after crashes, reboots, fencing, and deletions that had to wait for another node.
    /// Returns the first error, after it has tried every volume.
    pub(super) async fn reclaim(&self) -> Result<()> {
        let mut result = Ok(());
        for volume in self.group.read().await?.volumes {
            // A locked volume may be tagged and not yet mapped, which looks like a crash.
            let Some(_local) = self.try_lock_volume(volume.volume) else { continue };

            let reclaim_result = self.reclaim_volume(&volume).await;
            let eviction_result = self.evict_migration_peer(&volume).await;
            result = result.and(reclaim_result).and(eviction_result);
        }
        result
    }

    /// Evicts the other node of a finished migration, which may have been lost before it could
    /// release the volume. The caller has locked the volume.
    async fn evict_migration_peer(&self, volume: &LogicalVolume) -> Result<()> {
        if volume.nodes(HOLDER).len() < 2 {
            return Ok(());
        }

        // While the migration runs, the assignment is `Migrating`, and both nodes need the volume.
        if self.coordinator.assignment(volume.volume) != Some(Assignment::Owner) {
            return Ok(());
        }

        // Holding the volume again evicts the peer, but only if the volume is open on this node.
        // Otherwise that is a conflict, and the peer has to release the volume itself.
        match self.try_hold(volume.volume).await {
            Ok(_mapping) => Ok(()),
            Err(error) if error.code == Code::Conflict => {
                tracing::debug!(volume = %volume.volume, %error, "the other holder is not evicted");
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Removes a logical volume's mapping if this node must not use it, and then its stale tags.
    /// The caller has locked the volume.
    pub(super) async fn reclaim_volume(&self, volume: &LogicalVolume) -> Result<()> {
        let mapping = Mapping::find_by_id(&self.prefix, &volume.id)?;
        let mut is_mapped_here = mapping.is_some();

        if let Some(mapping) = mapping
            && !volume.is_usable_by(&self.holder)
            && self.is_closed_and_unusable(&mapping).await?
        {
            mapping.remove("deleted, unfinished or taken over").await?;
            is_mapped_here = false;
        }

        // `release` decides again with current metadata. This check only saves that read for the
        // many volumes that need nothing.
        if plan_release(&*self.coordinator, &self.holder, volume, is_mapped_here).is_some() {
            self.release(&volume.id).await?;
        }
        Ok(())
    }

    /// Whether nothing has the device open, and the current metadata does not let this node use it.
    async fn is_closed_and_unusable(&self, mapping: &Mapping) -> Result<bool> {
        // A volume that is being filled is not ready yet, but its creator keeps it open.
        if mapping.is_open().await? {
            return Ok(false);
        }

        // The volume may have been completed or taken back since the caller read the metadata.
        let layout = self.group.read().await?;
        match layout.with_id(&mapping.id) {
            Some(volume) => Ok(!volume.is_usable_by(&self.holder)),
            None => Ok(true),
        }
    }

    /// Deletes the volume at once. Its extents become free when no node maps them any more.
    pub async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        let _local = self.lock_volume(uid).await;
        let layout = self.group.read().await?;

        // Only a mapped volume can be discarded. That merely saves space on the array, so the
        // deletion goes on without it.
        if layout.ready(uid).is_some()
            && self.mapping(uid)?.is_none()
            && let Err(error) = self.try_hold(uid).await
        {
            tracing::debug!(%error, volume = %uid, "a deleted volume is not discarded");
        }

        // Interrupted attempts to create the volume may have left further logical volumes.
        for volume in layout.volumes.iter().filter(|volume| volume.volume == uid) {
            self.delete_logical_volume(&volume.id).await?;
        }

        crate::dir::migration_owner::forget(&self.state_dir, uid)
    }

    /// Tags the logical volume with the LVM identifier `id` as deleted, and releases it: this node
    /// removes its device and its tag. The last node to do so frees the extents. If the volume is
    /// open here, [`Self::reclaim`] releases it later. The caller has locked the volume.
    pub(super) async fn delete_logical_volume(&self, id: &str) -> Result<()> {
        // The tag is the commit point, so it comes before the discard destroys the data. After a
        // crash, `reclaim` frees the extents.
        let target_id = id.to_owned();
        let mark_deleted = move |layout: &Layout| {
            let Some(volume) = layout.with_id(&target_id) else { return Ok(None) };
            let remove = vec![READY.to_owned()];
            let add = vec![DELETED.to_owned()];
            Ok(Change::retag(volume, remove, add))
        };
        self.group.change(mark_deleted).await?;

        if let Some(mapping) = Mapping::find_by_id(&self.prefix, id)? {
            if mapping.is_open().await? {
                tracing::info!(
                    volume = %mapping.volume,
                    "a deleted volume keeps its extents until it is closed"
                );
                return Ok(());
            }

            // The discard must come before the release, after which the extents may belong to
            // another volume.
            discard(&mapping).await;
            mapping.remove("deleted").await?;
        }

        self.release(id).await
    }
}

/// Discards all of the device's data, which returns the space to an array that provisions its LUNs
/// thinly. Other arrays refuse that, so a failure is not an error.
async fn discard(mapping: &Mapping) {
    let mut command = Command::new("blkdiscard");
    command.arg("--force").arg(mapping.path());

    let discarded = tool::run(command, "blkdiscard", "util-linux", DISCARD_TIMEOUT).await;
    if let Err(error) = discarded.and_then(tool::ToolOutput::text) {
        tracing::debug!(%error, device = mapping.name, "a deleted volume was not discarded");
    }
}
