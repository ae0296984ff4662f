//! Point-in-time views of a live guest's disks, by copy-before-write to scratch files.
//!
//! ```text
//!  device ─▶ switch ─▶ filter ─▶ disk         NBD ─▶ view ─▶ filter
//!                        └─▶ scratch ─▶ window ─▶ unlinked file
//! ```
//!
//! Each `switch` first points at its disk. One `blockdev-reopen` points all of them at their
//! filters, which is the instant of the backup. The new bitmap starts before that instant and the
//! old one is copied after it, so both cover at least the writes that they must.
//!
//! `window` bounds the scratch file even while no daemon runs. A failed or slow copy breaks the
//! view, never the guest's write. A `blockdev-backup` job cannot do that before QEMU 10.1.

use std::os::fd::AsFd;

use futures::FutureExt;
use novacron_driver::backup::{CaptureDisk, DirtyBitmap, DiskExport, NbdExport};
use novacron_model::Result;
use novacron_model::storage::volume::DiskFormat;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::fill::{FILL_PREFIX, POLL_INTERVAL};
use crate::failure::is_nbd_server_gone;
use crate::guest::Guest;
use crate::qmp::items;
use crate::run_dir::io_failed;

pub(super) const SOCKET: &str = "backup.sock";
const HELPER_PREFIX: &str = "backup-";
/// The disabled copy of the base bitmap; NBD cannot export one that still changes.
const EXPORTED_BITMAP: &str = "novacron-export";
/// How long a guest's write may wait for the scratch file, in seconds.
const COPY_TIMEOUT: u32 = 5;

/// The name of a helper node of a disk's node. QEMU allows 31 characters.
pub(crate) fn helper(role: &str, disk: &str) -> String {
    let hash = Sha256::digest(disk);
    format!(
        "{HELPER_PREFIX}{role}-{:08x}",
        u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
    )
}

fn switch_options(disk: &str, target: &str) -> Value {
    let name = helper("switch", disk);
    json!({"driver": "raw", "node-name": name, "file": target, "discard": "unmap"})
}

/// The options that point a disk's switch node straight at the disk.
fn filter_bypass_options(disk: &str) -> Value {
    switch_options(disk, disk)
}

impl Guest {
    /// All named bitmaps, each with its node's name.
    pub(crate) async fn dirty_bitmaps(&self) -> Result<Vec<(String, DirtyBitmap)>> {
        let mut all = Vec::new();
        for node in self.block_nodes().await? {
            let Some(node_name) = node["node-name"].as_str() else { continue };
            for bitmap in items(&node["dirty-bitmaps"]) {
                let Some(name) = bitmap["name"].as_str() else { continue };
                let consistent = bitmap["inconsistent"] != true && bitmap["recording"] == true;
                all.push((node_name.to_owned(), DirtyBitmap { name: name.to_owned(), consistent }));
            }
        }
        Ok(all)
    }

    pub(super) async fn remove_bitmap(&self, node: &str, name: &str) -> Result<()> {
        self.call("block-dirty-bitmap-remove", json!({"node": node, "name": name})).await.map(drop)
    }

    /// Removes the bitmaps that a crash left inconsistent, which block resizes and migrations.
    /// Returns whether any bitmap remains.
    pub(crate) async fn remove_inconsistent_bitmaps(&self) -> Result<bool> {
        let mut any_left = false;
        for (node, bitmap) in self.dirty_bitmaps().await? {
            if bitmap.consistent || bitmap.name == EXPORTED_BITMAP {
                any_left = true;
            } else {
                self.remove_bitmap(&node, &bitmap.name).await?;
                tracing::info!(
                    uid = %self.handle.uid,
                    block_node = %node,
                    bitmap = %bitmap.name,
                    "removed an inconsistent dirty bitmap"
                );
            }
        }
        Ok(any_left)
    }

    /// Adds a disk's new bitmap, switch and filter. The disk must have its scratch image.
    pub(super) async fn prepare_capture(
        &self,
        node: &str,
        disk: &CaptureDisk,
        new_bitmap: &str,
    ) -> Result<()> {
        let persistent = disk.layers.format == DiskFormat::Qcow2;
        let bitmap = json!({"node": node, "name": new_bitmap, "persistent": persistent});
        self.call("block-dirty-bitmap-add", bitmap).await?;

        self.call("blockdev-add", filter_bypass_options(node)).await?;
        self.redirect_device(node, &helper("switch", node)).await?;

        let filter = json!({
            "driver": "copy-before-write", "node-name": helper("filter", node), "file": node,
            "target": helper("scratch", node), "discard": "unmap",
            "on-cbw-error": "break-snapshot", "cbw-timeout": COPY_TIMEOUT,
        });
        self.call("blockdev-add", filter).await.map(drop)
    }

    /// Connects the device that uses node `from`, if there is one, to node `to`.
    async fn redirect_device(&self, from: &str, to: &str) -> Result<()> {
        let blocks = self.call("query-block", Value::Null).await?;
        let Some(block) = items(&blocks).find(|block| block["inserted"]["node-name"] == from)
        else {
            return Ok(());
        };

        let change = json!({"path": block["qdev"], "property": "drive", "value": to});
        self.call("qom-set", change).await.map(drop)
    }

    pub(super) async fn node_names(&self) -> Result<Vec<String>> {
        let nodes = self.block_nodes().await?;
        Ok(nodes.iter().filter_map(|node| node["node-name"].as_str().map(str::to_owned)).collect())
    }

    /// Points all switches at their filters in one command, so that the disks' views are from the
    /// same instant.
    pub(super) async fn start_capture(&self) -> Result<()> {
        let names = self.node_names().await?;
        let prepared = names.iter().filter(|node| names.contains(&helper("filter", node)));
        let options: Vec<Value> =
            prepared.map(|node| switch_options(node, &helper("filter", node))).collect();
        if options.is_empty() {
            return Ok(());
        }

        tracing::debug!(
            uid = %self.handle.uid,
            disks = options.len(),
            "starting copy-before-write"
        );
        self.call("blockdev-reopen", json!({"options": options})).await.map(drop)
    }

    /// Exports a disk over NBD twice: as it was at the backup's point in time (`view`), and as it
    /// is now (`current`). The view's block status cannot tell holes from the data of a backing
    /// image, so the backup skips a range only if it is also zero in `current`.
    ///
    /// `release` removes the exports and helper nodes, also after an error, so the returned `close`
    /// has nothing to do.
    pub(super) async fn export_capture(
        &self,
        node: &str,
        disk: &CaptureDisk,
    ) -> Result<DiskExport> {
        // The view reads through the disk's copy-before-write filter, which preserves the old data.
        let view = helper("view", node);
        let options = json!({
            "driver": "snapshot-access", "node-name": view, "file": helper("filter", node),
            "discard": "unmap",
        });
        self.call("blockdev-add", options).await?;

        // The base bitmap has the changes since the previous backup. NBD cannot export it while it
        // still records writes, so the view gets a disabled copy. Writes that are newer than the
        // view only make the backup read more.
        let mut bitmaps = Vec::new();
        if let Some(base) = &disk.base_bitmap {
            let add = json!({"node": node, "name": EXPORTED_BITMAP, "disabled": true});
            self.call("block-dirty-bitmap-add", add).await?;
            let merge = json!({"node": node, "target": EXPORTED_BITMAP, "bitmaps": [base]});
            self.call("block-dirty-bitmap-merge", merge).await?;
            bitmaps.push(json!({"node": node, "name": EXPORTED_BITMAP}));
        }

        // The backup trims the ranges that it no longer needs, so that they take no scratch space.
        // NBD trims only a writable export, but the view itself refuses writes.
        let options = json!({"bitmaps": bitmaps, "writable": true});
        Ok(DiskExport {
            view: self.export_node(&view, view.clone(), options).await?,
            bitmap: disk.base_bitmap.as_ref().map(|_| EXPORTED_BITMAP.to_owned()),
            current: Some(self.export_node(node, helper("current", node), json!({})).await?),
            close: futures::future::ready(()).boxed(),
        })
    }

    /// Exports a block node over NBD, and connects to it. `options` are those of `block-export-add`.
    pub(super) async fn export_node(
        &self,
        node: &str,
        name: String,
        mut options: Value,
    ) -> Result<NbdExport> {
        // The first export starts the NBD server for backups, and the socket file records that.
        // `stop_backup_server` removes the file, also after a failed start.
        if !self.run.has(SOCKET) {
            // QEMU has only one NBD server. A guest that was migrated here while paused still runs
            // the one that received its disks.
            self.stop_nbd_server().await?;
            let socket = self.run.listen(SOCKET)?;
            let fd_name = self.pass_socket("backup", socket.as_fd()).await?;
            let address = json!({"type": "fd", "data": {"str": fd_name}});
            self.call_on_socket(&fd_name, "nbd-server-start", json!({"addr": address})).await?;
        }

        options["type"] = json!("nbd");
        options["id"] = json!(name);
        options["name"] = json!(name);
        options["node-name"] = json!(node);
        self.call("block-export-add", options).await?;
        tracing::debug!(
            uid = %self.handle.uid,
            export = %name,
            block_node = node,
            "added an NBD export"
        );
        self.connect_export(name).await
    }

    pub(super) async fn connect_export(&self, name: String) -> Result<NbdExport> {
        let stream = self.run.connect(SOCKET).await;
        let stream = stream.map_err(|error| io_failed("connect in", self.run.path(), &error))?;
        Ok(NbdExport { stream: Box::new(stream), name })
    }

    pub(super) async fn stop_backup_server(&self) -> Result<()> {
        if self.run.has(SOCKET) {
            match self.call("nbd-server-stop", Value::Null).await {
                Err(error) if !is_nbd_server_gone(&error) => return Err(error),
                _ => self.run.remove_socket(SOCKET)?,
            }
        }
        Ok(())
    }

    pub(super) async fn export_ids(&self) -> Result<Vec<String>> {
        let exports = self.call("query-block-exports", Value::Null).await?;
        Ok(items(&exports).filter_map(|export| export["id"].as_str().map(str::to_owned)).collect())
    }

    /// Also stops the NBD server, unless an instant restore fills a disk through it.
    pub(super) async fn remove_capture_exports(&self) -> Result<()> {
        let exports = self.export_ids().await?;
        if !exports.iter().any(|id| id.starts_with(FILL_PREFIX)) {
            return self.stop_backup_server().await;
        }

        for id in exports.iter().filter(|id| id.starts_with(HELPER_PREFIX)) {
            self.call("block-export-del", json!({"id": id, "mode": "hard"})).await?;
        }
        Ok(())
    }

    /// Removes whatever exists of a capture's helper nodes and bitmap copies, and frees its scratch
    /// space. The caller must have removed the capture's exports.
    ///
    /// During a capture, the guest's device writes to `switch`, a pass-through node that can be
    /// pointed at another child, and from there through the copy-before-write `filter` to the disk.
    pub(super) async fn release_capture(&self) -> Result<()> {
        // A removed export holds its node until its last request has ended.
        while self.export_ids().await?.iter().any(|id| id.starts_with(HELPER_PREFIX)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        // Any node may be a captured disk. Its helper nodes are named after it and their role.
        let names = self.node_names().await?;
        for node in &names {
            // QEMU deletes only unused nodes, so each role comes before those that it uses. `view`
            // is what the backup reads. The last three are the layers of the scratch image, where
            // the filter saves overwritten data.
            for role in ["view", "switch", "filter", "scratch", "window", "file"] {
                let name = helper(role, node);
                if !names.contains(&name) {
                    continue;
                }
                if role == "switch" {
                    // A filter that is in use blocks all other writers of the disk. So the switch
                    // node first bypasses the filter, and then the guest's device returns to the
                    // disk's own node.
                    let options = [filter_bypass_options(node)];
                    self.call("blockdev-reopen", json!({"options": options})).await?;
                    self.redirect_device(&name, node).await?;
                }
                self.delete_block(&name).await?;
            }
        }

        for (node, bitmap) in self.dirty_bitmaps().await? {
            if bitmap.name == EXPORTED_BITMAP {
                self.remove_bitmap(&node, &bitmap.name).await?;
            }
        }

        // Dropping the claim leaves its reserved disk space to other backups, and stops the task
        // that grows the scratch images.
        self.scratch_claim.lock().take();
        Ok(())
    }
}
