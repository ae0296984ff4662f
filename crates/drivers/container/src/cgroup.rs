//! Reads a container's resource usage from its cgroups (v1 or v2) and its network namespace.

use std::fs;
use std::path::Path;
use std::time::Duration;

use novacron_model::Bytes;
use novacron_model::monitoring::metrics::{Counters, DiskCounters, NetworkCounters};

pub(crate) fn counters(pid: u32) -> Counters {
    let read = |file: &str| fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let membership = read("cgroup").unwrap_or_default();
    let network = read("net/dev").as_deref().map(network_counters);
    Counters { network, ..Groups { root: Path::new("/sys/fs/cgroup"), membership }.counters() }
}

struct Groups<'a> {
    root: &'a Path,
    /// The content of `/proc/PID/cgroup`.
    membership: String,
}

impl Groups<'_> {
    /// Reads a file of a v1 controller, or with an empty name, of the unified hierarchy.
    fn read(&self, controller: &str, file: &str) -> Option<String> {
        let path = self.membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        })?;
        fs::read_to_string(self.root.join(controller).join(path).join(file)).ok()
    }

    fn number(&self, controller: &str, file: &str) -> Option<u64> {
        self.read(controller, file)?.trim().parse().ok()
    }

    fn field(&self, controller: &str, file: &str, name: &str) -> Option<u64> {
        let text = self.read(controller, file)?;
        text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    fn counters(&self) -> Counters {
        let cpu = self.number("cpuacct", "cpuacct.usage").map(Duration::from_nanos);
        let cpu =
            cpu.or_else(|| self.field("", "cpu.stat", "usage_usec").map(Duration::from_micros));

        let memory = self
            .working_set("memory", "memory.usage_in_bytes", "total_inactive_file")
            .or_else(|| self.working_set("", "memory.current", "inactive_file"));

        Counters { cpu, memory, disk: self.disk(), network: None }
    }

    /// The memory in use, without the page cache that the kernel would drop first.
    fn working_set(&self, controller: &str, usage: &str, inactive: &str) -> Option<Bytes> {
        let inactive = self.field(controller, "memory.stat", inactive).unwrap_or_default();
        Some(Bytes(self.number(controller, usage)?.saturating_sub(inactive)))
    }

    fn disk(&self) -> Option<DiskCounters> {
        if let Some(text) = self.read("", "io.stat") {
            let [read, written, reads, writes] =
                ["rbytes=", "wbytes=", "rios=", "wios="].map(|key| sum_after(&text, key));
            return Some(DiskCounters { read, written, reads, writes });
        }

        let totals = |file: &str| {
            let text = self.read("blkio", file)?;
            Some((sum_after(&text, " Read "), sum_after(&text, " Write ")))
        };
        let (read, written) = totals("blkio.throttle.io_service_bytes")?;
        let (reads, writes) = totals("blkio.throttle.io_serviced")?;
        Some(DiskCounters { read, written, reads, writes })
    }
}

/// The sum of the numbers that follow `key`.
fn sum_after(text: &str, key: &str) -> u64 {
    let numbers = text.split(key).skip(1).filter_map(|rest| rest.split_whitespace().next());
    numbers.filter_map(|number| number.parse::<u64>().ok()).sum()
}

fn network_counters(table: &str) -> NetworkCounters {
    let mut total = NetworkCounters::default();
    let links = table.lines().filter_map(|line| line.split_once(':'));
    for (_, fields) in links.filter(|(name, _)| name.trim() != "lo") {
        let field = |n: usize| fields.split_whitespace().nth(n)?.parse::<u64>().ok();
        total.received += field(0).unwrap_or_default();
        total.sent += field(8).unwrap_or_default();
    }
    total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unified_hierarchy_is_read() {
        let root = tempfile::tempdir().unwrap();
        let group = root.path().join("novacron/web");
        fs::create_dir_all(&group).unwrap();
        for (file, text) in [
            ("cpu.stat", "usage_usec 1500\nuser_usec 7\n"),
            ("memory.current", "1000\n"),
            ("memory.stat", "anon 1\ninactive_file 300\n"),
            ("io.stat", "8:0 rbytes=1 wbytes=2 rios=3 wios=4\n7:0 rbytes=10 wbytes=0 rios=1\n"),
        ] {
            fs::write(group.join(file), text).unwrap();
        }
        let membership = "0::/novacron/web\n".to_owned();
        let found = Groups { root: root.path(), membership }.counters();
        assert_eq!(found.cpu, Some(Duration::from_micros(1500)));
        assert_eq!(found.memory, Some(Bytes(700)));
        assert_eq!(found.disk, Some(DiskCounters { read: 11, written: 2, reads: 4, writes: 4 }));
    }

    #[test]
    fn loopback_traffic_is_not_counted() {
        let table = "face |bytes\n  lo: 9 0 0 0 0 0 0 0 9 0\neth0: 5 1 0 0 0 0 0 0 7 1\n";
        assert_eq!(network_counters(table), NetworkCounters { received: 5, sent: 7 });
    }
}
