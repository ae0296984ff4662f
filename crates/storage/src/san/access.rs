//! Gives this node a volume's device: it becomes the holder, and then maps the logical volume.

use std::path::PathBuf;
use std::time::Duration;

use novacron_model::{Bytes, Code, Error, Reason, Result};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::group::Change;
use super::layout::{EVICTED, HOLDER, Holder, Layout, LogicalVolume};
use super::mapping::{self, Mapping, Table};
use super::{Assignment, Coordinator, SanPool};

/// How long the volume's previous node may take to release it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const RELEASE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The error for a volume that another node has not released.
fn held_by(other: &Holder) -> Error {
    let node = &other.node;
    let message =
        format!("node \"{node}\" still has the volume open; if that node has failed, fence it");
    Error::conflict(message).with_reason(Reason::DiskLocked)
}

pub(super) fn missing(volume: Uuid) -> Error {
    Error::unavailable(format!("the SAN pool has no logical volume v_{}_*", volume.simple()))
        .hint("check that it was not removed or renamed")
}

/// Whether the boot of `other` has ended. This node knows that of its own earlier boots.
pub(super) fn is_gone(coordinator: &dyn Coordinator, own: &Holder, other: &Holder) -> bool {
    if other.node == own.node { other != own } else { coordinator.is_gone(other) }
}

/// Plans the change of LVM tags that makes this node, `own`, a holder: a node that may map and use
/// the logical volume. `None` if the tags are right already. Fails with a conflict while another
/// node must remain the holder. `is_open` says whether a process on this node has the volume open.
fn plan_hold(
    coordinator: &dyn Coordinator,
    own: &Holder,
    volume: &LogicalVolume,
    is_open: bool,
) -> Result<Option<Change>> {
    let unassigned = || Error::unavailable("the volume is not assigned to this node");
    let assignment = coordinator.assignment(volume.volume).ok_or_else(unassigned)?;

    // An `EVICTED` tag names a former holder that may still map the volume. If this node has one,
    // the `HOLDER` tag replaces it, because the volume is assigned to this node again.
    let holders = volume.nodes(HOLDER);
    let mut remove = vec![format!("{EVICTED}{own}")];
    let mut add = vec![format!("{HOLDER}{own}")];
    for other in holders.iter().filter(|other| *other != own) {
        // A node that has been fenced, removed or rebooted has no mapping any more.
        if is_gone(coordinator, own, other) {
            remove.push(format!("{HOLDER}{other}"));
            continue;
        }

        match &assignment {
            // Both nodes of a live migration map the volume.
            Assignment::Migrating { peer } if *peer == other.node => {}
            // Two holders remain from a migration. The volume is assigned to this node and open
            // here, so the guest has ended up here. The other node may still map the extents, so it
            // gets an `EVICTED` tag, which keeps them from being freed.
            Assignment::Owner if is_open && holders.contains(own) => {
                remove.push(format!("{HOLDER}{other}"));
                add.push(format!("{EVICTED}{other}"));
            }
            _ => return Err(held_by(other)),
        }
    }

    Ok(Change::retag(volume, remove, add))
}

impl SanPool {
    /// The volume's device, for anything that is about to open it.
    pub async fn device(&self, uid: Uuid) -> Result<PathBuf> {
        let mut local = self.lock_volume(uid).await;
        let mapping = self.hold(uid).await?;
        local.touch();
        Ok(mapping.path())
    }

    /// Maps what the source of a live migration has added to the volume. The target must call this
    /// after the source's last write, and before its own first read.
    pub async fn refresh(&self, uid: Uuid) -> Result<()> {
        let _local = self.lock_volume(uid).await;
        let layout = self.group.read_pinned().await?;
        let volume = layout.ready(uid).ok_or_else(|| missing(uid))?;
        self.map(volume).await.map(drop)
    }

    pub(super) fn mapping(&self, uid: Uuid) -> Result<Option<Mapping>> {
        Mapping::find(&self.prefix, &mapping::ready_name(&self.prefix, uid))
    }

    /// Makes this node a holder of the volume and maps it, waiting up to [`RELEASE_TIMEOUT`] for
    /// its previous node to release it. The caller has locked the volume.
    pub(super) async fn hold(&self, uid: Uuid) -> Result<Mapping> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        loop {
            match self.try_hold(uid).await {
                Err(error) if error.code == Code::Conflict && Instant::now() < deadline => {
                    tracing::debug!(volume = %uid, %error, "waiting for the volume's release");
                    sleep(RELEASE_POLL_INTERVAL).await;
                }
                // Callers do not retry a conflict, but this one is temporary.
                Err(error) if error.code == Code::Conflict => {
                    return Err(Error { code: Code::Unavailable, ..error });
                }
                result => return result,
            }
        }
    }

    /// Tags this node as a holder of the volume, and maps the volume. Fails with a conflict,
    /// without waiting, if another node must remain the holder. The caller has locked the volume.
    pub(super) async fn try_hold(&self, uid: Uuid) -> Result<Mapping> {
        // With an outdated assignment, this node could take a volume that has moved away.
        self.coordinator.catch_up().await?;

        // If a migration has left two holders, an open device shows that the guest runs here.
        let is_open = match self.mapping(uid)? {
            Some(mapping) => mapping.is_open().await?,
            None => false,
        };
        let coordinator = self.coordinator.clone();
        let own = self.holder.clone();
        let plan = move |layout: &Layout| {
            let volume = layout.ready(uid).ok_or_else(|| missing(uid))?;
            plan_hold(&*coordinator, &own, volume, is_open)
        };

        // The layout is the volume group's LVM metadata. Pinning it takes a local read lock, so
        // that no other task of this node removes the tag or the extents that are being mapped.
        let mut layout = self.group.read_pinned().await?;
        let needs_change = plan(&layout)?.is_some();
        if needs_change {
            // `change` needs the write lock, so the pin must be released first. It runs `plan`
            // again under the cluster's lock, because another node may have changed the tags.
            drop(layout);
            self.group.change(plan).await?;
            layout = self.group.read_pinned().await?;
        }

        let volume = layout.ready(uid).ok_or_else(|| missing(uid))?;
        self.map(volume).await
    }

    /// Creates or resizes the device-mapper device of a logical volume that this node holds, so
    /// that it covers all of the logical volume.
    pub(super) async fn map(&self, volume: &LogicalVolume) -> Result<Mapping> {
        // Only the tag keeps other nodes from writing to the extents, or from freeing them.
        if !volume.nodes(HOLDER).contains(&self.holder) {
            return Err(Error::unavailable("another node has taken the volume over"));
        }

        let name = mapping::device_name(&self.prefix, volume);

        // The name may still belong to the device of an older logical volume. This logical volume
        // may also still be mapped under the temporary name that it had during its creation.
        self.remove_conflicting_mappings(&name, &volume.id).await?;

        let is_new = Mapping::find(&self.prefix, &name)?.is_none();
        if is_new {
            let table = self.table(volume, volume.size()).await?;
            Mapping::create(&name, &volume.id, &self.holder.node, &table).await?;
            tracing::info!(volume = %volume.volume, device = name, "mapped a SAN volume");
        }
        let vanished = || Error::unavailable(format!("the device {name} has disappeared"));
        let mapping = Mapping::find(&self.prefix, &name)?.ok_or_else(vanished)?;

        // A new device needs a write threshold: the offset beyond which a write makes the volume
        // grow. It is computed from the qcow2 header. A volume that is still being created (not
        // ready) may show the header of a deleted one, so `begin_creation` sets its threshold.
        if is_new && volume.is_ready() {
            self.set_threshold(&mapping).await?;
        } else if mapping.size() != volume.size() {
            self.resize_device(&mapping, volume, volume.size()).await?;
        }

        Ok(mapping)
    }

    /// Removes the devices that keep the logical volume `id` from being mapped as `name`: an older
    /// logical volume's with that name, and its own under the name that it had while being filled.
    async fn remove_conflicting_mappings(&self, name: &str, id: &str) -> Result<()> {
        for mapping in Mapping::list(&self.prefix)? {
            let has_name = mapping.name == name;
            let has_id = mapping.id == id;
            if has_name != has_id {
                mapping.remove("replaced by a new device").await?;
            }
        }
        Ok(())
    }

    /// Gives the device this size, and a new threshold.
    pub(super) async fn resize_device(
        &self,
        mapping: &Mapping,
        volume: &LogicalVolume,
        size: Bytes,
    ) -> Result<()> {
        mapping.load(&self.table(volume, size).await?).await?;
        self.set_threshold(mapping).await
    }

    async fn table(&self, volume: &LogicalVolume, size: Bytes) -> Result<Table> {
        let end = volume.segments.iter().map(|segment| segment.end).max().unwrap_or(0);
        if self.lun.size()?.0 < end {
            // Another node has noticed first that the LUN was enlarged.
            self.lun.rescan().await?;
        }

        Table::write(volume, size, self.lun.device(), self.staging.work_dir()?)
    }
}
