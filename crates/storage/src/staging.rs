//! A block pool's local directory for temporary files.

use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use novacron_model::storage::volume::DiskFormat::Qcow2;
use novacron_model::{Bytes, Result};
use uuid::Uuid;

use crate::dir::files::remove_any;
use crate::dir::{WorkDir, blocking};
use crate::qcow2::device;
use crate::qemu_img::Layers;
use crate::{BackingImage, ExportRequest, Exported, QemuImg, io_error};

pub(crate) struct Staging(PathBuf);

impl Staging {
    /// Creates the directory in `state_dir`, without the files that a crash has left.
    pub async fn clear(state_dir: &Path) -> Result<Self> {
        let path = state_dir.join("staging");
        blocking(move || {
            remove_any(&path)?;
            let made = fs::DirBuilder::new().mode(0o700).recursive(true).create(&path);
            made.map_err(io_error::at(&path, "create"))?;
            Ok(Self(path))
        })
        .await
    }

    pub fn work_dir(&self) -> Result<WorkDir> {
        WorkDir::new(self.0.join(Uuid::now_v7().to_string()))
    }

    /// Exports the qcow2 image on a device; see [`crate::DirPool::export_volume`].
    pub async fn export_device(
        &self,
        qemu_img: &QemuImg,
        path: PathBuf,
        wanted: &ExportRequest,
    ) -> Result<Exported> {
        let size = device::required_size(&path).await?;
        let top = BackingImage { path, format: Qcow2 };

        let work_dir = self.work_dir()?;
        let path = work_dir.file();
        let from = Layers { top: &top, backing: None, snapshot: wanted.snapshot };
        qemu_img.flatten(from, (&path, wanted.into.into()), size).await?;

        // The open file outlives the work directory, which is removed on return.
        let file = File::open(&path).map_err(io_error::at(&path, "read"))?;
        let size = file.metadata().map_err(io_error::at(&path, "read"))?.len();
        Ok(Exported { file, size: Bytes(size) })
    }
}
