//! The filter that keeps writes of zeros to a part of a cluster away from an affected qcow2 driver.
//!
//! ```text
//!  device ─▶ NODE_top (blkdebug) ─▶ NODE (qcow2) ─▶ NODE-file
//! ```
//!
//! Such a write does not wait for an allocating write to the same cluster, which then undoes it.
//! `blkdebug` refuses zeros below its alignment, so QEMU writes them as data, and those writes do
//! wait. Whole clusters stay thin. The guest sees no difference, and RHEL's QEMU allows the driver.
//!
//! Whatever writes to the disk must use its [top node](top_node), and so must snapshots and resizes.
//! Dirty bitmaps stay on the qcow2 node, which stores them.

use novacron_model::{Bytes, Result};
use serde_json::{Value, json};

use crate::guest::Guest;

/// Puts the filter above the options of a qcow2 node. Deleting the filter deletes that node too.
pub(super) fn wrap(mut disk: Value, cluster_size: Bytes) -> Value {
    // The qcow2 node would turn the filter's data back into a write of zeros.
    disk["detect-zeroes"] = json!("off");

    json!({
        "driver": "blkdebug",
        "node-name": filter_name(disk["node-name"].as_str().unwrap_or_default()),
        "opt-write-zero": cluster_size.0,
        "discard": "unmap",
        "detect-zeroes": "unmap",
        "image": disk,
    })
}

/// The options of the disk's own node, in options that may have the filter.
pub(super) fn disk_options(block: &mut Value) -> &mut Value {
    if block["driver"] == "blkdebug" { &mut block["image"] } else { block }
}

/// No name of a disk ends like this: serial numbers have no underscore.
fn filter_name(disk: &str) -> String {
    format!("{disk}_top")
}

/// The filter of a disk's node if it is among `names`, and otherwise that node.
pub(super) fn top_node(disk: &str, names: &[String]) -> String {
    let filter = filter_name(disk);
    if names.contains(&filter) { filter } else { disk.to_owned() }
}

impl Guest {
    /// See [`top_node`].
    pub(super) async fn top_node(&self, disk: &str) -> Result<String> {
        Ok(top_node(disk, &self.node_names().await?))
    }
}
