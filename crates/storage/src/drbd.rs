//! Replicated pools. Each volume is a qcow2 image ([`volumes`]) on a DRBD 8.4 device, whose data and
//! metadata are thin logical volumes on two nodes.
//!
//! Resources are configured with `drbdsetup` alone. Nothing is written to `/etc`, and a booting host
//! brings up no resource before the agent has read the replica set.

mod backing;
mod copy_dir;
mod diagnosis;
mod events;
mod helper;
mod secret;
mod setup;
mod status;
mod volumes;

use std::path::{Path, PathBuf};

use novacron_model::storage::pool::{LvmPool, ThinPoolGeometry};
use novacron_model::{Bytes, Error, Result};
use tokio::sync::watch;
use uuid::Uuid;

use self::backing::Backing;
use self::copy_dir::{CopyDir, Marker, Record};
pub use self::diagnosis::diagnose;
use self::events::Events;
use crate::replica::{
    Action, AttachCondition, DiskState, InitialContent, LocalCopy, Peer, Settings,
};
use crate::staging::Staging;
use crate::{QemuImg, Usage};

/// The subdirectory of a node's data directory that describes its copies.
pub const DIRECTORY: &str = "drbd";

/// The copies that one replicated pool has on this node.
pub struct DrbdPool {
    backing: Backing,
    /// The directory of all replicated pools; see [`copy_dir`].
    root: PathBuf,
    /// The pool's own directory, for staged exports and the records of volumes.
    state_dir: PathBuf,
    staging: Staging,
    qemu_img: QemuImg,
    events: Events,
}

impl DrbdPool {
    /// Opens the pool even if its thin pool has failed, because a guest may be using the other copy
    /// through this node.
    pub async fn open(
        lvm: &LvmPool,
        uid: Uuid,
        [root, state_dir]: [PathBuf; 2],
        qemu_img: QemuImg,
    ) -> Result<Self> {
        setup::check_host().await?;

        // The kernel forgets the helper when the module is loaded again.
        if !CopyDir::list(&root).is_empty() {
            helper::install(&root)?;
        }

        let backing = Backing::new(lvm, uid);
        let staging = Staging::clear(&state_dir).await?;
        Ok(Self { backing, root, state_dir, staging, qemu_img, events: Events::start() })
    }

    pub fn location(&self) -> String {
        self.backing.location()
    }

    pub async fn geometry(&self) -> Result<Option<ThinPoolGeometry>> {
        self.backing.geometry().await
    }

    pub async fn usage(&self) -> Result<Usage> {
        self.backing.usage().await
    }

    pub fn state_dir(&self) -> &Path {
        &self.state_dir
    }

    /// Signals each change of the volume's DRBD resource.
    pub fn watch(&self, uid: Uuid) -> watch::Receiver<()> {
        self.events.watch(self.dir(uid).resource())
    }

    fn dir(&self, uid: Uuid) -> CopyDir {
        CopyDir::new(&self.root, self.backing.name(uid))
    }

    /// Reads the state of this node's copy. Runs no LVM command and does not open the device, so it
    /// works while I/O is held.
    pub async fn observe(&self, uid: Uuid) -> Result<LocalCopy> {
        let dir = self.dir(uid);
        let Some(record) = dir.read()? else { return Ok(LocalCopy::default()) };
        let resource = status::read(record.minor, record.settings.clone()).await?;
        let endpoint = record.endpoint()?;

        // A crash right after a successful attach leaves `WasFailed` on a disk that works.
        let is_attached = resource.as_ref().is_some_and(|own| own.disk != DiskState::Diskless);
        let has_failed = dir.has(Marker::Failed)? || (dir.has(Marker::WasFailed)? && !is_attached);

        Ok(LocalCopy {
            endpoint: Some(endpoint),
            size: record.size,
            has_failed,
            is_peer_fenced: dir.has(Marker::PeerFenced)?,
            resource,
        })
    }

    /// Carries out one action on this node's copy of a replicated volume. Sizes and settings also
    /// go into the copy's record, a local file, where [`Self::observe`] reads them without running
    /// a command that could block.
    pub async fn apply(&self, uid: Uuid, action: &Action) -> Result<()> {
        let dir = self.dir(uid);
        let mut record = match dir.read()? {
            Some(record) => record,
            None if matches!(action, Action::Create { .. }) => dir.create()?,
            None => return Err(Error::unavailable("this node has no copy of the volume")),
        };

        let minor = record.minor;
        match action {
            Action::Create { size, content } => self.create(uid, record, *size, *content).await,
            Action::Extend(size) => {
                record.size = Some(self.backing.extend(uid, *size).await?);
                dir.write(&record)
            }
            Action::Resize { is_alone } => setup::resize(minor, *is_alone).await,
            Action::Attach { resync_rate, condition } => {
                self.attach(uid, record, *resync_rate, *condition).await
            }
            Action::SetResyncRate(rate) => {
                // Setting the rate makes DRBD read the disk's maximum discard size again. A thin
                // volume's default overflows in DRBD, and resyncs then stop using discards. The
                // attach has lowered that maximum, but the kernel resets it when the volume grows.
                if let Some(devices) = self.backing.activate(uid).await? {
                    setup::limit_discards(&devices.data)?;
                }

                // The rate is set even if the thin pool no longer lists the copy: DRBD still has
                // the disk, and the agent repeats the action until the record has the rate.
                setup::set_resync_rate(minor, *rate).await?;
                record.settings.resync_rate = *rate;
                dir.write(&record)
            }
            Action::Connect { peer, allows_two_primaries, discards_data } => {
                // `connect` writes the record.
                record.settings.allows_two_primaries = *allows_two_primaries;
                connect(&dir, record, peer, *discards_data).await
            }
            Action::Disconnect => setup::disconnect(record.require_addresses()?).await,
            Action::AllowTwoPrimaries(is_allowed) => {
                setup::allow_two_primaries(record.require_addresses()?, *is_allowed).await?;
                record.settings.allows_two_primaries = *is_allowed;
                dir.write(&record)
            }
            Action::Promote { is_forced } => setup::promote(minor, *is_forced).await,
            Action::Demote => setup::on_minor("secondary", minor, &[]).await,
            Action::SetPeerFenced(is_fenced) => dir.set(Marker::PeerFenced, *is_fenced),
            Action::Resume => setup::on_minor("resume-io", minor, &[]).await,
            Action::Verify => setup::on_minor("verify", minor, &["--start=0"]).await,
            Action::Delete => self.delete(uid, record).await,
        }
    }

    async fn create(
        &self,
        uid: Uuid,
        mut record: Record,
        size: Bytes,
        content: InitialContent,
    ) -> Result<()> {
        record.size = Some(self.backing.ensure(uid, record.minor, size, content).await?);
        self.dir(uid).write(&record)
    }

    /// Gives the DRBD resource its local disk, and creates the resource if the kernel has none.
    /// Does nothing if the disk is attached, and fails if `condition` does not hold. If the logical
    /// volumes are gone, it records that and succeeds without attaching.
    async fn attach(
        &self,
        uid: Uuid,
        mut record: Record,
        resync_rate: Bytes,
        condition: Option<AttachCondition>,
    ) -> Result<()> {
        let dir = self.dir(uid);

        // From the attach on, the kernel reports a failing disk to its user-mode helper, which must
        // be our script by then.
        helper::install(&self.root)?;

        let Some(devices) = self.backing.activate(uid).await? else {
            // The thin pool was replaced. A record without a size tells the agent that the copy is
            // missing, and the agent decides whether to create it again.
            tracing::warn!(volume = %uid, "the thin pool no longer has the volume's copy");
            return dir.write(&Record { size: None, ..record });
        };

        // Only the disk's state matters here, so the settings are placeholders.
        match status::read(record.minor, Settings::default()).await? {
            Some(resource) if resource.disk != DiskState::Diskless => return Ok(()),
            Some(_diskless) => {}
            None => {
                // The marker file `PeerFenced` lets DRBD continue writing without its peer. One
                // from before a reboot is cleared, because the peer may be back in the replica set
                // and must then receive every write.
                dir.set(Marker::PeerFenced, false)?;
                setup::create_resource(dir.resource(), record.minor).await?;
            }
        }

        // `FreeSpace` is for an outdated copy, whose resync would fail in a full thin pool.
        // `UnfinishedResync` is for a disconnected primary whose peer has newer data: its disk must
        // be marked as inconsistent, so that DRBD cannot take it for an up-to-date one.
        match condition {
            Some(AttachCondition::FreeSpace) => self.backing.require_space().await?,
            Some(AttachCondition::UnfinishedResync) => {
                setup::require_inconsistent(record.minor, &devices).await?;
            }
            None => {}
        }

        // `observe` takes the rate from the record, so it must be there once the disk is attached.
        record.settings.resync_rate = resync_rate;
        dir.write(&record)?;

        // The marker `Failed` tells the agent that the disk has missed writes, and that must stay
        // known if the attach fails. But clearing it after the attach could erase a new failure
        // that the helper has just reported. So `begin_repair` renames it to `WasFailed`, which
        // also counts as a failure, and only that marker is cleared.
        dir.begin_repair()?;
        setup::attach(record.minor, &devices, resync_rate).await?;
        dir.set(Marker::WasFailed, false)
    }

    /// Takes the resource down, and removes the copy's logical volumes and files.
    async fn delete(&self, uid: Uuid, record: Record) -> Result<()> {
        let dir = self.dir(uid);
        if let Some(resource) = status::read(record.minor, Settings::default()).await? {
            if resource.link != crate::replica::Link::StandAlone {
                setup::disconnect(record.require_addresses()?).await?;
            }
            setup::take_down(dir.resource()).await?;
        }

        // The record outlives the data, so that an interrupted deletion is seen and repeated.
        self.backing.remove(uid).await?;
        self.forget_volume(uid)?;
        dir.remove(&record)?;

        helper::uninstall_if_unused(&self.root)
    }
}

/// Configures the connection to the peer; see [`Action::Connect`].
async fn connect(
    dir: &CopyDir,
    mut record: Record,
    peer: &Peer,
    discards_data: bool,
) -> Result<()> {
    let local = setup::resolve(&peer.local_address, record.port()).await?;
    let remote = setup::resolve(&peer.address, peer.endpoint.port).await?;
    let addresses = [local, remote];
    let secret = secret::shared(&record.private_key, &peer.endpoint.public_key)?;

    // The record is written first, because a connection can be ended only by its addresses.
    record.settings.peer = Some(peer.clone());
    record.addresses = Some(addresses);
    dir.write(&record)?;

    tracing::debug!(resource = dir.resource(), %local, %remote, "connecting a DRBD resource");
    let options = setup::ConnectOptions {
        secret: &secret,
        allows_two_primaries: record.settings.allows_two_primaries,
        discards_data,
    };
    setup::connect(dir.resource(), addresses, options).await
}
