//! Probes the host: boot id, CPUs, memory and accelerator support.
//!
//! Reads only `/proc`, `/sys` and `/dev/kvm`. The agent and the driver act on the results.

mod numa;

use std::fs;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use novacron_model::CpuSet;
use novacron_model::cluster::node::Cell;
use novacron_model::units::Bytes;

pub use numa::cells;

/// The host's hardware, as shown in the node's report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hardware {
    pub hostname: String,
    /// The kernel's boot id, which changes on every boot; empty if it cannot be read.
    pub boot_id: String,
    /// CPUs that this process may use.
    pub cpus: u32,
    pub cpu_model: String,
    pub memory: Bytes,
    /// NUMA cells; a single cell if the kernel reports no topology.
    pub cells: Vec<Cell>,
}

impl Hardware {
    /// Probes the host. Values that cannot be read are empty or zero.
    pub fn probe() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
        let meminfo = fs::read_to_string("/proc/meminfo").unwrap_or_default();
        let uname = rustix::system::uname();

        let usable = usable_cpus();
        let memory = memory(&meminfo);
        let mut cells = cells(Path::new("/sys"), &usable);
        if cells.is_empty() {
            cells.push(Cell { cell: 0, cpus: usable, memory, distances: vec![10] });
        }

        Self {
            hostname: uname.nodename().to_string_lossy().into_owned(),
            boot_id: boot_id(),
            cpus: u32::try_from(cpus).unwrap_or(u32::MAX),
            cpu_model: field(&cpuinfo, "model name").unwrap_or("unknown").to_owned(),
            memory,
            cells,
        }
    }
}

/// CPUs that this process may use.
fn usable_cpus() -> CpuSet {
    let Ok(usable) = rustix::thread::sched_getaffinity(None) else { return CpuSet::new() };
    let all = 0..u32::try_from(rustix::thread::CpuSet::MAX_CPU).unwrap_or(0);
    all.filter(|cpu| usable.is_set(*cpu as usize)).collect()
}

/// Time since boot, including time spent suspended.
pub fn since_boot() -> Duration {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one `timespec`, to which the pointer leads.
    let result = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut now) };
    // The call fails only for an unsupported clock, and `CLOCK_BOOTTIME` predates pidfds.
    debug_assert_eq!(result, 0);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    Duration::new(seconds, u32::try_from(now.tv_nsec).unwrap_or(0))
}

/// The first successful read is kept, because a later failure would look like a reboot.
pub fn boot_id() -> String {
    static BOOT_ID: OnceLock<String> = OnceLock::new();

    let known = BOOT_ID.get().or_else(|| {
        let text = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        Some(BOOT_ID.get_or_init(|| text.trim().to_owned()))
    });
    known.cloned().unwrap_or_default()
}

/// How guest instructions are executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accelerator {
    Kvm,
    /// QEMU's software emulation: correct, but many times slower.
    Tcg,
}

impl Accelerator {
    /// The name that QEMU's `-accel` option takes.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Kvm => "kvm",
            Self::Tcg => "tcg",
        }
    }
}

/// Checks that this process can open `/dev/kvm`.
pub fn check_kvm_access() -> std::io::Result<()> {
    fs::OpenOptions::new().read(true).write(true).open("/dev/kvm").map(drop)
}

/// Returns this host's accelerator and a sentence that explains the choice.
pub fn accelerator() -> (Accelerator, String) {
    let device = check_kvm_access();
    let cpuinfo = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    choose(device.map_err(|error| error.to_string()), &cpuinfo)
}

/// An open `/dev/kvm` alone proves nothing: a host that is itself a guest can offer a device on
/// which stock kernels hang. The CPU must offer vmx (Intel) or svm (AMD) too.
fn choose(device: Result<(), String>, cpuinfo: &str) -> (Accelerator, String) {
    let flags = field(cpuinfo, "flags").unwrap_or_default();
    let flag = flags.split_whitespace().find(|flag| matches!(*flag, "vmx" | "svm"));

    match (device, flag) {
        (Ok(()), Some(flag)) => {
            (Accelerator::Kvm, format!("/dev/kvm opens and the CPU offers {flag}"))
        }
        (Ok(()), None) => (
            Accelerator::Tcg,
            "guests are emulated and slow: /dev/kvm opens, but the CPU offers neither vmx nor svm"
                .to_owned(),
        ),
        (Err(error), _) => (
            Accelerator::Tcg,
            format!("guests are emulated and slow: cannot open /dev/kvm ({error})"),
        ),
    }
}

/// The first `name : value` line's value.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| {
        let (key, value) = line.split_once(':')?;
        (key.trim() == name).then(|| value.trim())
    })
}

fn memory(meminfo: &str) -> Bytes {
    let kib = field(meminfo, "MemTotal").and_then(|value| value.split_whitespace().next());
    Bytes(kib.and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) * Bytes::KIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kvm_needs_the_device_and_the_flag() {
        let with = "processor\t: 0\nflags\t\t: fpu vmx sse\n";
        let without = "processor\t: 0\nflags\t\t: fpu sse vmx_like\n";
        assert_eq!(choose(Ok(()), with).0, Accelerator::Kvm);
        let (accelerator, reason) = choose(Ok(()), without);
        assert_eq!(accelerator, Accelerator::Tcg);
        assert!(reason.contains("neither vmx nor svm"), "{reason}");
        let (accelerator, reason) = choose(Err("Permission denied".to_owned()), with);
        assert_eq!(accelerator, Accelerator::Tcg);
        assert!(reason.contains("Permission denied"), "{reason}");
    }

    #[test]
    fn time_since_boot_matches_uptime() {
        let uptime = fs::read_to_string("/proc/uptime").unwrap();
        let seconds: f64 = uptime.split(' ').next().unwrap().parse().unwrap();
        // Rounded down to hundredths, and read a moment earlier.
        assert!(since_boot().as_secs_f64() >= seconds, "{uptime}");
    }

    #[test]
    fn probe_finds_cpus_memory_and_boot_id() {
        let hardware = Hardware::probe();
        assert!(hardware.cpus > 0 && hardware.memory.0 > Bytes::MIB, "{hardware:?}");
        assert_eq!(hardware.boot_id.len(), 36, "{hardware:?}");
        let cpus: u32 = hardware.cells.iter().map(|cell| cell.cpus.count()).sum();
        assert!(cpus >= hardware.cpus, "{hardware:?}");
    }
}
