//! Passes files to a running guest. The daemon opens them and sends the descriptors, because QEMU
//! may have dropped its privileges.
//!
//! QEMU refers to such a file as `/dev/fdset/N`. The number is derived from the path, so a
//! restarted daemon can compute it too.

use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use novacron_model::Result;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::failure::Refusal;
use super::guest::Guest;
use super::run_dir::io_failed;
use super::zero_filter;

/// Whether QEMU's `name` refers to `path`, either directly (opened at startup) or by its fdset.
pub(super) fn refers_to(path: &Path, name: &Value) -> bool {
    name.as_str().is_some_and(|name| Path::new(name) == path || name == alias(path))
}

fn alias(path: &Path) -> String {
    format!("/dev/fdset/{}", fdset_id(path))
}

/// Derives the fdset id of a path. QEMU accepts 31 bits.
fn fdset_id(path: &Path) -> u32 {
    let hash = Sha256::digest(path.as_os_str().as_bytes());
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) >> 1
}

impl Guest {
    /// Adds a block node from the `blockdev-add` options in `block`. QEMU may have dropped its
    /// privileges, so the daemon opens the node's file and backing image, and passes the
    /// descriptors.
    pub(super) async fn add_block(&self, mut block: Value) -> Result<()> {
        // Only a Ceph image has a configuration file.
        if let Some(config) = block["file"]["conf"].as_str().map(PathBuf::from) {
            return self.add_rbd_block(block, &config).await;
        }

        let mut fdset_ids = Vec::new();
        let added = async {
            for part in ["/file", "/backing/file"] {
                // The backing image may be absent, and a network source has no file to open.
                let Some(file) = zero_filter::disk_options(&mut block).pointer_mut(part) else {
                    continue;
                };
                let Some(path) = file["filename"].as_str().map(PathBuf::from) else { continue };

                let flags = if file["cache"]["direct"] == true { libc::O_DIRECT } else { 0 };
                let is_writable = file["read-only"] != true;
                self.pass_file(&path, is_writable, flags).await?;
                fdset_ids.push(fdset_id(&path));
                file["filename"] = alias(&path).into();
            }
            self.call("blockdev-add", block).await.map(drop)
        };
        let added = added.await;

        // The passed descriptors are removed after a failure too. A node has its own copies, and
        // these would keep the files open after it is deleted.
        for id in fdset_ids {
            self.call("remove-fd", json!({"fdset-id": id})).await?;
        }
        added
    }

    /// Adds the block node of a Ceph image. Ceph's library opens its configuration by name, so the
    /// guest's user gets a copy for the duration of the command.
    async fn add_rbd_block(&self, mut block: Value, config: &Path) -> Result<()> {
        self.check_can_open_rbd().await?;

        let copy = self.run.copy_for_guest(config)?;
        block["file"]["conf"] = copy.file_name().and_then(|name| name.to_str()).into();

        let added = self.call("blockdev-add", block).await;
        std::fs::remove_file(&copy).map_err(|error| io_failed("remove", &copy, &error))?;
        added.map(drop)
    }

    /// Removes an fdset left behind by a daemon that died during [`Self::add_block`].
    pub(super) async fn remove_fdset(&self, path: &Path) -> Result<()> {
        match self.call("remove-fd", json!({"fdset-id": fdset_id(path)})).await {
            Err(error) if Refusal::NotFound.matches(&error) => Ok(()),
            done => done.map(drop),
        }
    }

    async fn pass_file(&self, path: &Path, is_writable: bool, flags: i32) -> Result<()> {
        let file = tokio::fs::File::options()
            .read(true)
            .write(is_writable)
            .custom_flags(flags)
            .open(path)
            .await;
        let file: File = file.map_err(|error| io_failed("open", path, &error))?.into_std().await;

        let qmp = self.qmp().await?;
        let added =
            qmp.call_with_fd("add-fd", json!({"fdset-id": fdset_id(path)}), file.as_fd()).await;
        added.map(drop).map_err(|error| self.qmp_error(error))
    }
}
