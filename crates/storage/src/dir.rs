//! A storage pool in a directory.
//!
//! ```text
//!  PATH/novacron-pool          marks this directory as a pool; locked while it is open
//!  PATH/novacron-pool-uid      the UID of a node-local pool with its own path
//!  PATH/images/UID/            an image's files, read-only
//!  PATH/volumes/UID.FORMAT     a volume
//!  PATH/epochs/UID/            the epoch of a volume's latest claim (shared pools only)
//!  PATH/coming/UID             the migration that created a volume here
//!  PATH/records/UID            the state of a volume's content
//!  PATH/incoming/              files being created; renamed out of here when complete
//!  PATH/incoming/NODE/         the same, for one node of a shared pool
//! ```
//!
//! Everything in `images` and `volumes` is complete: it was created in `incoming`, synced, and
//! renamed. A qcow2 volume refers to its image by a relative path, so a pool can be moved.

mod claims;
mod copy;
pub(crate) mod files;
pub mod marker;
pub(crate) mod migration_owner;
pub(crate) mod records;

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use novacron_base::task::spawn_blocking;
use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use uuid::Uuid;

use self::files::{link_once, make_read_only, remove_any, remove_large, sync_dir, sync_tree};
use self::marker::SharedPoolMember;
use super::qemu_img::{DiskCopy, Layers};
use super::{
    BackingImage, Claim, CopySource, ExportRequest, Exported, FileStream, Percent, QemuImg,
    ReceiveMode, Usage, VolumeRequest, io_error, qcow2,
};
use crate::image::transfer;

const FORMATS: [DiskFormat; 2] = [DiskFormat::Qcow2, DiskFormat::Raw];
const SECTOR: u64 = 512;
/// This file in a staging directory marks the image as fully received, so that crash cleanup keeps
/// it.
pub const ARRIVED: &str = "arrival.json";
/// This file in a staging directory marks an upload that its client may resume.
pub const UPLOAD: &str = "upload.json";

/// A directory that holds volumes and images.
#[derive(Debug, Clone)]
pub struct DirPool {
    inner: Arc<Inner>,
    /// The UID that the directory of a node-local pool must have.
    uid: Option<Uuid>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    /// This node's staging area.
    incoming: PathBuf,
    qemu_img: QemuImg,
    share: Option<SharedPoolMember>,
    /// Held during [`DirPool::test_write`].
    write_test: std::sync::Mutex<()>,
    /// Holds a shared lock on the marker of a node-local pool. `None` for a shared pool, because an
    /// open file would prevent unmounting.
    _marker: Option<File>,
}

impl DirPool {
    /// Opens a pool, creating it if needed, and removes crash leftovers. Rejects a directory that
    /// holds unrelated files. Works on a full disk.
    pub async fn open(path: impl Into<PathBuf>, qemu_img: QemuImg) -> Result<Self> {
        Self::open_own(path, qemu_img, None).await
    }

    /// Opens a node-local pool whose directory other hosts might mount too. The pool belongs only
    /// to the node that created it.
    pub async fn open_own(
        path: impl Into<PathBuf>,
        qemu_img: QemuImg,
        node: Option<String>,
    ) -> Result<Self> {
        let path = path.into();
        blocking(move || {
            let marker = marker::open_local(&path, node.as_deref())?;
            let incoming = path.join("incoming");

            // No other process has the pool open, so nothing in `incoming` is in use.
            if marker::is_sole_user(&marker) {
                remove_leftovers(&incoming)?;
            }
            marker.lock_shared().map_err(io_error::at(&path, "lock"))?;

            let inner = Arc::new(Inner {
                path,
                incoming,
                qemu_img,
                share: None,
                write_test: std::sync::Mutex::default(),
                _marker: Some(marker),
            });
            Ok(Self { inner, uid: None })
        })
        .await
    }

    /// The UID that [`Self::identify`] has left in a directory.
    pub async fn read_uid(path: PathBuf) -> Result<Option<Uuid>> {
        blocking(move || marker::read_uid(&path)).await
    }

    /// Records the UID of a node-local pool in its directory, and requires it there from now on.
    pub async fn identify(self, uid: Uuid) -> Result<Self> {
        let path = self.inner.path.clone();
        blocking(move || marker::write_uid(&path, uid)).await?;
        Ok(Self { uid: Some(uid), ..self })
    }

    /// Checks that the directory is still the pool's. Call it before writing or deleting, and
    /// before taking the absence of a file for a fact.
    async fn verify(&self) -> Result<()> {
        let path = self.inner.path.clone();
        let share = self.inner.share.clone();
        let uid = self.uid;
        blocking(move || match share {
            Some(share) => marker::check_shared(&path, &share),
            None => marker::check_local(&path, uid),
        })
        .await
    }

    /// Refuses a directory that is not a pool, such as a bare mount point.
    pub async fn check_marked(path: PathBuf) -> Result<()> {
        blocking(move || marker::check_marked(&path)).await
    }

    /// Whether a directory can become a shared pool.
    pub async fn check_vacant(path: PathBuf, share: SharedPoolMember) -> Result<()> {
        blocking(move || marker::check_vacant(&path, &share)).await
    }

    /// Marks an empty directory as the shared pool, for all nodes.
    pub async fn mark(path: PathBuf, share: SharedPoolMember) -> Result<()> {
        blocking(move || marker::mark(&path, &share)).await
    }

    /// Opens a shared pool, which [`DirPool::mark`] must have created.
    pub async fn open_shared(
        path: impl Into<PathBuf>,
        qemu_img: QemuImg,
        share: SharedPoolMember,
    ) -> Result<Self> {
        let path = path.into();
        blocking(move || {
            marker::verify_mount(&path, &share)?;

            // Only this node's staging area is cleaned, since other nodes may be using theirs.
            let incoming = share.incoming(&path);
            remove_leftovers(&incoming)?;

            let share = Some(share);
            let inner = Arc::new(Inner {
                path,
                incoming,
                qemu_img,
                share,
                write_test: std::sync::Mutex::default(),
                _marker: None,
            });
            Ok(Self { inner, uid: None })
        })
        .await
    }

    fn volume_path(&self, uid: Uuid, format: DiskFormat) -> PathBuf {
        self.inner.path.join("volumes").join(format!("{uid}.{}", format.as_str()))
    }

    pub(crate) fn image_path(&self, uid: Uuid) -> PathBuf {
        self.inner.path.join("images").join(uid.to_string())
    }

    /// Creates a separate work directory for a volume. A `qemu-img` that briefly outlives a killed
    /// daemon then has nowhere to write once the directory has been cleaned up.
    async fn create_work_dir(&self, volume: Uuid) -> Result<WorkDir> {
        self.verify().await?;
        // Use a unique name: a step of a cancelled attempt may still be running.
        WorkDir::new(self.inner.incoming.join(format!("{volume}-{}", Uuid::now_v7())))
    }

    /// Creates a volume's file durably at `path`, which does not exist. Its base image becomes its
    /// backing file where possible, and is copied into it otherwise. `path` is in the caller's work
    /// directory, whose removal cleans up after an error.
    async fn make_volume(&self, wanted: &VolumeRequest, path: &Path) -> Result<()> {
        let size = volume_size(wanted)?;
        let geometry = wanted.geometry(size);
        let format = wanted.format;

        // Only a qcow2 volume gets a backing file, and in a shared pool only one inside the pool.
        // The backing file's name is relative to the volume's final place, not to `path`.
        let backing = match self.backing_of(wanted) {
            Some(base) => {
                let name = backing_file_name(&self.inner.path.join("volumes"), &base.path)?;
                Some((name, base.format))
            }
            None => None,
        };
        let base_to_copy = if backing.is_some() { None } else { wanted.base.as_ref() };

        let key = wanted.key.clone();
        let source = DiskSource::File(path.to_owned());
        let path = path.to_owned();
        blocking(move || {
            let mut options = OpenOptions::new();
            let file = options.write(true).create(true).truncate(false).mode(0o600).open(&path);
            let file = file.map_err(io_error::at(&path, "create"))?;

            let backing = backing.as_ref().map(|(name, format)| (name.as_str(), *format));
            let written = match format {
                DiskFormat::Raw => file.set_len(size.0),
                DiskFormat::Qcow2 => qcow2::create_with_key(&file, geometry, backing, key.as_ref()),
            };
            written.and_then(|()| file.sync_all()).map_err(io_error::at(&path, "write"))
        })
        .await?;

        let Some(base) = base_to_copy else { return Ok(()) };
        let disk = DiskLayers { source, format, backing: None, key: wanted.key.clone() };
        let copy =
            DiskCopy { from: &base.layers(), to: &disk, size, bandwidth: None, bitmaps: false };
        // `write_disk` returns only once the data is durable, so no second sync is needed.
        self.inner.qemu_img.write_disk(copy, &mut |_| ()).await
    }

    /// Returns the volume's backing image, if it gets one. Any other base is copied into the
    /// volume.
    fn backing_of<'a>(&self, wanted: &'a VolumeRequest) -> Option<&'a BackingImage> {
        let base = wanted.base.as_ref()?;
        if wanted.format != DiskFormat::Qcow2 {
            return None;
        }

        // The other nodes of a shared pool may not reach an image outside it.
        let images = self.inner.path.join("images");
        let is_in_pool = base.path.parent().and_then(Path::parent) == Some(images.as_path());
        if self.inner.share.is_some() && !is_in_pool {
            return None;
        }

        Some(base)
    }

    /// Durably grows a disk that is not in use to at least `size`. The maximum size of a qcow2
    /// volume applies to a raw one too.
    async fn enlarge(
        &self,
        disk: &BackingImage,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<()> {
        if disk_size(disk).await? >= size {
            return Ok(());
        }
        if size > qcow2::SIZE_MAX {
            return Err(too_large());
        }

        // A qcow2 image has its size in its header, whereas a raw disk is as large as its file.
        let format = disk.format;
        if format == DiskFormat::Qcow2 {
            self.inner.qemu_img.grow(&disk.path, size, key).await?;
        }

        // Both formats need the sync, because `QemuImg::grow` does none.
        let path = disk.path.clone();
        blocking(move || {
            let file = OpenOptions::new().write(true).open(&path);
            let file = file.map_err(io_error::at(&path, "open"))?;
            if format == DiskFormat::Raw {
                file.set_len(size.0).map_err(io_error::at(&path, "grow"))?;
            }
            file.sync_all().map_err(io_error::at(&path, "grow"))
        })
        .await
    }

    /// The pool's directory, for display.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// The capacity and free space of the pool's file system.
    pub async fn usage(&self) -> Result<Usage> {
        self.verify().await?;

        let path = self.inner.path.clone();
        let share = self.inner.share.clone();
        blocking(move || {
            match share {
                Some(share) => marker::verify_mount(&path, &share)?,
                None => marker::verify_local(&path)?,
            }

            let stat = rustix::fs::statvfs(&path);
            let stat = stat.map_err(|error| io_error::from_io(&path, "read", &error.into()))?;
            let bytes = |blocks: u64| Bytes(blocks.saturating_mul(stat.f_frsize));
            Ok(Usage { total: bytes(stat.f_blocks), free: bytes(stat.f_bavail) })
        })
        .await
    }

    /// Creates the volume if it does not exist, and returns its path. To detect the loss of a
    /// volume that was once ready, use [`Self::volume`] instead, which fails rather than recreating
    /// it.
    pub async fn ensure_volume(&self, wanted: &VolumeRequest) -> Result<PathBuf> {
        let path = self.volume_path(wanted.uid, wanted.format);
        if files::exists(&path)? {
            return Ok(path);
        }

        let work_dir = self.create_work_dir(wanted.uid).await?;
        self.make_volume(wanted, &work_dir.file()).await?;
        work_dir.finish(path).await
    }

    /// Creates the volume as an independent copy of `original` with the same base, and returns its
    /// path. The copy is at least as large as the original. An existing volume is left unchanged.
    /// Cancellation leaves nothing behind.
    pub async fn ensure_copy(
        &self,
        wanted: &VolumeRequest,
        original: &CopySource,
        progress: Percent<'_>,
    ) -> Result<PathBuf> {
        let path = self.volume_path(wanted.uid, wanted.format);
        if files::exists(&path)? {
            return Ok(path);
        }

        let work_dir = self.create_work_dir(wanted.uid).await?;
        self.copy_volume(wanted, original, &work_dir.file(), progress).await?;
        work_dir.finish(path).await
    }

    /// Fails if the pool cannot be read or is not mounted.
    pub async fn has_volume(&self, uid: Uuid, format: DiskFormat) -> Result<bool> {
        let path = self.volume_path(uid, format);
        if blocking(move || files::exists(&path)).await? {
            return Ok(true);
        }

        // The file is also absent from a bare mount point.
        self.verify().await?;
        Ok(false)
    }

    /// Returns the path of an existing volume.
    pub async fn volume(&self, uid: Uuid, format: DiskFormat) -> Result<PathBuf> {
        let path = self.volume_path(uid, format);
        if self.has_volume(uid, format).await? {
            return Ok(path);
        }
        Err(Error::unavailable(format!("the volume's file {} is missing", path.display()))
            .hint("check that the pool's disk is mounted and that the file was not removed"))
    }

    /// Grows an existing volume to at least `size` and returns its new virtual size. The volume
    /// must not be in use.
    pub async fn grow_volume(
        &self,
        uid: Uuid,
        format: DiskFormat,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<Bytes> {
        let path = self.volume(uid, format).await?;
        let disk = BackingImage { path, format };
        self.enlarge(&disk, size, key).await?;
        disk_size(&disk).await
    }

    /// Records that a VM is about to open a volume that other nodes could open too. Fails if the VM
    /// has already claimed it with a later epoch. Node-local pools do not need claims.
    pub async fn claim(&self, volume: Uuid, claim: &Claim) -> Result<()> {
        if self.inner.share.is_none() {
            return Ok(());
        }

        let path = self.inner.path.clone();
        let claim = *claim;
        blocking(move || claims::claim(&path, volume, &claim)).await
    }

    /// Writes, syncs and removes a small file.
    pub async fn test_write(&self) -> Result<()> {
        // An empty mount point would accept the file too.
        self.usage().await?;

        let inner = self.inner.clone();
        blocking(move || {
            // A write that hangs keeps its thread, so no further one is begun.
            let Ok(_only_test) = inner.write_test.try_lock() else {
                return Err(Error::unavailable("an earlier write has not finished"));
            };

            let work_dir = WorkDir::new(inner.incoming.join(Uuid::now_v7().to_string()))?;
            let path = work_dir.file();
            let written = File::create(&path).and_then(|mut file| {
                file.write_all(&[0xff; 4096])?;
                file.sync_all()
            });
            written.map_err(io_error::at(&path, "write"))
        })
        .await
    }

    /// The directory of a pool that other nodes use too.
    pub fn shared_path(&self) -> Option<&Path> {
        self.inner.share.as_ref().map(|_| self.inner.path.as_path())
    }

    /// Like [`Self::claim`], but fails unless a watchdog can find the claim from the volume's file.
    pub async fn claim_for_freeze(
        &self,
        uid: Uuid,
        format: DiskFormat,
        claim: Claim,
    ) -> Result<()> {
        self.claim(uid, &claim).await?;

        let file = self.volume_path(uid, format);
        blocking(move || claims::require_recorded(&file, &claim)).await
    }

    /// Fails if [`Self::claim`] would fail, but records nothing.
    pub async fn check_claim(&self, volume: Uuid, claim: &Claim) -> Result<()> {
        let path = self.inner.path.clone();
        let claim = *claim;
        blocking(move || claims::check(&path, volume, &claim)).await
    }

    /// Exports a volume or one of its snapshots to a standalone file. Cancellation leaves nothing
    /// behind.
    pub async fn export_volume(&self, wanted: &ExportRequest) -> Result<Exported> {
        let path = self.volume(wanted.volume, wanted.format).await?;
        let top = BackingImage { path, format: wanted.format };
        let size = disk_size(&top).await?;

        let name = format!("export-{}", Uuid::now_v7());
        let work_dir = WorkDir::new(self.inner.incoming.join(name))?;
        let file = work_dir.0.join("disk");
        let from =
            Layers { top: &top, backing: wanted.backing.as_ref(), snapshot: wanted.snapshot };
        self.inner.qemu_img.flatten(from, (&file, wanted.into.into()), size).await?;

        // The open file stays readable after its work directory has been removed.
        blocking(move || {
            let open = File::open(&file).map_err(io_error::at(&file, "read"))?;
            let size = open.metadata().map_err(io_error::at(&file, "read"))?.len();
            drop(work_dir);
            Ok(Exported { file: open, size: Bytes(size) })
        })
        .await
    }

    /// The disk space that a volume uses in the pool.
    pub async fn volume_usage(&self, uid: Uuid) -> Result<Bytes> {
        let paths = FORMATS.map(|format| self.volume_path(uid, format));
        blocking(move || {
            let used = |path: &PathBuf| Some(fs::metadata(path).ok()?.blocks() * SECTOR);
            Ok(Bytes(paths.iter().filter_map(used).sum()))
        })
        .await
    }

    /// Streams a volume's whole file, including snapshots, to another host. No snapshot may be
    /// created or deleted meanwhile.
    pub async fn send_volume(&self, uid: Uuid, format: DiskFormat) -> Result<FileStream> {
        Ok(transfer::send_file(self.volume(uid, format).await?, WorkDir::FILE))
    }

    /// Creates a volume with the same base from another host's [`Self::send_volume`] stream, and
    /// returns its path. Replaces an existing volume. Cancellation before that point changes
    /// nothing.
    pub async fn receive_volume(
        &self,
        wanted: &VolumeRequest,
        file: FileStream,
        keep: ReceiveMode,
    ) -> Result<PathBuf> {
        self.receive_file(wanted, file, keep).await
    }

    /// Prepares for a volume that a migration will copy from another host. Fails if the volume has
    /// a file that this migration did not create; removes a file that it did.
    pub async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.verify().await?;
        let paths = FORMATS.map(|format| self.volume_path(uid, format));
        let pool = self.inner.path.clone();
        blocking(move || migration_owner::expect(&pool, uid, &paths, migration)).await
    }

    /// Removes a volume if this migration created it.
    pub async fn discard_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.verify().await?;
        let pool = self.inner.path.clone();
        if blocking(move || migration_owner::created_by(&pool, uid, migration)).await? {
            return self.delete_volume(uid).await;
        }
        Ok(())
    }

    /// Removes a volume; succeeds if it does not exist. The volume must not be in use.
    pub async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        self.verify().await?;

        let paths = FORMATS.map(|format| self.volume_path(uid, format));
        let pool = self.inner.path.clone();
        blocking(move || {
            paths.iter().try_for_each(|path| remove_any(path))?;
            sync_dir(&pool.join("volumes"))?;

            // These go only once the removal is durable, so that no file is left without them.
            claims::forget(&pool, uid)?;
            migration_owner::forget(&pool, uid)
        })
        .await
    }

    /// The text of the last [`Self::write_record`] for this volume.
    pub async fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        self.verify().await?;
        let pool = self.inner.path.clone();
        blocking(move || records::read(&pool, uid)).await
    }

    /// Replaces or removes a text that is kept for a volume, whether or not its file exists.
    pub async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()> {
        self.verify().await?;
        let pool = self.inner.path.clone();
        blocking(move || records::write(&pool, uid, text.as_deref())).await
    }

    /// The staging directory in which this host assembles an image's files; it need not exist.
    /// Crash leftovers are removed when the pool is opened, except for fully received images.
    pub fn staging(&self, image: Uuid) -> PathBuf {
        self.inner.incoming.join(image.to_string())
    }

    /// The commit point of an import: `files`, a subdirectory of the staging directory, becomes the
    /// durable, read-only image, and the staging directory is removed. Does nothing if the image
    /// exists.
    pub async fn publish_image(&self, image: Uuid, files: &Path) -> Result<()> {
        self.verify().await?;

        let from = files.to_owned();
        let to = self.image_path(image);
        let staging = self.staging(image);
        blocking(move || {
            if !to.exists() {
                make_read_only(&from)?;
                sync_tree(&from)?;
                rename_durably(&from, &to)?;
            }
            remove_large(&staging)
        })
        .await
    }

    /// Returns the directory of an image's files, if the image exists.
    pub fn image(&self, image: Uuid) -> Option<PathBuf> {
        let path = self.image_path(image);
        path.is_dir().then_some(path)
    }

    /// Removes an image and its staged files; succeeds if it does not exist. No volume may be
    /// backed by the image.
    pub async fn delete_image(&self, image: Uuid) -> Result<()> {
        self.verify().await?;

        let path = self.image_path(image);
        let staging = self.staging(image);
        let trash = self.inner.incoming.join(format!("deleted-{image}"));
        let dir = self.inner.path.join("images");
        blocking(move || {
            // Rename first, so that a crash leaves no partial image in `images`.
            remove_any(&trash)?;
            if files::exists(&path)? {
                fs::rename(&path, &trash).map_err(io_error::at(&path, "remove"))?;
                sync_dir(&dir)?;
            }

            remove_any(&trash)?;
            remove_any(&staging)
        })
        .await
    }

    /// Releases the directory of a deleted pool for reuse, unless it still holds data.
    pub async fn release_pool(&self) -> Result<()> {
        let Some(share) = self.inner.share.clone() else { return Ok(()) };
        let path = self.inner.path.clone();
        blocking(move || marker::clear(&path, &share)).await
    }
}

/// A temporary work directory, removed on completion or cancellation.
pub(crate) struct WorkDir(pub PathBuf);

impl WorkDir {
    pub const FILE: &str = "disk";

    pub fn new(path: PathBuf) -> Result<Self> {
        remove_any(&path)?;
        let made = fs::DirBuilder::new().mode(0o700).create(&path);
        made.map_err(io_error::at(&path, "create"))?;
        Ok(Self(path))
    }

    pub fn file(&self) -> PathBuf {
        self.0.join(Self::FILE)
    }

    /// The commit point: gives the complete, durable file its final name, unless another node did
    /// so first. Cancellation removes the directory, after which the file can no longer be
    /// published.
    async fn finish(&self, to: PathBuf) -> Result<PathBuf> {
        let folder = self.0.clone();
        let file = self.file();
        blocking(move || {
            link_once(&file, &to)?;
            remove_any(&folder)?;
            Ok(to)
        })
        .await
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Removes crash leftovers. Keeps the sources of fully received images, but not their work
/// directories, and keeps uploads that can be resumed.
fn remove_leftovers(incoming: &Path) -> Result<()> {
    for entry in fs::read_dir(incoming).map_err(io_error::at(incoming, "read"))? {
        let path = entry.map_err(io_error::at(incoming, "read"))?.path();

        match classify_staged(&path) {
            Ok(Staged::ReceivedSource) => {
                remove_any(&path.join(crate::image::WORK))?;
                remove_any(&path.join(crate::image::UNPACKED))?;
            }
            Ok(Staged::ResumableUpload) => {}
            Ok(Staged::Leftover) => {
                tracing::info!(path = %path.display(), "removing files left by a crash");
                remove_any(&path)?;
            }
            // The pool opens nevertheless, because its volumes do not depend on these files.
            Err(error) => tracing::warn!(%error, "keeping staged files that cannot be read"),
        }
    }
    Ok(())
}

/// What an entry of `incoming` holds.
enum Staged {
    ReceivedSource,
    ResumableUpload,
    Leftover,
}

fn classify_staged(path: &Path) -> Result<Staged> {
    if path.is_file() {
        return Ok(Staged::Leftover);
    }

    let contains = |name: &str| files::exists(&path.join(name));
    if contains(ARRIVED)? && contains(crate::image::SOURCE)? {
        Ok(Staged::ReceivedSource)
    } else if contains(UPLOAD)? && !crate::image::is_stale(path)? {
        Ok(Staged::ResumableUpload)
    } else {
        Ok(Staged::Leftover)
    }
}

/// The virtual size of a new volume: the requested one or else its base's, rounded up to a sector.
pub(crate) fn volume_size(wanted: &VolumeRequest) -> Result<Bytes> {
    let base = wanted.base.as_ref().map(base_size).transpose()?;
    let size = match (wanted.size, base) {
        (Bytes(0), None) => return Err(Error::invalid("spec.size", "a volume needs a size")),
        (Bytes(0), Some(base)) => base,
        (size, Some(base)) if size < base => {
            let message = format!("{size} is less than the image's {base}");
            return Err(Error::invalid("spec.size", message));
        }
        (size, _) => size,
    };

    let rounded = size.0.checked_next_multiple_of(SECTOR).filter(|size| *size <= qcow2::SIZE_MAX.0);
    rounded.map(Bytes).ok_or_else(too_large)
}

fn too_large() -> Error {
    Error::invalid("spec.size", format!("the maximum volume size is {}", qcow2::SIZE_MAX))
}

async fn disk_size(disk: &BackingImage) -> Result<Bytes> {
    let disk = disk.clone();
    blocking(move || base_size(&disk)).await
}

fn base_size(base: &BackingImage) -> Result<Bytes> {
    let file = File::open(&base.path).map_err(io_error::at(&base.path, "read"))?;
    match base.format {
        DiskFormat::Qcow2 => Ok(qcow2::Header::read(&file)?.virtual_size),
        DiskFormat::Raw => {
            let meta = file.metadata().map_err(io_error::at(&base.path, "read"))?;
            Ok(Bytes(meta.len()))
        }
    }
}

/// Makes `path` relative to `dir` if both are in the same pool; otherwise returns it unchanged.
fn backing_file_name(dir: &Path, path: &Path) -> Result<String> {
    let pool = dir.parent().unwrap_or(dir);
    let name = match path.strip_prefix(pool) {
        Ok(rest) if rest.components().all(|part| matches!(part, Component::Normal(_))) => {
            Path::new("..").join(rest)
        }
        _ => path.to_owned(),
    };

    let not_utf8 = |_| Error::internal(format!("{} is not UTF-8", path.display()));
    name.into_os_string().into_string().map_err(not_utf8)
}

fn rename_durably(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to).map_err(io_error::at(to, "create"))?;
    sync_dir(to.parent().unwrap_or(to))
}

/// Runs blocking file system work off the runtime's worker threads.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let join_error = |error| Error::internal(format!("a pool task failed: {error}"));
    spawn_blocking(work).await.map_err(join_error)?
}
