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

/// Whether that holder's boot has ended.
pub(super) fn is_gone(coordinator: &dyn Coordinator, own: &Holder, other: &Holder) -> bool {
    if other.node == own.node { other != own } else { coordinator.is_gone(other) }
}

/// The change that makes `own` a holder. Fails with a conflict while another node must keep it.
/// `is_open` says whether a process on this node has the volume open.
fn plan_hold(
    coordinator: &dyn Coordinator,
    own: &Holder,
    volume: &LogicalVolume,
    is_open: bool,
) -> Result<Option<Change>> {
    let unassigned = || Error::unavailable("the volume is not assigned to this node");
    let assignment = coordinator.assignment(volume.volume).ok_or_else(unassigned)?;
    let holders = volume.nodes(HOLDER);
    let mut remove = vec![format!("{EVICTED}{own}")];
    let mut add = vec![format!("{HOLDER}{own}")];
    for other in holders.iter().filter(|other| *other != own) {
        if !is_gone(coordinator, own, other) {
            match &assignment {
                Assignment::Migrating { peer } if *peer == other.node => continue,
                // Two holders remain from a migration, and the guest has ended up on this node.
                Assignment::Owner if is_open && holders.contains(own) => {
                    add.push(format!("{EVICTED}{other}"));
                }
                _ => return Err(held_by(other)),
            }
        }
        remove.push(format!("{HOLDER}{other}"));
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
        self.map(layout.ready(uid).ok_or_else(|| missing(uid))?).await.map(drop)
    }

    pub(super) fn mapping(&self, uid: Uuid) -> Result<Option<Mapping>> {
        Mapping::find(&self.prefix, &mapping::name(&self.prefix, uid, true))
    }

    /// The caller has locked the volume.
    pub(super) async fn hold(&self, uid: Uuid) -> Result<Mapping> {
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        loop {
            match self.try_hold(uid).await {
                Err(error) if error.code == Code::Conflict && Instant::now() < deadline => {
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

    /// Like [`Self::hold`], without waiting for another holder.
    pub(super) async fn try_hold(&self, uid: Uuid) -> Result<Mapping> {
        self.coordinator.catch_up().await?;
        let is_open = match self.mapping(uid)? {
            Some(mapping) => mapping.is_open().await?,
            None => false,
        };
        let coordinator = self.coordinator.clone();
        let own = self.holder.clone();
        let plan = move |layout: &Layout| {
            plan_hold(&*coordinator, &own, layout.ready(uid).ok_or_else(|| missing(uid))?, is_open)
        };
        let mut layout = self.group.read_pinned().await?;
        if plan(&layout)?.is_some() {
            drop(layout);
            self.group.change(plan).await?;
            layout = self.group.read_pinned().await?;
        }
        self.map(layout.ready(uid).ok_or_else(|| missing(uid))?).await
    }

    /// Maps all of a logical volume that this node holds.
    pub(super) async fn map(&self, volume: &LogicalVolume) -> Result<Mapping> {
        if !volume.nodes(HOLDER).contains(&self.holder) {
            return Err(Error::unavailable("another node has taken the volume over"));
        }
        let name = mapping::name(&self.prefix, volume.volume, volume.is_ready());
        // Removes an older logical volume's device with this name, and this one's `_new` device.
        for other in Mapping::list(&self.prefix)? {
            if (other.name == name) != (other.id == volume.id) {
                other.remove().await?;
            }
        }
        let is_new = Mapping::find(&self.prefix, &name)?.is_none();
        if is_new {
            let table = self.table(volume, volume.size()).await?;
            Mapping::create(&name, &volume.id, &self.holder.node, &table).await?;
        }
        let vanished = || Error::unavailable(format!("the device {name} has disappeared"));
        let mapping = Mapping::find(&self.prefix, &name)?.ok_or_else(vanished)?;
        // A partial volume may have no image yet, but the header of a deleted one.
        if is_new && volume.is_ready() {
            self.set_threshold(&mapping).await?;
        } else if mapping.size() != volume.size() {
            self.load(&mapping, volume, volume.size()).await?;
        }
        Ok(mapping)
    }

    /// Gives the device this size, and a new threshold.
    pub(super) async fn load(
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
