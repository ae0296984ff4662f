//! Flattens a disk or one of its snapshots into a new standalone file.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::{Format, Limits, QemuImg, max_file_size, time_limit};
use crate::{BackingImage, io_error, layers, qcow2};

/// A disk and its backing image.
#[derive(Debug, Clone, Copy)]
pub struct Layers<'a> {
    pub top: &'a BackingImage,
    pub backing: Option<&'a BackingImage>,
    /// The tag of a snapshot in `top` to read instead of the current content.
    pub snapshot: Option<Uuid>,
}

impl QemuImg {
    /// Merges an unencrypted disk, or one of its snapshots, with its backing image into the new
    /// standalone file `to`, without syncing. `size` is the disk's virtual size. The disk must not
    /// be written meanwhile, unless a snapshot is read: its clusters do not change, so a guest may
    /// be running.
    pub async fn flatten(&self, from: Layers<'_>, to: (&Path, Format), size: Bytes) -> Result<()> {
        let (target, target_format) = to;
        // A compromised QEMU can name any host file as the backing file. A name in the header is
        // accepted only if `layers::options` overrides it with `from.backing` below.
        let may_name_backing_file = from.backing.is_some();
        qcow2::check_external_files((&from.top.path, from.top.format), may_name_backing_file)?;

        // Skip locking (`-U`): a guest may hold the file while its snapshot is read, and a killed
        // `qemu-img` would briefly keep its lock and prevent a guest from starting.
        let mut args: Vec<OsString> =
            ["convert", "-U", "--image-opts", "-O", target_format.as_str()]
                .map(OsString::from)
                .into();
        if let Some(tag) = from.snapshot {
            args.extend(["-l".into(), format!("snapshot.name={tag}").into()]);
        }
        let layers = layers::options(
            (from.top.path.as_path(), from.top.format),
            from.backing.map(|disk| (disk.path.as_path(), disk.format)),
        );
        args.extend([layers.into(), target.into()]);

        let limits = Limits { output: max_file_size(size), time: time_limit(size.0) };
        let args: Vec<&OsStr> = args.iter().map(OsString::as_os_str).collect();
        let result = self.run(&args, limits, &mut |_| ()).await?;

        if io_error::is_no_space(&result.stderr) {
            return Err(io_error::full(target));
        }
        if from.snapshot.is_some() && result.is_missing_snapshot() {
            return Err(Error::conflict("the snapshot is not in this disk")
                .hint("`novacron snapshot list` lists the snapshots"));
        }
        result.succeeded("convert")
    }
}
