//! Gives up the volumes that this node no longer needs, and frees the extents of deleted ones.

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

/// Removes the tags of mappings that no longer exist, and an obsolete volume that has no others.
/// `is_mapped` says whether this node maps the volume.
fn plan_release(
    coordinator: &dyn Coordinator,
    own: &Holder,
    volume: &LogicalVolume,
    is_mapped: bool,
) -> Option<Change> {
    let mut ended = Vec::new();
    let mut remaining = 0;
    for prefix in [HOLDER, EVICTED] {
        for node in volume.nodes(prefix) {
            let has_ended =
                if node == *own { !is_mapped } else { is_gone(coordinator, own, &node) };
            if has_ended {
                ended.push(format!("{prefix}{node}"));
            } else {
                remaining += 1;
            }
        }
    }
    if remaining == 0 && !volume.is_ready() {
        return Some(Change::Remove { name: volume.name.clone() });
    }
    Change::retag(volume, ended, Vec::new())
}

impl SanPool {
    /// Releases a lock that a failed commit has left, and the closed volumes that have left this
    /// node. Its own idle volumes are trimmed first, and released later.
    pub async fn release_idle(&self) -> Result<()> {
        let mut result = self.group.release_stale_lock().await;
        for mapping in Mapping::list(&self.prefix)? {
            result = result.and(self.release_if_idle(&mapping).await);
        }
        result
    }

    async fn release_if_idle(&self, mapping: &Mapping) -> Result<()> {
        let Ok(mut local) = self.volume_state(mapping.volume).try_lock_owned() else {
            return Ok(());
        };
        let is_assigned = self.coordinator.assignment(mapping.volume).is_some();
        let was_trimmed = local.is_trimmed;
        let delay = if was_trimmed { RELEASE_DELAY } else { TRIM_DELAY };
        if is_assigned && local.used_at.elapsed() < delay {
            return Ok(());
        }
        local.used_at = Instant::now();
        if is_assigned && self.coordinator.is_busy(mapping.volume) || mapping.is_open().await? {
            return Ok(());
        }
        let trimmed = if mapping.is_partial() { Ok(()) } else { self.trim(mapping).await };
        local.is_trimmed = trimmed.is_ok();
        if !is_assigned || was_trimmed {
            mapping.remove().await?;
            self.release(&mapping.id).await?;
        }
        trimmed
    }

    /// Applies [`plan_release`]. It checks for the mapping under the metadata lock, because a node
    /// becomes a holder only under that lock.
    async fn release(&self, id: &str) -> Result<()> {
        let coordinator = Arc::clone(&self.coordinator);
        let own = self.holder.clone();
        let prefix = self.prefix.clone();
        let id = id.to_owned();
        let plan = move |layout: &Layout| {
            let is_mapped = Mapping::list(&prefix)?.iter().any(|mapping| mapping.id == id);
            Ok(layout
                .with_id(&id)
                .and_then(|volume| plan_release(&*coordinator, &own, volume, is_mapped)))
        };
        self.group.change(plan).await
    }

    /// Cleans up after crashes, reboots, fencing, and deletions that had to wait for another node.
    pub(super) async fn reclaim(&self) -> Result<()> {
        let mut result = Ok(());
        for volume in self.group.read().await?.volumes {
            let Ok(_local) = self.volume_state(volume.volume).try_lock_owned() else { continue };
            result = result.and(self.reclaim_volume(&volume).await);
            result = result.and(self.end_sharing(&volume).await);
        }
        result
    }

    /// Evicts the other node of a finished migration, which may have been lost before it could
    /// release the volume. The caller has locked the volume.
    async fn end_sharing(&self, volume: &LogicalVolume) -> Result<()> {
        let is_left_over = volume.nodes(HOLDER).len() > 1
            && self.coordinator.assignment(volume.volume) == Some(Assignment::Owner);
        if !is_left_over {
            return Ok(());
        }
        match self.try_hold(volume.volume).await {
            Err(error) if error.code != Code::Conflict => Err(error),
            _ => Ok(()),
        }
    }

    /// The caller has locked the volume.
    pub(super) async fn reclaim_volume(&self, volume: &LogicalVolume) -> Result<()> {
        let mut mapping =
            Mapping::list(&self.prefix)?.into_iter().find(|found| found.id == volume.id);
        let is_usable = volume.is_ready() && volume.nodes(HOLDER).contains(&self.holder);
        if let Some(obsolete) = mapping.as_ref().filter(|_| !is_usable)
            && self.is_obsolete(obsolete).await?
        {
            obsolete.remove().await?;
            mapping = None;
        }
        if plan_release(&*self.coordinator, &self.holder, volume, mapping.is_some()).is_some() {
            self.release(&volume.id).await?;
        }
        Ok(())
    }

    /// Reads the metadata again, because the volume may have been completed or taken back since the
    /// caller did.
    async fn is_obsolete(&self, mapping: &Mapping) -> Result<bool> {
        if mapping.is_open().await? {
            return Ok(false);
        }
        let layout = self.group.read().await?;
        let volume = layout.with_id(&mapping.id);
        Ok(!volume
            .is_some_and(|volume| volume.is_ready() && volume.nodes(HOLDER).contains(&self.holder)))
    }

    /// Deletes the volume at once. Its extents become free when no node maps them any more.
    pub async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        let _local = self.lock_volume(uid).await;
        let layout = self.group.read().await?;
        // Only a mapped volume can be discarded.
        if layout.ready(uid).is_some()
            && self.mapping(uid)?.is_none()
            && let Err(error) = self.try_hold(uid).await
        {
            tracing::debug!(%error, volume = %uid, "a deleted volume is not discarded");
        }
        for volume in layout.volumes.iter().filter(|volume| volume.volume == uid) {
            self.delete_logical_volume(&volume.id).await?;
        }
        crate::dir::migration_owner::forget(&self.state_dir, uid)
    }

    /// The caller has locked the volume.
    pub(super) async fn delete_logical_volume(&self, id: &str) -> Result<()> {
        let target = id.to_owned();
        let retag = |volume: &LogicalVolume| {
            Change::retag(volume, vec![READY.into()], vec![DELETED.into()])
        };
        self.group.change(move |layout| Ok(layout.with_id(&target).and_then(retag))).await?;
        let mapping = Mapping::list(&self.prefix)?.into_iter().find(|mapping| mapping.id == id);
        if let Some(mapping) = mapping {
            if mapping.is_open().await? {
                return Ok(());
            }
            discard(&mapping).await;
            mapping.remove().await?;
        }
        self.release(id).await
    }
}

/// Returns the space to an array that provisions its LUNs thinly. Others refuse it.
async fn discard(mapping: &Mapping) {
    let mut command = Command::new("blkdiscard");
    command.arg("--force").arg(mapping.path());
    let discarded = tool::run(command, "blkdiscard", "util-linux", DISCARD_TIMEOUT).await;
    if let Err(error) = discarded.and_then(tool::ToolOutput::text) {
        tracing::debug!(%error, device = mapping.name, "a deleted volume was not discarded");
    }
}
