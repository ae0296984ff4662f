//! Converts block volumes to and from files, for exports and for migrations of stopped VMs. The
//! files are staged sparsely in the pool's local directory.

use std::fs::{self, File};

use futures::StreamExt;
use novacron_model::Result;
use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use uuid::Uuid;

use super::{BlockPool, raw_layers};
use crate::dir::WorkDir;
use crate::image::transfer;
use crate::qemu_img::DiskCopy;
use crate::{BackingImage, ExportRequest, Exported, FileStream, VolumeRequest, io_error, qcow2};

impl BlockPool {
    /// The name of the clone through which a volume's snapshot is read.
    pub(super) fn export_name(&self, uid: Uuid) -> String {
        format!("{}_export", self.name(uid))
    }

    /// Copies a volume to the file of a new work directory.
    async fn stage(&self, name: &str, format: DiskFormat) -> Result<WorkDir> {
        let size = self.backend.size(name).await?.ok_or_else(|| self.missing(name))?;

        let work_dir = self.staging.work_dir()?;
        let path = work_dir.file();
        let created = File::create_new(&path).and_then(|file| match format {
            DiskFormat::Raw => file.set_len(size.0),
            DiskFormat::Qcow2 => qcow2::create(&file, size, None),
        });
        created.map_err(io_error::at(&path, "create"))?;

        let from = raw_layers(self.activate(name).await?);
        let to = DiskLayers { source: DiskSource::File(path), format, backing: None, key: None };
        let copy = DiskCopy { from: &from, to: &to, size, bandwidth: None, bitmaps: false };
        self.qemu_img.write_disk(copy, &mut |_| ()).await?;
        Ok(work_dir)
    }

    /// See [`crate::DirPool::export_volume`]. A volume has one export at a time.
    pub async fn export_volume(&self, wanted: &ExportRequest) -> Result<Exported> {
        let name = self.name(wanted.volume);
        let work_dir = if wanted.snapshot.is_some() {
            let clone = self.export_name(wanted.volume);
            self.backend.remove(&clone).await?;
            self.backend.create_clone(&name, wanted.snapshot, &clone).await?;

            // The clone is removed even if the copy has failed.
            let staged = self.stage(&clone, wanted.into).await;
            self.backend.remove(&clone).await?;
            staged?
        } else {
            self.stage(&name, wanted.into).await?
        };

        // The open file stays readable after its work directory has been removed.
        let path = work_dir.file();
        let file = File::open(&path).map_err(io_error::at(&path, "read"))?;
        let size = file.metadata().map_err(io_error::at(&path, "read"))?.len();
        Ok(Exported { file, size: Bytes(size) })
    }

    /// Streams a volume that is not in use as a raw file, without its snapshots.
    pub async fn send_volume(&self, uid: Uuid) -> Result<FileStream> {
        let work_dir = self.stage(&self.name(uid), DiskFormat::Raw).await?;
        let pieces = transfer::send_file(work_dir.file(), WorkDir::FILE);

        // The staged file lives as long as the stream.
        Ok(pieces.scan(work_dir, |_, piece| std::future::ready(Some(piece))).boxed())
    }

    /// Creates or replaces a volume from the stream of a raw file.
    pub async fn receive_volume(&self, wanted: &VolumeRequest, file: FileStream) -> Result<()> {
        let work_dir = self.staging.work_dir()?;
        transfer::take(&work_dir.0, wanted.size, file, &|_| ()).await?;

        let base = BackingImage { path: work_dir.file(), format: DiskFormat::Raw };
        let received = fs::metadata(&base.path).map_err(io_error::at(&base.path, "read"))?.len();
        let size = wanted.size.max(Bytes(received));

        // An existing volume is removed only after all of its replacement has arrived.
        self.backend.remove(&self.name(wanted.uid)).await?;
        self.ensure_volume(&VolumeRequest { size, base: Some(base), ..wanted.clone() }).await
    }
}
