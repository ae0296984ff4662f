//! SAN pools: one LVM volume group on a LUN that every node sees.
//!
//! ```text
//!  LUN (multipath) ─▶ logical volume ─▶ this node's device-mapper device ─▶ qcow2 image
//!  [`lun`]            [`group`]         [`mapping`]                         [`volumes`]
//! ```
//!
//! LVM only allocates extents, and never activates anything. Three rules keep the nodes apart; see
//! `docs/decisions/0036-san-metadata-lock.md`.
//!
//! * One node at a time changes the metadata, under a lock in the cluster's store.
//! * A node maps a logical volume only after it has tagged that volume as its *holder*, and removes
//!   the tag only after the mapping. There is one holder, except during a live migration. Another
//!   node takes a holder's place only when that one is fenced, removed or rebooted.
//! * Extents are freed only when no other node may still map them.

mod access;
mod group;
mod growth;
mod layout;
mod lun;
mod mapping;
mod reclaim;
mod volumes;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use novacron_model::storage::pool::SanPath;
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use uuid::Uuid;

pub use self::group::Initialization;
use self::group::VolumeGroup;
pub use self::layout::Holder;
use self::lun::Lun;
pub use self::lun::discover_luns;
use self::mapping::Mapping;
use crate::block::volume_prefix;
use crate::staging::Staging;
use crate::{QemuImg, Usage, io_error};

/// How a node reaches the LUN.
#[derive(Clone)]
pub enum Connection {
    Iscsi {
        paths: Vec<IscsiPath>,
        lun: u16,
        chap: Option<Chap>,
    },
    NvmeTcp {
        portals: Vec<SocketAddr>,
        subsystem: String,
        namespace: u32,
    },
    /// A device that the host provides, as with Fibre Channel.
    Device(PathBuf),
}

/// A portal and the target behind it. Some arrays have a target for each port or controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IscsiPath {
    pub portal: SocketAddr,
    pub target: String,
}

/// The credentials with which an iSCSI initiator logs in.
#[derive(Clone)]
pub struct Chap {
    pub user: String,
    pub password: String,
}

/// Why this node may open a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Assignment {
    /// The volume is on this node.
    Owner,
    /// Its guest is migrating between this node and that one, and both map it.
    Migrating { peer: String },
    /// A volume on this node is being copied from it.
    CopySource,
}

/// The cluster, as one node's pool needs it.
#[async_trait]
pub trait Coordinator: Send + Sync + 'static {
    /// This node, in its current boot.
    fn holder(&self) -> Holder;

    /// Waits until a commit has made this node the owner of the metadata lock. That commit voids
    /// every earlier [`Self::unlock`] that is still on its way, and has the effect of
    /// [`Self::catch_up`]. Otherwise the lock may leave a node only once it [is gone](Self::is_gone).
    async fn lock(&self) -> Result<()>;

    /// Does nothing unless this node owns the lock.
    async fn unlock(&self) -> Result<()>;

    fn owns_lock(&self) -> bool;

    /// Fails unless the answers below now reflect everything that the cluster has committed.
    async fn catch_up(&self) -> Result<()>;

    /// Whether that boot of that node has ended: it is fenced or removed, or has booted again.
    fn is_gone(&self, holder: &Holder) -> bool;

    fn assignment(&self, volume: Uuid) -> Option<Assignment>;

    /// Whether work on this node has the volume's path, and may open it at any time.
    fn is_busy(&self, volume: Uuid) -> bool;
}

/// The parameters of [`SanPool::open`].
pub struct SanConfig {
    pub uid: Uuid,
    pub connection: Connection,
    pub initialization: Initialization,
    /// A local directory for staged files and for the records of absent volumes.
    pub state_dir: PathBuf,
    pub qemu_img: QemuImg,
    pub coordinator: Arc<dyn Coordinator>,
}

/// One SAN pool on this node. Its owner must call [`Self::grow_ahead`] several times a second, and
/// [`Self::release_idle`] and [`Self::maintain`] periodically, each from its own task.
pub struct SanPool {
    lun: Lun,
    group: VolumeGroup,
    holder: Holder,
    coordinator: Arc<dyn Coordinator>,
    /// The start of the names of this node's mappings. Several nodes may share a kernel.
    prefix: String,
    state_dir: PathBuf,
    staging: Staging,
    qemu_img: QemuImg,
    volumes: Mutex<HashMap<Uuid, Arc<tokio::sync::Mutex<LocalVolume>>>>,
}

/// What this process knows about a volume. Its lock serializes the changes of its mappings.
struct LocalVolume {
    /// When its device was last handed out, or was seen open.
    used_at: Instant,
    /// A trim has run since then, whether or not it succeeded.
    has_tried_trim: bool,
    /// The device's count of written sectors when its threshold was last read.
    checked_at_sectors: Option<u64>,
    /// When it may try to grow again after a failure.
    grow_at: Instant,
}

impl LocalVolume {
    fn touch(&mut self) {
        self.used_at = Instant::now();
        self.has_tried_trim = false;
        self.checked_at_sectors = None;
    }
}

impl SanPool {
    /// Connects to the LUN, and finds or creates the pool's volume group.
    pub async fn open(config: SanConfig) -> Result<Self> {
        let SanConfig { uid, state_dir, qemu_img, coordinator, .. } = config;
        let holder = coordinator.holder();
        let staging = Staging::clear(&state_dir).await?;

        // The other nodes must not wait for a login that fails here.
        group::release_stale_lock(&state_dir, &*coordinator).await?;
        let lun = Lun::connect(config.connection).await?;

        let prefix = format!("{}_{}", volume_prefix(uid), holder.node);
        mapping::hide_from_udev().await?;

        let group = VolumeGroup::new(uid, lun.device(), &state_dir, coordinator.clone());
        group.ensure(lun.size()?, config.initialization).await?;

        // Another node may have wiped the LUN after this one had read its partition table.
        if let Err(error) = lun::partitions::unmap(lun.device()).await {
            tracing::warn!(%error, "cannot remove a former partition of a SAN pool's LUN");
        }

        tracing::debug!(pool = %uid, lun = lun.display_name(), "opened a SAN pool");
        let volumes = Mutex::default();
        Ok(Self { lun, group, holder, coordinator, prefix, state_dir, staging, qemu_img, volumes })
    }

    /// Fails unless [`Self::open`] may create the volume group. `pools` are the cluster's pools.
    pub async fn check_vacant(config: SanConfig, pools: &[Uuid]) -> Result<()> {
        let lun = Lun::connect(config.connection).await?;
        let group =
            VolumeGroup::new(config.uid, lun.device(), &config.state_dir, config.coordinator);
        group.check_vacant(lun.size()?, config.initialization, pools).await.map(drop)
    }

    /// Removes what this node has of a deleted pool. The sessions stay, since others may use them.
    pub async fn close(&self) -> Result<()> {
        for mapping in Mapping::list(&self.prefix)? {
            mapping.remove("the pool was deleted").await?;
        }

        let removed = tokio::fs::remove_dir_all(&self.state_dir).await;
        removed.map_err(io_error::at(&self.state_dir, "remove"))
    }

    /// The LUN's device, for display.
    pub fn location(&self) -> String {
        self.lun.display_name()
    }

    pub async fn usage(&self) -> Result<Usage> {
        self.require_path().await?;
        Ok(self.group.read().await?.usage())
    }

    /// Does not wait for the LUN.
    pub async fn paths(&self) -> Vec<SanPath> {
        self.lun.paths().await
    }

    /// Without a path, a command would wait for the LUN and could not be killed.
    async fn require_path(&self) -> Result<()> {
        let has_path = self.paths().await.iter().any(|path| path.error.is_none());
        if !has_path {
            return Err(Error::unavailable("all paths to the LUN are down"));
        }
        Ok(())
    }

    /// Applies changed portals or credentials from the next [`Self::reconnect`] on. Returns `false`
    /// if nothing is mapped and only opening the pool again would make it use other portals.
    pub fn set_connection(&self, connection: Connection) -> bool {
        self.lun.set_connection(connection);
        if self.lun.takes_new_paths() {
            return true;
        }

        // Mappings refer to the current device, so the pool stays open while it may have any.
        let is_unused = Mapping::list(&self.prefix).is_ok_and(|mappings| mappings.is_empty());
        !is_unused
    }

    /// Logs in through the portals that have no session.
    pub async fn reconnect(&self) -> Result<()> {
        self.lun.log_in().await
    }

    /// Takes the space of an enlarged LUN, and finishes what crashes and absent nodes have left.
    pub async fn maintain(&self) -> Result<()> {
        self.require_path().await?;

        // The steps are independent, so each runs even if an earlier one has failed.
        let enlarge_result = self.enlarge_group().await;
        let reclaim_result = self.reclaim().await;
        let forget_result = self.forget_unmapped_volumes();
        enlarge_result.and(reclaim_result).and(forget_result)
    }

    async fn enlarge_group(&self) -> Result<()> {
        self.lun.rescan().await?;
        self.group.enlarge(self.lun.size()?).await
    }

    async fn lock_volume(&self, uid: Uuid) -> OwnedMutexGuard<LocalVolume> {
        self.volume_state(uid).lock_owned().await
    }

    /// Locks the volume, unless another operation has locked it.
    fn try_lock_volume(&self, uid: Uuid) -> Option<OwnedMutexGuard<LocalVolume>> {
        self.volume_state(uid).try_lock_owned().ok()
    }

    fn volume_state(&self, uid: Uuid) -> Arc<tokio::sync::Mutex<LocalVolume>> {
        let now = Instant::now();
        let new = || LocalVolume {
            used_at: now,
            has_tried_trim: false,
            checked_at_sectors: None,
            grow_at: now,
        };

        let mut volumes = self.volumes.lock();
        volumes.entry(uid).or_insert_with(|| Arc::new(new().into())).clone()
    }

    fn forget_unmapped_volumes(&self) -> Result<()> {
        let mapped: Vec<Uuid> =
            Mapping::list(&self.prefix)?.iter().map(|mapping| mapping.volume).collect();

        // An entry that a task refers to must stay, or the volume could get a second lock.
        let mut volumes = self.volumes.lock();
        volumes.retain(|uid, state| Arc::strong_count(state) > 1 || mapped.contains(uid));
        Ok(())
    }
}
