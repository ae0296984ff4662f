//! The dirty bitmaps of replication.
//!
//! `novacron-replication/PASS/DISK` records all writes since that pass's capture. The disk's name is
//! part of it, because the standby knows a disk by its name, and a volume can be attached under
//! another one.

use std::collections::BTreeMap;

use novacron_driver::Handle;
use novacron_driver::backup::{Backups, DiskLayers};
use novacron_model::{Bytes, Result};
use uuid::Uuid;

const PREFIX: &str = "novacron-replication/";

pub(super) fn name(pass: Uuid, disk: &str) -> String {
    format!("{PREFIX}{pass}/{disk}")
}

/// Removes the disk's bitmaps of all other passes. Returns those of `needed` that have missed no
/// write, each with whether it is known to be empty.
pub(super) async fn retain(
    driver: &dyn Backups,
    handle: Option<&Handle>,
    disk: &str,
    layers: &DiskLayers,
    needed: &[Uuid],
) -> Result<BTreeMap<Uuid, bool>> {
    let mut usable = BTreeMap::new();
    for bitmap in driver.bitmaps(handle, layers).await? {
        if !bitmap.name.starts_with(PREFIX) {
            continue;
        }

        match needed.iter().find(|pass| bitmap.name == name(**pass, disk)) {
            Some(pass) if bitmap.consistent => {
                usable.insert(*pass, bitmap.dirty == Some(Bytes(0)));
            }
            _ => driver.remove_bitmap(handle, layers, &bitmap.name).await?,
        }
    }
    Ok(usable)
}
