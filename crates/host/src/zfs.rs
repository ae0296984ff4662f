//! The memory of ZFS's cache, the ARC, which the kernel does not count as available.

use std::fs;
use std::path::Path;

use novacron_model::Bytes;

use crate::raid::{ZFS_STATISTICS, zfs_pools};

const LIMIT_PARAMETER: &str = "sys/module/zfs/parameters/zfs_arc_max";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArcLimits {
    min: Bytes,
    max: Bytes,
    /// The operator has chosen `max`.
    is_configured: bool,
}

impl ArcLimits {
    /// `None` on a host without an imported pool. `root` is `/`, except in tests.
    pub fn read(root: &Path) -> Option<Self> {
        if zfs_pools(root).is_ok_and(|pools| pools.is_empty()) {
            return None;
        }

        let statistics = fs::read_to_string(root.join(ZFS_STATISTICS).join("arcstats")).ok()?;
        let min = statistic(&statistics, "c_min")?;
        let max = statistic(&statistics, "c_max")?;

        // ZFS keeps its default if the parameter is out of range.
        let parameter = fs::read_to_string(root.join(LIMIT_PARAMETER)).unwrap_or_default();
        Some(Self { min, max, is_configured: parameter.trim().parse::<u64>() == Ok(max.0) })
    }

    /// The memory that guests cannot count on. The default maximum can be all but 1 GiB of the host,
    /// so without a chosen one, only the part that ZFS never gives back counts.
    pub fn reserved(self) -> Bytes {
        if self.is_configured { self.max } else { self.min }
    }

    pub fn warning(self) -> Option<String> {
        let max = self.max;
        let text = format!("ZFS's cache may take {max} from the guests; limit it with zfs_arc_max");
        (!self.is_configured).then_some(text)
    }
}

/// Each line has a name, a type and a value.
fn statistic(statistics: &str, name: &str) -> Option<Bytes> {
    let line = statistics.lines().find(|line| line.split_whitespace().next() == Some(name))?;
    line.split_whitespace().nth(2)?.parse().ok().map(Bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raid::tests::root_with;

    const STATISTICS: (&str, &str) =
        ("proc/spl/kstat/zfs/arcstats", "name  type data\nc  4  500\nc_min  4  100\nc_max  4  900");

    /// Source: `zfs_arc_max` in zfs(4).
    #[test]
    fn the_maximum_is_reserved_only_if_the_operator_chose_it() {
        for (parameter, reserved) in [("900", 900), ("0", 100), ("50", 100)] {
            let pool = ("proc/spl/kstat/zfs/tank/state", "ONLINE");
            let root = root_with(&[STATISTICS, pool, (LIMIT_PARAMETER, parameter)]);

            let limits = ArcLimits::read(root.path()).unwrap();
            assert_eq!(limits.reserved(), Bytes(reserved));
            assert_eq!(limits.warning().is_none(), parameter == "900");
        }
    }

    #[test]
    fn a_loaded_module_without_a_pool_reserves_nothing() {
        assert_eq!(ArcLimits::read(root_with(&[STATISTICS]).path()), None);
    }
}
