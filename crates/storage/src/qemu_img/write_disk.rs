//! Copies the content of a disk into an empty disk. Both may be in any kind of pool.

use std::ffi::OsStr;
use std::time::Duration;

use novacron_model::storage::disk_source::{DiskLayers, DiskSource};
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};

use super::{Limits, QemuImg, time_limit};
use crate::{Percent, io_error, layers};

/// The parameters of [`QemuImg::write_disk`].
#[derive(Debug, Clone, Copy)]
pub struct DiskCopy<'a> {
    /// No guest may write to it.
    pub from: &'a DiskLayers,
    /// It is empty and at least as large as `from`. If it has a backing image, `from` has the same.
    pub to: &'a DiskLayers,
    pub size: Bytes,
    /// In bytes per second.
    pub bandwidth: Option<Bytes>,
    /// Also copies the consistent dirty bitmaps. Both disks must be qcow2.
    pub bitmaps: bool,
}

impl QemuImg {
    /// Copies a disk into an existing, empty one, and returns once the data is durable. A thin
    /// target stays thin.
    pub async fn write_disk(&self, copy: DiskCopy<'_>, progress: Percent<'_>) -> Result<()> {
        let from = layers::checked_options(copy.from)?;
        let to = layers::checked_options(copy.to)?;

        // `-n` uses the existing target. `-t` sets its cache mode, whose default never flushes.
        // Block storage gets `none`, because the page cache would delay the error of a full thin
        // pool.
        let mut args = vec!["convert", "-p", "-n"];
        if matches!(copy.to.source, DiskSource::File(_)) {
            args.extend(["-t", "writeback"]);
        } else {
            // `-W` lets writes complete out of order.
            args.extend(["-t", "none", "-W"]);
        }

        let rate = copy.bandwidth.map(|limit| limit.0.to_string());
        if let Some(rate) = &rate {
            args.extend(["-r", rate.as_str()]);
        }
        if copy.bitmaps {
            args.extend(["--bitmaps", "--skip-broken-bitmaps"]);
        }

        // The copy skips what the empty target already reads as: zeros, or the data of its backing
        // image, which must be the source's backing image too.
        let backing = match &copy.to.backing {
            Some((image, format)) => Some((image.require_path()?, *format)),
            None => None,
        };
        let mut args: Vec<&OsStr> = args.into_iter().map(OsStr::new).collect();
        args.extend(super::empty_target_arguments(backing));
        args.extend(["--image-opts", "--target-image-opts", &from, &to].map(OsStr::new));

        // A bandwidth limit must not make the copy time out.
        let throttled_seconds = copy.bandwidth.map_or(0, |limit| copy.size.0 / limit.0.max(1));
        let time = time_limit(copy.size.0) + Duration::from_secs(throttled_seconds);
        let keys = [copy.from.key.as_ref(), copy.to.key.as_ref()];
        let result =
            self.run_with_keys(&args, &keys, Limits { output: u64::MAX, time }, progress).await?;

        if io_error::is_no_space(&result.stderr) {
            let message = format!("the pool of {} is full", copy.to.source);
            return Err(Error::new(Code::StorageFull, message).hint("free space in the pool"));
        }
        if !result.status.success() {
            return Err(Error::unavailable(result.failure("convert").message));
        }

        // `qemu-img` ignores errors of its final flush, so the target is synced again. A target
        // without a path is a Ceph image, and Ceph has acknowledged each write.
        let Some(path) = copy.to.source.path() else { return Ok(()) };
        let file = tokio::fs::File::open(path).await.map_err(io_error::at(path, "open"))?;
        file.sync_all().await.map_err(io_error::at(path, "write"))
    }
}
