//! Removes the devices that `kpartx` creates for the partitions of a multipath LUN. They claim the
//! LUN, so nothing else can open it exclusively.

use std::path::Path;

use novacron_model::{Error, Result};

use super::{Disk, settle_udev};
use crate::san::mapping::dmsetup;

/// Removes this host's device-mapper devices for the partitions of a LUN. Writes nothing to the
/// LUN. If a partition is in use, it fails with a conflict before it removes any. After a later
/// error, some may have been removed.
pub(in crate::san) async fn unmap(device: &Path) -> Result<()> {
    let mut partitions = Disk::from_path(device).related("holders");
    partitions.retain(is_partition);
    if partitions.is_empty() {
        return Ok(());
    }

    // udev opens each new partition to probe it.
    settle_udev().await?;
    let names: Vec<String> = partitions.iter().map(|disk| disk.attribute("dm/name")).collect();
    for name in &names {
        let open_count = dmsetup(&["info", "-c", "--noheadings", "-o", "open", name]).await?;
        if open_count.trim() != "0" {
            let message = format!("the LUN's partition /dev/mapper/{name} is in use");
            return Err(Error::conflict(message).hint("see `lsblk`, and unmount or deactivate it"));
        }
    }

    // The kernel refuses to remove one that has been opened since.
    for name in &names {
        dmsetup(&["remove", name]).await?;
        tracing::info!(device = name, "unmapped a partition of a SAN pool's LUN");
    }
    Ok(())
}

/// `kpartx/devmapper.c` in multipath-tools puts `partN-` before the UUID of the map.
fn is_partition(disk: &Disk) -> bool {
    let uuid = disk.attribute("dm/uuid");
    uuid.starts_with("part") && uuid.contains("-mpath-")
}
