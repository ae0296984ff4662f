//! Measurements of guests and hosts that only the metrics store keeps. Unknown values are absent.

use std::time::Duration;

use super::metrics::{Counters, DiskCounters, NetworkCounters};
use crate::units::Bytes;

/// The counters of one guest since its process started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GuestDetails {
    pub totals: Counters,
    /// For each vCPU, how long it has waited for a host CPU.
    pub cpu_waits: Vec<Duration>,
    /// Page faults of the process that had to wait for the host's disks.
    pub major_faults: Option<u64>,
    pub memory: Option<GuestMemory>,
    pub disks: Vec<DiskDetails>,
    pub nics: Vec<NicDetails>,
}

/// Memory as the guest's balloon driver reports it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GuestMemory {
    pub total: Option<Bytes>,
    pub available: Option<Bytes>,
    pub swapped_in: Option<Bytes>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskDetails {
    /// The serial number in the guest.
    pub serial: String,
    pub counters: DiskCounters,
    pub flushes: u64,
    /// The total latency of all reads.
    pub read_time: Duration,
    pub write_time: Duration,
    pub flush_time: Duration,
}

/// Traffic as the guest sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NicDetails {
    /// The NIC's position in the VM.
    pub index: usize,
    pub bytes: NetworkCounters,
    pub packets: NetworkCounters,
    pub dropped_packets: u64,
}

/// Contention on a host.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct HostDetails {
    /// CPU time that the host's own hypervisor took.
    pub steal: Option<Duration>,
    /// The load average of the last minute.
    pub load: Option<f64>,
    /// For `cpu`, `memory` and `io`, the time during which at least one task was stalled.
    pub pressure: Vec<(&'static str, Duration)>,
}
