//! Reads NUMA cells from `/sys/devices/system/node` (kernel ABI/stable/sysfs-devices-node).

use std::fs;
use std::path::Path;

use novacron_model::CpuSet;
use novacron_model::cluster::node::Cell;
use novacron_model::units::Bytes;

/// Lists the cells under the sysfs root `sys`, sorted by number, each with its `usable` CPUs. Empty
/// if the kernel reports none.
pub fn cells(sys: &Path, usable: &CpuSet) -> Vec<Cell> {
    let listed = fs::read_dir(sys.join("devices/system/node")).into_iter().flatten().flatten();
    let mut cells: Vec<Cell> = listed
        .filter_map(|entry| {
            let cell = entry.file_name().to_str()?.strip_prefix("node")?.parse().ok()?;
            read(cell, &entry.path(), usable)
        })
        .collect();
    cells.sort_by_key(|cell| cell.cell);
    cells
}

fn read(cell: u32, dir: &Path, usable: &CpuSet) -> Option<Cell> {
    let text = |name: &str| fs::read_to_string(dir.join(name)).ok();
    let cpus: CpuSet = text("cpulist")?.parse().ok()?;
    let distances = text("distance").unwrap_or_default();

    Some(Cell {
        cell,
        cpus: cpus.and(usable),
        memory: memory(&text("meminfo")?),
        distances: distances.split_whitespace().filter_map(|word| word.parse().ok()).collect(),
    })
}

/// `Node 0 MemTotal: 24683716 kB`
fn memory(meminfo: &str) -> Bytes {
    let total = meminfo.lines().find_map(|line| line.split_once("MemTotal:"));
    let kib = total.and_then(|(_, amount)| amount.split_whitespace().next()?.parse::<u64>().ok());
    Bytes(kib.unwrap_or(0) * Bytes::KIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(sys: &Path, name: &str, cpus: &str, kib: u64, distances: &str) {
        let dir = sys.join("devices/system/node").join(name);
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("cpulist"), format!("{cpus}\n")).unwrap();
        let number = name.trim_start_matches("node");
        let meminfo = format!("Node {number} MemTotal:   {kib} kB\nNode {number} MemFree: 1 kB\n");
        fs::write(dir.join("meminfo"), meminfo).unwrap();
        fs::write(dir.join("distance"), format!("{distances}\n")).unwrap();
    }

    #[test]
    fn cells_are_sorted_and_limited_to_usable_cpus() {
        let sys = tempfile::tempdir().unwrap();
        node(sys.path(), "node10", "", 4096, "17 28 10");
        node(sys.path(), "node1", "4-7,12-15", 2048, "21 10 28");
        node(sys.path(), "node0", "0-3,8-11", 1024, "10 21 17");
        fs::write(sys.path().join("devices/system/node/online"), "0-1,10\n").unwrap();
        let cells = cells(sys.path(), &"0-13".parse().unwrap());
        let found =
            cells.iter().map(|cell| (cell.cell, cell.cpus.to_string(), cell.memory.0 >> 20));
        let expected = [(0, "0-3,8-11", 1), (1, "4-7,12-13", 2), (10, "", 4)];
        assert_eq!(found.collect::<Vec<_>>(), expected.map(|(n, cpus, mib)| (n, cpus.into(), mib)));
        assert_eq!(cells[1].distances, [21, 10, 28]);
    }

    #[test]
    fn kernel_without_numa_has_no_cells() {
        let sys = tempfile::tempdir().unwrap();
        assert_eq!(cells(sys.path(), &CpuSet::new()), []);
    }
}
