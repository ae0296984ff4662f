//! Point-in-time views of a live guest's disks, by copy-before-write to scratch files.
//!
//! ```text
//!  device ─▶ switch ─▶ filter ─▶ disk         NBD ─▶ view ─▶ filter
//!                        └─▶ scratch ─▶ window ─▶ unlinked file
//! ```
//!
//! Each `switch` first points at its disk. One `blockdev-reopen` points all of them at their
//! filters, which is the instant of the capture. The new bitmap starts before that instant and the
//! old one is copied after it, so both cover at least the writes that they must.
//!
//! `window` bounds the scratch file even while no daemon runs. A failed or slow copy breaks the
//! view, never the guest's write. A `blockdev-backup` job cannot do that before QEMU 10.1.
//!
//! A replication's nodes have the backup's switch in place of the disk, whether or not a backup
//! runs. Either capture can thus begin and end while the other one continues:
//!
//! ```text
//!  device ─▶ replication's switch ─▶ filter ─▶ backup's switch ─▶ filter ─▶ disk
//! ```

use std::sync::Arc;

use futures::FutureExt;
use novacron_driver::backup::CapturePurpose::{self, Backup, Replication};
use novacron_driver::backup::{CaptureDisk, DiskExport};
use novacron_model::Result;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::bitmaps::exported_name;
use crate::guest::Guest;
use crate::qmp::items;
use crate::zero_filter;

/// How long a guest's write may wait for the scratch file, in seconds. QEMU before 9.1 keeps
/// it as nanoseconds in 32 bits, where more would overflow.
const COPY_TIMEOUT: u32 = 4;

/// The start of the names of a capture's nodes and exports.
pub(super) fn prefix(purpose: CapturePurpose) -> &'static str {
    match purpose {
        Backup => "backup-",
        Replication => "replication-",
    }
}

/// The name of a helper node of a disk's node. QEMU allows 31 characters.
pub(crate) fn helper(purpose: CapturePurpose, role: &str, disk: &str) -> String {
    let hash = Sha256::digest(disk);
    let suffix = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    format!("{}{role}-{suffix:08x}", prefix(purpose))
}

/// The node on which a capture's switch and filter are built. `names` lists the guest's nodes.
fn node_below(purpose: CapturePurpose, disk: &str, names: &[String]) -> String {
    match purpose {
        Backup => zero_filter::top_node(disk, names),
        Replication => helper(Backup, "switch", disk),
    }
}

fn switch_options(purpose: CapturePurpose, disk: &str, target: &str) -> Value {
    let name = helper(purpose, "switch", disk);
    json!({"driver": "raw", "node-name": name, "file": target, "discard": "unmap"})
}

/// The options that point a disk's switch node past its filter.
fn filter_bypass_options(purpose: CapturePurpose, disk: &str, names: &[String]) -> Value {
    switch_options(purpose, disk, &node_below(purpose, disk, names))
}

impl Guest {
    /// Adds a disk's switch and filter. The disk must have its scratch image.
    pub(super) async fn prepare_capture(&self, node: &str, purpose: CapturePurpose) -> Result<()> {
        let names = self.node_names().await?;
        if !names.contains(&helper(Backup, "switch", node)) {
            self.call("blockdev-add", filter_bypass_options(Backup, node, &names)).await?;
        }
        if purpose == Replication {
            self.call("blockdev-add", filter_bypass_options(Replication, node, &names)).await?;
        }

        // The device stays where it is if it uses the replication's switch already.
        let below = [node_below(Backup, node, &names), node_below(purpose, node, &names)];
        self.redirect_device(&below, &helper(purpose, "switch", node)).await?;

        let filter = json!({
            "driver": "copy-before-write", "node-name": helper(purpose, "filter", node),
            "file": node_below(purpose, node, &names), "target": helper(purpose, "scratch", node),
            "discard": "unmap", "on-cbw-error": "break-snapshot", "cbw-timeout": COPY_TIMEOUT,
        });
        self.call("blockdev-add", filter).await.map(drop)
    }

    /// Connects the device that uses one of the nodes `from`, if there is one, to node `to`.
    async fn redirect_device(&self, from: &[String], to: &str) -> Result<()> {
        let blocks = self.call("query-block", Value::Null).await?;
        let is_moved =
            |block: &&Value| from.iter().any(|node| block["inserted"]["node-name"] == *node);
        let Some(block) = items(&blocks).find(is_moved) else { return Ok(()) };

        let change = json!({"path": block["qdev"], "property": "drive", "value": to});
        self.call("qom-set", change).await.map(drop)
    }

    /// Points all switches at their filters in one command, so that the disks' views are from the
    /// same instant.
    pub(super) async fn start_capture(&self, purpose: CapturePurpose) -> Result<()> {
        let names = self.node_names().await?;
        let mut options = Vec::new();
        for node in &names {
            let filter = helper(purpose, "filter", node);
            if names.contains(&filter) {
                options.push(switch_options(purpose, node, &filter));
            }
        }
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

    /// Exports a disk over NBD twice: as it was at the capture's point in time (`view`), and as it
    /// is now (`current`). The view's block status cannot tell holes from the data of a backing
    /// image, so the reader skips a range only if it is also zero in `current`.
    ///
    /// `release` removes the exports and helper nodes, also after an error, so the returned `close`
    /// has nothing to do.
    pub(super) async fn export_capture(
        self: &Arc<Self>,
        node: &str,
        purpose: CapturePurpose,
        disk: &CaptureDisk,
    ) -> Result<DiskExport> {
        // The view reads through the disk's copy-before-write filter, which preserves the old data.
        let view_name = helper(purpose, "view", node);
        let options = json!({
            "driver": "snapshot-access", "node-name": view_name,
            "file": helper(purpose, "filter", node), "discard": "unmap",
        });
        self.call("blockdev-add", options).await?;

        // The base bitmap has the changes since the previous capture. NBD cannot export it while it
        // still records writes, so the view gets a disabled copy. Writes that are newer than the
        // view only make the reader read more.
        let mut bitmaps = Vec::new();
        if let Some(base) = &disk.base_bitmap {
            self.copy_bitmap_for_export(node, purpose, disk.size, base).await?;
            bitmaps.push(json!({"node": node, "name": exported_name(purpose)}));
        }

        // The reader trims the ranges that it no longer needs, so that they take no scratch space.
        // NBD trims only a writable export, but the view itself refuses writes.
        let options = json!({"bitmaps": bitmaps, "writable": true});
        let view = self.export_node(&view_name, view_name.clone(), options).await?;
        let changes = disk.base_bitmap.is_some().then(|| self.existing_export(view_name));
        let current = self.export_node(node, helper(purpose, "current", node), json!({})).await?;

        Ok(DiskExport {
            view,
            bitmap: disk.base_bitmap.as_ref().map(|_| exported_name(purpose).to_owned()),
            changes,
            current: Some(current),
            close: futures::future::ready(()).boxed(),
        })
    }

    /// Removes whatever exists of a capture's helper nodes and bitmap copies, and frees its scratch
    /// space. The caller must have removed the capture's exports.
    pub(super) async fn release_capture(&self, purpose: CapturePurpose) -> Result<()> {
        // Any node may be a captured disk. Its helper nodes are named after it and their role.
        let names = self.node_names().await?;
        for node in &names {
            self.remove_helpers(node, purpose, &names).await?;
        }

        for bitmap in self.dirty_bitmaps().await? {
            if bitmap.name == exported_name(purpose) {
                self.remove_bitmap(&bitmap.node, &bitmap.name).await?;
            }
        }

        // Dropping the claim leaves its reserved disk space to other captures, and stops the task
        // that grows the scratch images.
        self.scratch_claims.lock().remove(&purpose);
        Ok(())
    }

    /// Removes one capture's nodes from a disk. `names` lists the guest's nodes.
    async fn remove_helpers(
        &self,
        node: &str,
        purpose: CapturePurpose,
        names: &[String],
    ) -> Result<()> {
        let exists = |purpose, role| names.contains(&helper(purpose, role, node));

        // A filter that is in use blocks all other writers of the disk. So it first loses its view,
        // and the switch bypasses it before the device leaves the switch.
        if exists(purpose, "view") {
            self.delete_block(&helper(purpose, "view", node)).await?;
        }
        if exists(purpose, "switch") {
            let options = [filter_bypass_options(purpose, node, names)];
            self.call("blockdev-reopen", json!({"options": options})).await?;
        }

        // QEMU deletes only unused nodes, so each role comes before those that it uses. The last
        // three are the layers of the scratch image, where the filter saves overwritten data.
        for role in ["filter", "scratch", "window", "file"] {
            if exists(purpose, role) {
                self.delete_block(&helper(purpose, role, node)).await?;
            }
        }

        // The backup's switch stays for as long as the other capture is built on it.
        let keeps_backup_switch = match purpose {
            Backup => exists(Replication, "switch"),
            Replication => exists(Backup, "filter"),
        };
        let mut switches = Vec::new();
        if purpose == Replication {
            switches.push(helper(Replication, "switch", node));
        }
        if !keeps_backup_switch {
            switches.push(helper(Backup, "switch", node));
        }
        switches.retain(|name| names.contains(name));
        if switches.is_empty() {
            return Ok(());
        }

        let top = if keeps_backup_switch {
            helper(Backup, "switch", node)
        } else {
            zero_filter::top_node(node, names)
        };
        self.redirect_device(&switches, &top).await?;
        for name in &switches {
            self.delete_block(name).await?;
        }
        Ok(())
    }
}
