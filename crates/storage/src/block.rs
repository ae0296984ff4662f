//! Pools of raw block volumes with native snapshots and clones: [`LvmThin`] and [`Rbd`].
//!
//! A [`Backend`] wraps the storage system's commands. [`BlockPool`] builds crash-safe operations
//! from them: a volume is filled under a temporary name and then renamed, so every volume with its
//! final name is complete. Names contain the pool's uid, because two pools may share a volume group
//! or a Ceph pool.

mod files;
mod lvm;
pub(crate) mod lvm_errors;
mod rbd;
pub(crate) mod tool;

use std::path::PathBuf;

use async_trait::async_trait;
use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use uuid::Uuid;

pub use self::lvm::LvmThin;
pub use self::rbd::Rbd;
use crate::dir::{migration_owner, records, volume_size};
use crate::qemu_img::DiskCopy;
use crate::staging::Staging;
use crate::{BackingImage, Claim, CopySource, QemuImg, Usage, VolumeRequest};

/// Keys of [`Sharing::read_metadata`]: the latest claim, the task that created the volume here, and
/// the volume's record.
const CLAIM: &str = "novacron.claim";
const INCOMING: &str = "novacron.incoming";
const RECORD: &str = "novacron.record";

/// The commands of a storage system, on volumes with plain names.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// The storage system's name for the pool, for display.
    fn location(&self) -> String;

    async fn usage(&self) -> Result<Usage>;

    /// The volume's size; `None` if it does not exist.
    async fn size(&self, name: &str) -> Result<Option<Bytes>>;

    /// Makes the volume accessible on this host; `None` if it does not exist.
    async fn activate(&self, name: &str) -> Result<Option<DiskSource>>;

    /// The bytes that the volume has allocated.
    async fn used(&self, name: &str) -> Result<Bytes>;

    /// Creates a volume that reads as zeros. The size may be rounded up, here and in `grow`.
    async fn create(&self, name: &str, size: Bytes) -> Result<()>;

    /// Creates `to` as a copy-on-write clone, which outlives its original.
    async fn create_clone(&self, from: &str, snapshot: Option<Uuid>, to: &str) -> Result<()>;

    async fn rename(&self, from: &str, to: &str) -> Result<()>;

    /// `size` is larger than the current size.
    async fn grow(&self, name: &str, size: Bytes) -> Result<()>;

    /// Removes a volume with its snapshots; succeeds if it does not exist.
    async fn remove(&self, name: &str) -> Result<()>;

    async fn snapshots(&self, name: &str) -> Result<Vec<Uuid>>;

    async fn take_snapshot(&self, name: &str, tag: Uuid) -> Result<()>;

    async fn delete_snapshot(&self, name: &str, tag: Uuid) -> Result<()>;

    /// Gives a volume that is not in use the content and size of its snapshot.
    async fn roll_back(&self, name: &str, tag: Uuid) -> Result<()>;

    /// Present if other hosts can open the volumes too.
    fn sharing(&self) -> Option<&dyn Sharing> {
        None
    }
}

/// Keeps two hosts from writing to one volume.
#[async_trait]
pub trait Sharing: Send + Sync {
    /// A value that is stored with an existing volume. A clone inherits it.
    async fn read_metadata(&self, name: &str, key: &str) -> Result<Option<String>>;

    async fn write_metadata(&self, name: &str, key: &str, value: &str) -> Result<()>;

    /// Makes the storage system reject all further I/O of the clients that have the volume open.
    async fn evict_clients(&self, name: &str) -> Result<()>;

    /// Stores who has the volume open, so that they can be evicted after they have gone silent.
    /// Fails if nobody is known to have it open.
    async fn record_clients(&self, name: &str) -> Result<()>;

    /// Writes to the pool outside of any volume.
    async fn test_write(&self) -> Result<()>;
}

/// The volumes of one LVM or RBD pool. Every `ensure` and `delete` is idempotent.
pub struct BlockPool {
    backend: Box<dyn Backend>,
    prefix: String,
    /// A local directory for staged files and for the records of incoming volumes.
    state_dir: PathBuf,
    staging: Staging,
    qemu_img: QemuImg,
}

impl BlockPool {
    /// Opens the pool with this uid, and removes the files that a crash left in `state_dir`.
    pub async fn open(
        backend: Box<dyn Backend>,
        uid: Uuid,
        state_dir: PathBuf,
        qemu_img: QemuImg,
    ) -> Result<Self> {
        let staging = Staging::clear(&state_dir).await?;
        Ok(Self { backend, prefix: volume_prefix(uid), state_dir, staging, qemu_img })
    }

    pub fn location(&self) -> String {
        self.backend.location()
    }

    pub async fn usage(&self) -> Result<Usage> {
        self.backend.usage().await
    }

    fn name(&self, uid: Uuid) -> String {
        format!("{}_{}", self.prefix, uid.simple())
    }

    /// The name of a volume while it is being filled.
    fn partial_name(&self, uid: Uuid) -> String {
        format!("{}_new", self.name(uid))
    }

    fn missing(&self, name: &str) -> Error {
        Error::unavailable(format!("the volume {}/{name} is missing", self.location()))
            .hint("check that it was not removed or renamed")
    }

    async fn activate(&self, name: &str) -> Result<DiskSource> {
        self.backend.activate(name).await?.ok_or_else(|| self.missing(name))
    }

    pub async fn source(&self, uid: Uuid) -> Result<DiskSource> {
        self.activate(&self.name(uid)).await
    }

    /// Fails if the storage system cannot determine it.
    pub async fn exists(&self, uid: Uuid) -> Result<bool> {
        Ok(self.backend.activate(&self.name(uid)).await?.is_some())
    }

    /// Creates the volume unless it exists, with the content of its base image if it has one. It is
    /// built under a temporary name and renamed when complete. That goes for an empty volume too:
    /// an interrupted `rbd create` leaves a name that is taken but cannot be opened.
    pub async fn ensure_volume(&self, wanted: &VolumeRequest) -> Result<()> {
        if wanted.format != DiskFormat::Raw || wanted.key.is_some() {
            return Err(Error::unsupported(format!("volumes in {} are raw", self.location())));
        }
        if self.backend.size(&self.name(wanted.uid)).await?.is_some() {
            return Ok(());
        }

        // What an interrupted attempt has left may be half filled, so this one starts over.
        let size = volume_size(wanted)?;
        let partial = self.partial_name(wanted.uid);
        self.backend.remove(&partial).await?;
        self.backend.create(&partial, size).await?;

        // If a task is moving the volume into a shared pool, store the task with the volume.
        // Another node may have to undo the move, and cannot read this node's record of it.
        if let Some(sharing) = self.backend.sharing()
            && let Some(task) = migration_owner::read(&self.state_dir, wanted.uid)?
        {
            sharing.write_metadata(&partial, INCOMING, &task).await?;
        }

        if let Some(base) = &wanted.base
            && let Err(error) = self.fill(&partial, base, size).await
        {
            // The caller gets the error of the fill. If this removal fails too, the next attempt or
            // the volume's deletion repeats it.
            if let Err(error) = self.backend.remove(&partial).await {
                tracing::warn!(volume = %wanted.uid, %error, "cannot remove an unfinished volume");
            }
            return Err(error);
        }

        self.backend.rename(&partial, &self.name(wanted.uid)).await
    }

    async fn fill(&self, name: &str, base: &BackingImage, size: Bytes) -> Result<()> {
        let from = base.layers();
        let to = raw_layers(self.activate(name).await?);
        let copy = DiskCopy { from: &from, to: &to, size, bandwidth: None, bitmaps: false };
        self.qemu_img.write_disk(copy, &mut |_| ()).await
    }

    /// Creates the volume as a clone of at least `size`, without copying data.
    pub async fn ensure_clone(&self, uid: Uuid, size: Bytes, original: &CopySource) -> Result<()> {
        if self.backend.size(&self.name(uid)).await?.is_some() {
            return Ok(());
        }

        let partial = self.partial_name(uid);
        self.backend.remove(&partial).await?;
        self.backend.create_clone(&self.name(original.uid), original.snapshot, &partial).await?;
        self.grow_named(&partial, size).await?;

        self.backend.rename(&partial, &self.name(uid)).await
    }

    /// Grows a volume to at least `size`, and returns its size.
    pub async fn grow_volume(&self, uid: Uuid, size: Bytes) -> Result<Bytes> {
        self.grow_named(&self.name(uid), size).await
    }

    async fn grow_named(&self, name: &str, size: Bytes) -> Result<Bytes> {
        let current = self.backend.size(name).await?.ok_or_else(|| self.missing(name))?;
        if current >= size {
            return Ok(current);
        }

        // The backend may round the size up, so it is read again.
        self.backend.grow(name, size).await?;
        self.backend.size(name).await?.ok_or_else(|| self.missing(name))
    }

    pub async fn inspect(&self, uid: Uuid) -> Result<crate::DiskInfo> {
        let name = self.name(uid);
        let size = self.backend.size(&name).await?.ok_or_else(|| self.missing(&name))?;
        let snapshots = self.backend.snapshots(&name).await?.into_iter().collect();
        Ok(crate::DiskInfo { size, snapshots, is_encrypted: false, accepts_key: false })
    }

    pub async fn volume_used(&self, uid: Uuid) -> Result<Bytes> {
        self.backend.used(&self.name(uid)).await
    }

    pub async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        self.backend.remove(&self.partial_name(uid)).await?;
        self.backend.remove(&self.export_name(uid)).await?;
        self.backend.remove(&self.name(uid)).await?;
        migration_owner::forget(&self.state_dir, uid)
    }

    pub async fn has_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<bool> {
        Ok(self.backend.snapshots(&self.name(uid)).await?.contains(&tag))
    }

    pub async fn ensure_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()> {
        if self.has_snapshot(uid, tag).await? {
            return Ok(());
        }
        self.backend.take_snapshot(&self.name(uid), tag).await
    }

    pub async fn delete_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()> {
        if self.has_snapshot(uid, tag).await? {
            self.backend.delete_snapshot(&self.name(uid), tag).await?;
        }
        Ok(())
    }

    /// The volume must not be in use. After a crash, it must be restored again.
    pub async fn restore_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()> {
        self.evict_clients(uid).await?;
        self.backend.roll_back(&self.name(uid), tag).await
    }

    /// See [`crate::DirPool::claim`].
    pub async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        let Some(sharing) = self.backend.sharing() else { return Ok(()) };
        let stored = read_claim(sharing, &self.name(uid)).await?;
        check_epoch(stored, claim)?;
        if stored == Some(*claim) {
            return Ok(());
        }

        let value = format!("{}.{}", claim.vm, claim.epoch);
        sharing.write_metadata(&self.name(uid), CLAIM, &value).await
    }

    pub async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        let Some(sharing) = self.backend.sharing() else { return Ok(()) };
        check_epoch(read_claim(sharing, &self.name(uid)).await?, claim)
    }

    /// See [`Sharing::test_write`].
    pub async fn test_write(&self) -> Result<()> {
        let sharing = self.backend.sharing();
        sharing.ok_or_else(|| Error::unsupported("the pool is not shared"))?.test_write().await
    }

    /// See [`Sharing::evict_clients`].
    pub async fn evict_clients(&self, uid: Uuid) -> Result<()> {
        let Some(sharing) = self.backend.sharing() else { return Ok(()) };
        sharing.evict_clients(&self.name(uid)).await
    }

    /// Makes sure that the volume's clients can be evicted even if they are frozen.
    pub async fn record_clients(&self, uid: Uuid) -> Result<()> {
        let Some(sharing) = self.backend.sharing() else { return Ok(()) };
        sharing.record_clients(&self.name(uid)).await
    }

    /// See [`crate::DirPool::read_record`].
    pub async fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        let Some(sharing) = self.sharing_of(uid).await? else {
            return records::read(&self.state_dir, uid);
        };

        // The prefix tells the volume's own record from one that it has inherited as a clone.
        let Some(value) = sharing.read_metadata(&self.name(uid), RECORD).await? else {
            return Ok(None);
        };
        Ok(value.strip_prefix(&uid.to_string()).map(str::to_owned))
    }

    /// See [`crate::DirPool::write_record`]. Other hosts see it for as long as the volume exists.
    pub async fn write_record(&self, uid: Uuid, text: Option<&str>) -> Result<()> {
        if let Some(sharing) = self.sharing_of(uid).await?
            && let Some(text) = text
        {
            sharing.write_metadata(&self.name(uid), RECORD, &format!("{uid}{text}")).await?;
        }

        records::write(&self.state_dir, uid, text)
    }

    /// Present if the volume exists and other hosts can open it.
    async fn sharing_of(&self, uid: Uuid) -> Result<Option<&dyn Sharing>> {
        let Some(sharing) = self.backend.sharing() else { return Ok(None) };
        Ok(self.backend.size(&self.name(uid)).await?.map(|_| sharing))
    }

    /// See [`crate::DirPool::prepare_incoming`].
    pub async fn prepare_incoming(&self, uid: Uuid, task: Uuid) -> Result<()> {
        // Only the volume of this task's own earlier attempt may be deleted.
        if self.is_incoming(uid, task).await? {
            self.delete_volume(uid).await?;
        } else if self.backend.size(&self.name(uid)).await?.is_some() {
            let message = format!("{}/{} already exists", self.location(), self.name(uid));
            return Err(Error::conflict(message)
                .hint("rename it, and keep it until you know that it holds no newer data"));
        }

        migration_owner::expect(&self.state_dir, uid, &[], task)
    }

    /// Removes a volume if this task created it.
    pub async fn discard_incoming(&self, uid: Uuid, task: Uuid) -> Result<()> {
        if self.is_incoming(uid, task).await? { self.delete_volume(uid).await } else { Ok(()) }
    }

    /// Whether this task has created the volume.
    async fn is_incoming(&self, uid: Uuid, task: Uuid) -> Result<bool> {
        if migration_owner::created_by(&self.state_dir, uid, task)? {
            return Ok(true);
        }

        // Another node may have to undo a move into a shared pool, so the volume names its task.
        let Some(sharing) = self.sharing_of(uid).await? else { return Ok(false) };
        Ok(sharing.read_metadata(&self.name(uid), INCOMING).await? == Some(task.to_string()))
    }
}

/// The start of the names of a pool's volumes. The last digits of a uid are random.
pub(crate) fn volume_prefix(pool: Uuid) -> String {
    format!("nc_{:012x}", pool.as_u128() & 0xffff_ffff_ffff)
}

async fn read_claim(sharing: &dyn Sharing, name: &str) -> Result<Option<Claim>> {
    let text = sharing.read_metadata(name, CLAIM).await?;
    Ok(text.as_deref().and_then(parse_claim))
}

/// Parses `VM.EPOCH`.
fn parse_claim(text: &str) -> Option<Claim> {
    let (vm, epoch) = text.split_once('.')?;
    Some(Claim { vm: vm.parse().ok()?, epoch: epoch.parse().ok()? })
}

fn raw_layers(source: DiskSource) -> DiskLayers {
    DiskLayers { source, format: DiskFormat::Raw, backing: None, key: None }
}

/// Fails if the same VM has claimed the volume with a later epoch.
fn check_epoch(stored: Option<Claim>, claim: &Claim) -> Result<()> {
    let is_superseded =
        stored.is_some_and(|stored| stored.vm == claim.vm && stored.epoch > claim.epoch);
    if !is_superseded {
        return Ok(());
    }

    let message =
        "the VM has been started elsewhere since: its disk was opened under a later epoch";
    Err(Error::conflict(message).hint(
        "if that was in a discarded cluster state, make sure that no host runs the VM, then \
         remove the key `novacron.claim` with `rbd image-meta remove`",
    ))
}
