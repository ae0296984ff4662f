//! The persistent dirty bitmaps of a qcow2 disk that is not in use.

use std::path::Path;

use novacron_base::tool::{self, Kill, Limit};
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result};
use serde_json::Value;
use tokio::process::Command;

use super::{QemuImg, top_layer};
use crate::qcow2::{Feature, Header, check_external_files, device};
use crate::{io_error, keys};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredBitmap {
    pub name: String,
    /// It is enabled, and was saved when the disk was last closed.
    pub consistent: bool,
}

impl QemuImg {
    pub async fn bitmaps(&self, path: &Path) -> Result<Vec<StoredBitmap>> {
        let header = Header::read(&device::open(path).map_err(io_error::at(path, "open"))?)?;
        if !header.features.contains(&Feature::Bitmaps) {
            return Ok(Vec::new());
        }

        let output = self.run_on_top_layer(&["info", "--output=json"], path, None, None).await?;
        let info: Value = serde_json::from_slice(&output).map_err(|error| {
            Error::internal(format!("the output of `qemu-img info` is not understood: {error}"))
        })?;
        let Some(entries) = info["format-specific"]["data"]["bitmaps"].as_array() else {
            return Ok(Vec::new());
        };

        let mut bitmaps = Vec::new();
        for entry in entries {
            let Some(name) = entry["name"].as_str() else { continue };
            // `auto` means enabled. A bitmap that was not saved also has the flag `in-use`.
            let consistent = entry["flags"] == serde_json::json!(["auto"]);
            bitmaps.push(StoredBitmap { name: name.to_owned(), consistent });
        }
        Ok(bitmaps)
    }

    /// `granularity` is the size that one bit stands for. QEMU's default is at most 64 KiB.
    pub async fn add_bitmap(
        &self,
        path: &Path,
        key: Option<&VolumeKey>,
        name: &str,
        granularity: Option<Bytes>,
    ) -> Result<()> {
        let granularity = granularity.map(|bytes| format!("--granularity={}", bytes.0));
        let mut args = vec!["bitmap", "--add"];
        args.extend(granularity.as_deref());
        self.run_on_top_layer(&args, path, key, Some(name)).await.map(drop)
    }

    pub async fn remove_bitmap(
        &self,
        path: &Path,
        key: Option<&VolumeKey>,
        name: &str,
    ) -> Result<()> {
        self.run_on_top_layer(&["bitmap", "--remove"], path, key, Some(name)).await.map(drop)
    }

    /// Removes the bitmaps that `select` returns true for. QEMU refuses to roll back a disk that
    /// has any, and to resize one that has an inconsistent one.
    pub async fn remove_bitmaps(
        &self,
        path: &Path,
        key: Option<&VolumeKey>,
        select: fn(&StoredBitmap) -> bool,
    ) -> Result<()> {
        for bitmap in self.bitmaps(path).await? {
            if select(&bitmap) {
                tracing::debug!(path = %path.display(), ?bitmap, "removing a dirty bitmap");
                self.remove_bitmap(path, key, &bitmap.name).await?;
            }
        }
        Ok(())
    }

    /// Runs a `qemu-img` subcommand that leaves the backing file of the qcow2 disk at `path`
    /// closed, and returns its standard output. `bitmap_name` is the last operand, for the
    /// subcommands that take one.
    async fn run_on_top_layer(
        &self,
        args: &[&str],
        path: &Path,
        key: Option<&VolumeKey>,
        bitmap_name: Option<&str>,
    ) -> Result<Vec<u8>> {
        // A compromised QEMU can put any file's name into the header. That of a backing file is
        // harmless here, because the file is not opened.
        let may_name_backing_file = true;
        check_external_files((path, DiskFormat::Qcow2), may_name_backing_file)?;

        let mut command = Command::new(&self.program);
        command.args(args);
        keys::pass(&mut command, key)?;
        command.args(["--image-opts", "--"]).arg(top_layer(path, key)).args(bitmap_name);
        command.env("LC_ALL", "C");

        // There is no timeout, but cancellation or the daemon's exit still kills the command.
        // QEMU's `in-use` flag then stays on the open bitmaps, so they are listed as inconsistent.
        let limit = Limit::Never("a kill leaves the bitmaps of the disk inconsistent");
        let output = tool::run(command, Kill::OnDropOrParentExit, limit).await;
        let output = output.map_err(|error| self.spawn_error(error))?;

        if output.status.success() {
            Ok(output.stdout)
        } else if io_error::is_no_space(&output.stderr) {
            Err(io_error::full(path))
        } else {
            let path = path.display();
            let reason = output.stderr.trim();
            Err(Error::unavailable(format!("cannot access the dirty bitmaps of {path}: {reason}")))
        }
    }
}
