//! The health of md arrays and ZFS pools. It comes from the kernel's files, because `zpool` can
//! block on a pool that has failed.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use novacron_base::file::entry_names;
use serde::{Deserialize, Serialize};

/// Has a directory for each imported pool, beside files with statistics.
pub(crate) const ZFS_STATISTICS: &str = "proc/spl/kstat/zfs";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrayHealth {
    /// `/dev/md0`, or the name of a ZFS pool.
    pub name: String,
    /// What is wrong and where to look, as the end of a sentence; absent if it is healthy.
    pub problem: Option<String>,
}

/// The running md arrays and imported ZFS pools. `root` is `/`, except in tests.
pub fn read(root: &Path) -> io::Result<Vec<ArrayHealth>> {
    let mut arrays = md_arrays(root)?;
    arrays.extend(zfs_pools(root)?);
    Ok(arrays)
}

fn md_arrays(root: &Path) -> io::Result<Vec<ArrayHealth>> {
    let devices = root.join("sys/block");

    let mut arrays = Vec::new();
    for device in entry_names(&devices)? {
        let directory = devices.join(&device).join("md");
        let Some(state) = read_value(&directory.join("array_state"))? else { continue };
        // A level without redundancy has no such file.
        let missing_count = read_value(&directory.join("degraded"))?;

        let condition = match state.as_str() {
            // The container of a firmware RAID is always inactive.
            "clear" | "inactive" => continue,
            "broken" => Some("has failed"),
            _ => missing_count.is_some_and(|count| count != "0").then_some("is degraded"),
        };
        let name = format!("/dev/{device}");
        let problem = condition.map(|text| format!("{text}; see `mdadm --detail {name}`"));
        arrays.push(ArrayHealth { name, problem });
    }
    Ok(arrays)
}

pub(crate) fn zfs_pools(root: &Path) -> io::Result<Vec<ArrayHealth>> {
    let statistics = root.join(ZFS_STATISTICS);

    let mut pools = Vec::new();
    for name in entry_names(&statistics)? {
        let Some(state) = read_value(&statistics.join(&name).join("state"))? else { continue };
        let problem = match state.as_str() {
            // It is being imported or exported.
            "TRANSITIONING" => continue,
            "ONLINE" => None,
            _ => Some(format!("is {state}; see `zpool status {name}`")),
        };
        pools.push(ArrayHealth { name, problem });
    }
    Ok(pools)
}

/// `None` if there is no such file.
fn read_value(path: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text.trim().to_owned())),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn root_with(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, value) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{value}\n")).unwrap();
        }
        root
    }

    /// The problem of each array, or the name of a healthy one.
    fn summaries(files: &[(&str, &str)]) -> Vec<String> {
        let mut arrays = read(root_with(files).path()).unwrap();
        arrays.sort_by(|left, right| left.name.cmp(&right.name));
        arrays.into_iter().map(|array| array.problem.unwrap_or(array.name)).collect()
    }

    /// Sources: Linux's `Documentation/admin-guide/md.rst`, and `array_states` in `md.c`.
    #[test]
    fn an_md_array_can_be_clean_and_degraded() {
        let found = summaries(&[
            ("sys/block/sda/size", "8"),
            ("sys/block/md0/md/array_state", "active"),
            ("sys/block/md0/md/degraded", "0"),
            ("sys/block/md1/md/array_state", "clean"),
            ("sys/block/md1/md/degraded", "1"),
            ("sys/block/md2/md/array_state", "broken"),
            ("sys/block/md127/md/array_state", "inactive"),
        ]);
        let expected = [
            "/dev/md0",
            "is degraded; see `mdadm --detail /dev/md1`",
            "has failed; see `mdadm --detail /dev/md2`",
        ];
        assert_eq!(found, expected);
    }

    /// Source: `spa_state_to_name` in ZFS's `module/zfs/spa_misc.c`.
    #[test]
    fn a_zfs_pool_is_healthy_only_while_it_is_online() {
        let found = summaries(&[
            ("proc/spl/kstat/zfs/arcstats", ""),
            ("proc/spl/kstat/zfs/new/state", "TRANSITIONING"),
            ("proc/spl/kstat/zfs/rpool/state", "ONLINE"),
            ("proc/spl/kstat/zfs/tank/state", "DEGRADED"),
        ]);
        assert_eq!(found, ["rpool", "is DEGRADED; see `zpool status tank`"]);
    }

    /// As in <https://github.com/prometheus/node_exporter/issues/500> and
    /// <https://github.com/prometheus/node_exporter/issues/308>.
    #[test]
    fn a_raid0_and_a_mirror_with_a_pending_resync_are_healthy() {
        let found = summaries(&[
            ("sys/block/md0/md/array_state", "clean"),
            ("sys/block/md1/md/array_state", "read-auto"),
            ("sys/block/md1/md/degraded", "0"),
        ]);
        assert_eq!(found, ["/dev/md0", "/dev/md1"]);
    }
}
