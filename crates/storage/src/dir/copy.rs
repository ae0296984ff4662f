//! Volume copies. A copy is immediately independent of its original: it shares the backing image
//! but has its own clusters. On file systems with reflinks (xfs, btrfs) the file is cloned
//! instantly; elsewhere the original's own clusters are copied.
//!
//! A volume from another host is received as a whole file, including its snapshots.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Result};
use rustix::io::Errno;

use super::super::qemu_img::Copy;
use super::super::{
    BackingImage, CopySource, DiskInfo, FileStream, Percent, ReceiveMode, VolumeRequest, io_error,
    qcow2,
};
use super::files::remove_any;
use super::{DirPool, FORMATS, backing_file_name, blocking, disk_size};
use crate::early_sync;
use crate::image::transfer;

impl DirPool {
    /// Creates a durable copy of `original` at `path`, which does not exist. `wanted` must have the
    /// original's format and base image. `path` is in the caller's work directory, whose removal
    /// cleans up after an error.
    ///
    /// Nothing may write to the original during the copy, unless a snapshot of it is copied. The
    /// agent's `clone_volume` ensures that: it holds the original's volume lock, and has checked
    /// that no guest has it open.
    pub(super) async fn copy_volume(
        &self,
        wanted: &VolumeRequest,
        original: &CopySource,
        path: &Path,
        progress: Percent<'_>,
    ) -> Result<()> {
        let format = wanted.format;
        let from = BackingImage { path: self.volume(original.uid, format).await?, format };
        let original_size = disk_size(&from).await?;
        let size = wanted.size.max(original_size);
        let keys = [original.key.as_ref(), wanted.key.as_ref()];

        // A reflink clones the whole file. It can neither extract a snapshot nor encrypt, and an
        // encrypted copy would share the original's master key and open with the original's key.
        let may_reflink = original.snapshot.is_none() && keys == [None, None];
        if may_reflink && reflink(&from, path, wanted.geometry(size).cluster_size).await? {
            tracing::debug!(volume = %wanted.uid, "copied a volume with a reflink");
            return self.enlarge(&BackingImage { path: path.to_owned(), format }, size, None).await;
        }

        // A qcow2 copy starts from the same base image, and gets only the original's own clusters.
        // A raw original already contains its base image's content.
        let base = match format {
            DiskFormat::Qcow2 => wanted.base.clone(),
            DiskFormat::Raw => None,
        };
        let empty = VolumeRequest { size, base: base.clone(), ..wanted.clone() };
        self.make_volume(&empty, path).await?;

        let copy = Copy {
            from: &from.path,
            to: path,
            format,
            image: base.as_ref(),
            snapshot: original.snapshot,
            size,
            keys,
        };

        // Syncing during the copy shortens the final sync.
        early_sync::during(path, Box::pin(self.inner.qemu_img.copy(&copy, progress))).await?;

        // The caller publishes the file next, and a published volume counts as complete.
        let path = path.to_owned();
        blocking(move || {
            let file = File::open(&path).map_err(io_error::at(&path, "open"))?;
            file.sync_all().map_err(io_error::at(&path, "write"))
        })
        .await
    }

    /// Receives the file of a volume that is moving here, points it at this pool's copy of its base
    /// image, and returns its final path. `keep` selects all content, or only the qcow2 snapshots
    /// for a live move, whose block mirror copies the current content afterwards.
    ///
    /// An existing file is replaced, but not atomically. Callers first ensure with
    /// [`DirPool::prepare_incoming`] that such a file can only be a leftover of the same move.
    pub(super) async fn receive_file(
        &self,
        wanted: &VolumeRequest,
        file: FileStream,
        keep: ReceiveMode,
    ) -> Result<PathBuf> {
        // Dropping `work_dir` removes the received file after an error or a cancellation.
        let work_dir = self.create_work_dir(wanted.uid).await?;
        transfer::take(&work_dir.0, wanted.size, file, &|_| ()).await?;
        let key = wanted.key.as_ref();
        let original = DiskInfo::read(&work_dir.file(), wanted.format, key).await?;

        if keep == ReceiveMode::Snapshots {
            // A guest wrote to the file while it was sent, so only its snapshots are consistent.
            // The rest is discarded before `qemu-img` opens the file for writing.
            let path = work_dir.file();
            blocking(move || qcow2::discard_active(&path)).await?;
        }
        if let Some(base) = self.backing_of(wanted) {
            // The header still names the base's path on the other host.
            let name = backing_file_name(&self.inner.path.join("volumes"), &base.path)?;
            self.inner.qemu_img.rebase(&work_dir.file(), (&name, base.format), key).await?;
        }
        if keep == ReceiveMode::Snapshots {
            // The discard has cleared the refcounts, and they must be rebuilt before any cluster is
            // allocated. The rebase allocates none: it only rewrites the header.
            self.inner.qemu_img.recount(&work_dir.file(), self.backing_of(wanted), key).await?;
        }

        // Nothing is replaced if those changes have lost something, such as a snapshot.
        let adapted = DiskInfo::read(&work_dir.file(), wanted.format, key).await?;
        original.check_copy(&adapted)?;

        let path = work_dir.file();
        let old_files = FORMATS.map(|format| self.volume_path(wanted.uid, format));
        blocking(move || {
            let file = File::open(&path).map_err(io_error::at(&path, "open"))?;
            file.sync_all().map_err(io_error::at(&path, "write"))?;

            // `finish` never overwrites a file, so the old one must go first. The volume's claims
            // and migration record stay.
            old_files.iter().try_for_each(|path| remove_any(path))
        })
        .await?;

        work_dir.finish(self.volume_path(wanted.uid, wanted.format)).await
    }
}

/// Creates `to` as a reflink of `from`. Returns `false`, leaving no file, if that is not possible.
/// `cluster_size` is the one that a qcow2 copy must have. After an error, the caller must remove
/// `to`.
async fn reflink(from: &BackingImage, to: &Path, cluster_size: Bytes) -> Result<bool> {
    let from = from.clone();
    let to = to.to_owned();
    blocking(move || {
        let source = File::open(&from.path).map_err(io_error::at(&from.path, "read"))?;
        if from.format == DiskFormat::Qcow2 {
            // A reflink would copy the internal snapshots, which belong to the original's VM, and
            // can neither change the cluster size nor drop subclusters.
            let header = qcow2::Header::read(&source)?;
            if header.snapshots > 0 || header.cluster_size != cluster_size || header.has_subclusters
            {
                return Ok(false);
            }
        }

        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600).open(&to);
        let file = file.map_err(io_error::at(&to, "create"))?;

        match rustix::fs::ioctl_ficlone(&file, &source) {
            Ok(()) => file.sync_all().map(|()| true).map_err(io_error::at(&to, "write")),
            // The file system has no reflinks, or none between these two files.
            Err(Errno::OPNOTSUPP | Errno::NOTTY | Errno::XDEV | Errno::INVAL) => {
                std::fs::remove_file(&to).map_err(io_error::at(&to, "remove"))?;
                Ok(false)
            }
            Err(error) => Err(io_error::from_io(&to, "write", &error.into())),
        }
    })
    .await
}
