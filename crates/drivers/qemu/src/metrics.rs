//! The metrics capability: guest metrics from the process's `/proc` entries (proc(5)) and from
//! QEMU's block statistics.
//!
//! Memory is that of the whole process: all guest pages ever touched, plus QEMU's overhead. Network
//! metrics are absent because QEMU does not count traffic on user networks.

mod details;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use novacron_base::task::{spawn, spawn_blocking};
use novacron_model::Result;
use novacron_model::monitoring::details::GuestDetails;
use novacron_model::monitoring::metrics::{Counters, DiskCounters};
use novacron_model::units::Bytes;
use serde_json::Value;
use uuid::Uuid;

use super::QemuHypervisor;
use super::guest::Guest;
use novacron_driver::{Handle, Metrics};
use novacron_host::metrics::ticks;

/// QEMU responds within a millisecond, unless its disks hang.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of guests measured at once.
const CONCURRENCY: usize = 64;

#[async_trait]
impl Metrics for QemuHypervisor {
    async fn totals(&self, handle: &Handle) -> Result<Option<Counters>> {
        let Some(guest) = self.shared.live(handle)? else { return Ok(None) };
        let disk = guest.disk_totals().await;

        let read = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", handle.pid));
        let stat = read("stat").unwrap_or_default();
        let statm = read("statm").unwrap_or_default();

        // The pid may have been reused by now.
        if guest.exited.is_cancelled() {
            return Ok(None);
        }
        let totals = Counters { cpu: cpu(&stat), memory: memory(&statm), disk, network: None };
        Ok(Some(totals))
    }

    async fn details(&self, handles: &[Handle]) -> Vec<(Uuid, GuestDetails)> {
        if handles.is_empty() {
            return Vec::new();
        }

        let data_dir = self.shared.config.data_dir.clone();
        let taps = spawn_blocking(move || details::Taps::read(&data_dir)).await;
        let taps = &taps.unwrap_or_default();

        let mut measurements = Vec::new();
        for handle in handles {
            if let Ok(Some(guest)) = self.shared.live(handle) {
                let uid = handle.uid;
                measurements.push(async move { Some((uid, guest.details(taps).await?)) });
            }
        }

        let measured = futures::stream::iter(measurements).buffer_unordered(CONCURRENCY);
        measured.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }
}

impl Guest {
    /// Returns the I/O totals of all disks. At most one query is in flight at a time.
    async fn disk_totals(self: &Arc<Self>) -> Option<DiskCounters> {
        let guard = Arc::clone(&self.stats_query).try_lock_owned().ok()?;
        let guest = Arc::clone(self);

        // Use a separate task: cancelling a half-written command would corrupt the QMP connection.
        let query = spawn(async move {
            let _guard = guard;
            tokio::select! {
                () = guest.exited.cancelled() => None,
                response = guest.call("query-blockstats", Value::Null) => response.ok(),
            }
        });

        let response = tokio::time::timeout(QUERY_TIMEOUT, query).await.ok()?.ok()??;
        disks(&response)
    }
}

/// Sums fields 14 and 15, the user and system time of all threads. Fields are counted from the end
/// of the program name, which may contain any character.
fn cpu(stat: &str) -> Option<Duration> {
    let (_, rest) = stat.rsplit_once(')')?;
    let mut fields = rest.split_whitespace().skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    Some(ticks(next()? + next()?))
}

/// The second field: resident pages.
fn memory(statm: &str) -> Option<Bytes> {
    let pages: u64 = statm.split_whitespace().nth(1)?.parse().ok()?;
    let page = u64::try_from(rustix::param::page_size()).ok()?;
    Some(Bytes(pages * page))
}

/// Sums the statistics of all devices in a `query-blockstats` response.
fn disks(response: &Value) -> Option<DiskCounters> {
    let mut sum = DiskCounters::default();
    for device in response.as_array()? {
        let disk = disk_counters(device);
        sum.read += disk.read;
        sum.written += disk.written;
        sum.reads += disk.reads;
        sum.writes += disk.writes;
    }
    Some(sum)
}

fn disk_counters(device: &Value) -> DiskCounters {
    let count = |name: &str| device["stats"][name].as_u64().unwrap_or(0);
    DiskCounters {
        read: count("rd_bytes"),
        written: count("wr_bytes"),
        reads: count("rd_operations"),
        writes: count("wr_operations"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cpu_time_is_parsed_for_any_process_name() {
        let stat = "7 (vm-a ) b) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 4 0 4711 1 2 3";
        assert_eq!(cpu(stat), Some(ticks(200)));
        assert_eq!(cpu(""), None);
    }

    #[test]
    fn resident_pages_become_bytes() {
        let page = u64::try_from(rustix::param::page_size()).unwrap();
        assert_eq!(memory("900 17 3 4 0 5 0"), Some(Bytes(17 * page)));
        assert_eq!(memory(""), None);
    }

    #[test]
    fn disk_counters_exclude_parent_nodes() {
        let stats = |read: u64, written: u64| json!({"rd_bytes": read, "rd_operations": 2, "wr_bytes": written, "wr_operations": 3});
        let response = json!([
            {"node-name": "disk0", "stats": stats(100, 10), "parent": {"stats": stats(7, 7)}},
            {"node-name": "disk1", "stats": stats(200, 20)},
        ]);
        let sum = DiskCounters { read: 300, written: 30, reads: 4, writes: 6 };
        assert_eq!(disks(&response), Some(sum));
        assert_eq!(disks(&json!({})), None);
    }
}
