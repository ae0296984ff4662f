//! Combines the SCSI paths to a LUN with the host's `multipathd`, whose settings stay the operator's.

use std::path::Path;

use novacron_model::{Error, Result};

use super::{Disk, entries, run, settle_udev};
use crate::san::mapping::dmsetup;

const PACKAGE: &str = "multipath-tools";

pub(super) fn is_map(disk: &Disk) -> bool {
    disk.attribute("dm/uuid").starts_with("mpath-")
}

/// The LUN's worldwide identifier; empty for a device that has none.
pub(super) fn wwid(disk: &Disk) -> String {
    disk.attribute("device/wwid")
}

pub(super) fn has_other_paths(disk: &Disk) -> bool {
    let own = wwid(disk);
    let others = entries(Path::new("/sys/block"), "sd");
    let is_same = |other: Disk| other != *disk && wwid(&other) == own;
    !own.is_empty() && others.iter().map(|path| Disk::from_path(path)).any(is_same)
}

/// Returns the multipath device (map) that contains the SCSI disk `path`. A missing map is created
/// if `needs_map` is set, once udev has handled its pending events. Without a map or the need for
/// one, the result is `path` itself.
pub(super) async fn resolve(path: &Disk, needs_map: bool) -> Result<Disk> {
    let find_map = || path.related("holders").into_iter().find(is_map);
    if let Some(map) = find_map() {
        return Ok(map);
    }
    if !needs_map {
        return Ok(path.clone());
    }

    let node = path.node().display().to_string();
    settle_udev().await?;

    // Debian's multipathd takes only the LUNs that have been registered.
    run(PACKAGE, &["multipath", "-a", &node]).await?;
    let create_result = run(PACKAGE, &["multipath", &node]).await;

    // The map counts even if the command has failed, because multipathd creates maps too.
    if let Some(map) = find_map() {
        tracing::info!(path = node, map = map.0, "registered a LUN with multipath");
        return Ok(map);
    }

    let reason = match create_result {
        Ok(_) => String::new(),
        Err(error) => format!(": {}", error.message),
    };
    Err(Error::unavailable(format!("multipath has created no device for {node}{reason}"))
        .hint("check that multipathd runs, and that its blacklist allows the LUN"))
}

/// The paths of a map through which the kernel sends no I/O.
pub(super) async fn failed_paths(map: &Disk) -> Vec<Disk> {
    if !is_map(map) {
        return Vec::new();
    }

    // The status has `MAJOR:MINOR F` for each failed path.
    let status =
        dmsetup(&["status", "--noflush", &map.attribute("dm/name")]).await.unwrap_or_default();
    let words: Vec<&str> = status.split_whitespace().collect();
    let has_failed =
        |path: &Disk| words.windows(2).any(|pair| pair == [&path.attribute("dev"), "F"]);
    map.related("slaves").into_iter().filter(has_failed).collect()
}

pub(super) async fn resize(map: &Disk) -> Result<()> {
    run(PACKAGE, &["multipathd", "resize", "map", &map.attribute("dm/name")]).await.map(drop)
}

/// Removes a map and its partition mappings. Fails if one of them is open.
pub(super) async fn remove_map(map: &Disk) -> Result<()> {
    run(PACKAGE, &["multipath", "-f", &map.attribute("dm/name")]).await.map(drop)
}
