//! Estimates the time from a source's power-off to its copy's start.

use super::BulkImportSpec;
use super::job::ImportReport;
use super::status::ImportedVm;
use crate::units::Bytes;

/// The bytes per second that are assumed until a rate has been measured. Export leases are reported
/// at 20 to 30 MB/s (<https://github.com/adminsyspro/proxcenter-ui/issues/807>).
const ASSUMED_RATE: Bytes = Bytes(25_000_000);
const ASSUMED_CONVERSION_MS: u64 = 5 * 60 * 1000;

/// The downtime of the VM with this `entry` and `report`. `reports` are those of the whole plan.
pub fn estimate_ms(
    spec: &BulkImportSpec,
    entry: &ImportedVm,
    report: &ImportReport,
    reports: &[ImportReport],
) -> u64 {
    let limit = spec.bandwidth.map_or(u64::MAX, |limit| limit.0);
    let rate = read_rate(report, reports).0.min(limit).max(1);
    let time_of = |bytes: u64| bytes.saturating_mul(1000) / rate;
    let size: u64 = entry.disks.iter().map(|disk| disk.size.0).sum();

    let copying = match (report.cutover_bytes, report.last_pass) {
        (Some(bytes), _) => time_of(bytes.0),
        // The last changes are fewer than those of the pass before, so its time is an upper bound.
        (None, Some(pass)) if !entry.cold => pass.duration_ms,
        (None, _) => time_of(size),
    };
    let comparing = if spec.verify { time_of(size) } else { 0 };
    let converting = if entry.convert { ASSUMED_CONVERSION_MS } else { 0 };
    copying.saturating_add(comparing).saturating_add(converting)
}

/// The VM's own rate, or else the lowest of the VMs that are read in the same way.
fn read_rate(report: &ImportReport, reports: &[ImportReport]) -> Bytes {
    let similar = reports.iter().filter(|other| other.uses_export == report.uses_export);
    let lowest = similar.filter_map(|other| other.read_rate).min();
    report.read_rate.or(lowest).unwrap_or(ASSUMED_RATE)
}
