//! The host's resource usage since boot: CPU time, memory, and physical disk and network I/O.
//!
//! Reads only `/proc` and `/sys` (proc(5)); values that cannot be read are absent. The agent
//! computes rates, and the hypervisor reports per-guest usage.

use std::fs;
use std::path::Path;
use std::time::Duration;

use novacron_model::monitoring::details::HostDetails;
use novacron_model::monitoring::metrics::{Counters, DiskCounters, NetworkCounters};
use novacron_model::units::Bytes;

/// The sector size used by `/proc/diskstats`, regardless of the disk's own.
const SECTOR: u64 = 512;

/// A source of host-wide usage counters: this host or a simulated one.
pub trait Load: Send + Sync + 'static {
    fn totals(&self) -> Counters;

    /// Steal time, load and pressure; unknown by default.
    fn details(&self) -> HostDetails {
        HostDetails::default()
    }
}

/// This machine.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostLoad;

impl Load for HostLoad {
    fn totals(&self) -> Counters {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        Counters {
            cpu: busy(&read("/proc/stat")),
            memory: memory(&read("/proc/meminfo")),
            disk: disks(&read("/proc/diskstats"), is_device("/sys/block")),
            network: network(
                &read("/proc/net/dev"),
                &read("/proc/net/route"),
                is_device("/sys/class/net"),
            ),
        }
    }

    fn details(&self) -> HostDetails {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let pressure =
            |resource| Some((resource, stalled(&read(&format!("/proc/pressure/{resource}")))?));
        let steal =
            read("/proc/stat").split_whitespace().nth(8).and_then(|field| field.parse().ok());

        HostDetails {
            steal: steal.map(ticks),
            load: read("/proc/loadavg").split(' ').next().and_then(|load| load.parse().ok()),
            pressure: ["cpu", "memory", "io"].into_iter().filter_map(pressure).collect(),
        }
    }
}

/// Parses the first line of a pressure file: `some avg10=0.00 … total=MICROSECONDS`.
fn stalled(pressure: &str) -> Option<Duration> {
    let (_, total) = pressure.lines().next()?.strip_prefix("some ")?.split_once("total=")?;
    total.parse().ok().map(Duration::from_micros)
}

/// Converts the clock ticks in which `/proc` counts CPU time.
pub fn ticks(count: u64) -> Duration {
    let per_second = rustix::param::clock_ticks_per_second().max(1);
    Duration::from_millis(count.saturating_mul(1000) / per_second)
}

/// Returns a test for whether an entry of this sysfs class is real or virtual hardware, rather than
/// a partition, loop device, bridge or tap.
fn is_device(class: &'static str) -> impl Fn(&str) -> bool {
    move |name| Path::new(class).join(name.replace('/', "!")).join("device").exists()
}

/// Busy CPU time from the first line of `/proc/stat`: user, nice, system, idle, iowait, irq,
/// softirq, steal, … Guest time is included in user; steal time is not this host's usage.
fn busy(stat: &str) -> Option<Duration> {
    let line = stat.lines().next()?.strip_prefix("cpu ")?;
    let mut fields = line.split_whitespace();
    let mut next = || fields.next()?.parse::<u64>().ok();

    let user = next()?;
    let nice = next()?;
    let system = next()?;
    let _idle = next()?;
    let _iowait = next()?;
    let interrupts = next().unwrap_or(0) + next().unwrap_or(0);
    Some(ticks(user + nice + system + interrupts))
}

fn memory(meminfo: &str) -> Option<Bytes> {
    let kib = |name: &str| {
        let line = meminfo.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
        line.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    Some(Bytes(kib("MemTotal")?.checked_sub(kib("MemAvailable")?)? * Bytes::KIB))
}

/// Fields after the name: reads, merged, sectors, time; writes, merged, sectors.
fn disks(diskstats: &str, is_device: impl Fn(&str) -> bool) -> Option<DiskCounters> {
    let disk = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
        let is_hardware = is_device(fields.get(2)?);
        let totals = DiskCounters {
            reads: number(3)?,
            read: number(5)?.saturating_mul(SECTOR),
            writes: number(7)?,
            written: number(9)?.saturating_mul(SECTOR),
        };
        is_hardware.then_some(totals)
    };

    diskstats.lines().filter_map(disk).reduce(|sum, disk| DiskCounters {
        read: sum.read + disk.read,
        written: sum.written + disk.written,
        reads: sum.reads + disk.reads,
        writes: sum.writes + disk.writes,
    })
}

/// Sums the traffic of hardware interfaces. A container has none, so its default-route interfaces
/// are used.
fn network(dev: &str, route: &str, is_device: impl Fn(&str) -> bool) -> Option<NetworkCounters> {
    let interfaces: Vec<(&str, NetworkCounters)> = dev.lines().filter_map(interface).collect();
    let sum = |wanted: &dyn Fn(&str) -> bool| {
        let wanted = interfaces.iter().filter(|(name, _)| wanted(name)).map(|(_, totals)| *totals);
        wanted.reduce(|sum, totals| NetworkCounters {
            received: sum.received + totals.received,
            sent: sum.sent + totals.sent,
        })
    };
    sum(&is_device).or_else(|| sum(&|name| has_default_route(route, name)))
}

/// Parses a line of `/proc/net/dev`: `eth0: bytes packets … (eight receive fields), bytes …`.
fn interface(line: &str) -> Option<(&str, NetworkCounters)> {
    let (name, counters) = line.split_once(':')?;
    let mut counters = counters.split_whitespace().map(str::parse::<u64>);
    let received = counters.next()?.ok()?;
    let sent = counters.nth(7)?.ok()?;
    Some((name.trim(), NetworkCounters { received, sent }))
}

/// Whether the default route goes over an interface.
fn has_default_route(route: &str, interface: &str) -> bool {
    route.lines().skip(1).any(|line| {
        let mut fields = line.split_whitespace();
        fields.next() == Some(interface) && fields.next() == Some("00000000")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAT: &str = "cpu  100 20 30 9000 50 6 4 77 88 0\ncpu0 1 1 1 1 1 1 1 1 1 1\n";
    const DISKS: &str = "\
        \x20  7       0 loop0 9 0 9 0 9 0 9 0 0 0 0\n\
        \x20  8       0 sda 10 1 200 5 20 2 400 6 0 1 1\n\
        \x20  8       1 sda1 10 1 200 5 20 2 400 6 0 1 1\n\
        \x20253       0 vda 1 0 8 0 2 0 16 0 0 0 0\n";
    const DEV: &str = "\
        Inter-|   Receive                                                |  Transmit\n\
        \x20face |bytes    packets errs drop fifo frame compressed multicast|bytes packets\n\
        \x20   lo: 7000 1 0 0 0 0 0 0 7000 1 0 0 0 0 0 0\n\
        \x20 eth0: 1000 2 0 0 0 0 0 0 300 3 0 0 0 0 0 0\n\
        \x20 tap0: 5000 2 0 0 0 0 0 0 500 3 0 0 0 0 0 0\n";
    const ROUTE: &str = "Iface\tDestination\tGateway\neth0\t00000000\t0102A8C0\n";

    #[test]
    fn busy_time_excludes_idle_iowait_and_steal() {
        assert_eq!(busy(STAT), Some(ticks(160)));
        assert_eq!(busy("intr 1 2 3"), None);
    }

    #[test]
    fn used_memory_excludes_available_memory() {
        let meminfo = "MemTotal:  1000 kB\nMemFree:  10 kB\nMemAvailable:  600 kB\n";
        assert_eq!(memory(meminfo), Some(Bytes(400 << 10)));
        assert_eq!(memory("MemTotal: 1000 kB\n"), None);
    }

    #[test]
    fn disk_counters_exclude_partitions_and_loop_devices() {
        let device = |name: &str| matches!(name, "sda" | "vda");
        let sum = DiskCounters { read: 208 * 512, written: 416 * 512, reads: 11, writes: 22 };
        assert_eq!(disks(DISKS, device), Some(sum));
        assert_eq!(disks(DISKS, |_| false), None);
    }

    #[test]
    fn network_counters_exclude_taps_and_loopback() {
        let eth0 = Some(NetworkCounters { received: 1000, sent: 300 });
        assert_eq!(network(DEV, "", |name| name == "eth0"), eth0);
        assert_eq!(network(DEV, ROUTE, |_| false), eth0, "in a container");
        assert_eq!(network(DEV, "", |_| false), None);
    }

    #[test]
    fn host_counters_are_nonzero() {
        let totals = HostLoad.totals();
        assert!(totals.cpu.is_some_and(|cpu| !cpu.is_zero()), "{totals:?}");
        assert!(totals.memory.is_some_and(|memory| memory.0 > 0), "{totals:?}");
    }
}
