//! Measures the vCPUs, memory, disks and NICs of a guest one by one.

use std::collections::HashMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use novacron_base::task::spawn;
use novacron_model::monitoring::details::{DiskDetails, GuestDetails, GuestMemory, NicDetails};
use novacron_model::monitoring::metrics::{Counters, NetworkCounters};
use novacron_model::units::Bytes;
use novacron_network::namespace::{self, Namespace};
use novacron_network::tap_name;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{QUERY_TIMEOUT, cpu, disk_counters, disks, memory};
use crate::guest::Guest;
use crate::qmp::items;

/// A tap's name has one hexadecimal digit for the index of its NIC.
const NICS_MAX: usize = 16;
const BALLOON: &str = "/machine/peripheral/balloon";
/// How often the guest's balloon driver is asked for statistics, in seconds.
const BALLOON_INTERVAL: u64 = 10;
/// Older statistics, in seconds, mean that polling is off or that the guest has no driver.
const BALLOON_AGE_MAX: u64 = 25;

/// The counters of taps, by name.
#[derive(Default)]
pub(super) struct Taps(HashMap<String, NicDetails>);

impl Taps {
    /// Reads the taps of the host and of the namespace of every managed network. It blocks.
    pub fn read(data_dir: &Path) -> Self {
        let networks = fs::read_dir(data_dir.join("networks")).into_iter().flatten().flatten();
        let namespaces = networks.filter_map(|entry| {
            let network = Uuid::parse_str(entry.file_name().to_str()?).ok()?;
            Namespace::open(&namespace::path(data_dir, network)).ok()
        });

        let read = || fs::read_to_string("/proc/thread-self/net/dev");
        let tables =
            namespaces.chain([Namespace::HOST]).flat_map(|namespace| namespace.enter(read));
        Self::parse(&tables.collect::<String>())
    }

    /// Parses `/proc/net/dev`. What a tap receives, its guest has sent.
    fn parse(devices: &str) -> Self {
        let nic = |line: &str| {
            let (name, counters) = line.trim_start().split_once(':')?;
            let counters: Vec<u64> =
                counters.split_whitespace().flat_map(str::parse::<u64>).collect();
            let counters = counters.first_chunk::<12>()?;

            let nic = NicDetails {
                index: 0,
                bytes: NetworkCounters { sent: counters[0], received: counters[8] },
                packets: NetworkCounters { sent: counters[1], received: counters[9] },
                dropped_packets: counters[3] + counters[11],
            };
            Some((name.to_owned(), nic))
        };
        Self(devices.lines().filter_map(nic).collect())
    }

    fn nics_of(&self, uid: Uuid) -> Vec<NicDetails> {
        let nic = |index| Some(NicDetails { index, ..*self.0.get(&tap_name(uid, index))? });
        (0..NICS_MAX).filter_map(nic).collect()
    }
}

impl Guest {
    /// `None` once the process has exited.
    pub(super) async fn details(self: Arc<Self>, taps: &Taps) -> Option<GuestDetails> {
        let mut details = self.clone().query_in_time().await.unwrap_or_default();

        let read = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", self.handle.pid));
        let stat = read("stat").unwrap_or_default();
        details.major_faults = major_faults(&stat);

        details.nics = taps.nics_of(self.handle.uid);
        let traffic = details.nics.iter().map(|nic| nic.bytes);
        let network = traffic.reduce(|sum, nic| NetworkCounters {
            received: sum.received + nic.received,
            sent: sum.sent + nic.sent,
        });

        let resident = memory(&read("statm").unwrap_or_default());
        details.totals = Counters { cpu: cpu(&stat), memory: resident, network, ..details.totals };

        // The pid may have been reused by now.
        (!self.exited.is_cancelled()).then_some(details)
    }

    async fn query_in_time(self: Arc<Self>) -> Option<GuestDetails> {
        let lock = Arc::clone(&self.stats_query).lock_owned();
        let guard = tokio::time::timeout(QUERY_TIMEOUT / 4, lock).await.ok()?;

        // Use a separate task: cancelling a half-written command would corrupt the QMP connection.
        let query = spawn(async move {
            let _guard = guard;
            self.exited.run_until_cancelled(self.query_details()).await
        });
        tokio::time::timeout(QUERY_TIMEOUT, query).await.ok()?.ok()?
    }

    /// Collects the statistics of the guest's disks, vCPUs and memory. Whatever cannot be read is
    /// left out, so that the rest is still reported.
    async fn query_details(&self) -> GuestDetails {
        let mut details = GuestDetails::default();
        let statistics = self.call("query-blockstats", Value::Null).await.unwrap_or_default();
        details.totals.disk = disks(&statistics);
        for device in items(&statistics) {
            let request = json!({ "path": device["qdev"], "property": "serial" });
            // Firmware and CD-ROM drives have no serial number.
            if let Ok(Value::String(serial)) = self.call("qom-get", request).await {
                details.disks.push(disk_details(serial, device));
            }
        }

        let vcpus = self.call("query-cpus-fast", Value::Null).await.unwrap_or_default();
        let wait = |vcpu: &Value| {
            let pid = self.handle.pid;
            let thread = vcpu["thread-id"].as_u64()?;
            let stat = fs::read_to_string(format!("/proc/{pid}/task/{thread}/schedstat")).ok()?;
            // The second field is the time that the thread has waited for a host CPU.
            let wait_nanos: u64 = stat.split(' ').nth(1)?.parse().ok()?;
            // Whole microseconds compress much better in the metrics store than nanoseconds.
            Some(Duration::from_micros(wait_nanos / 1000))
        };
        details.cpu_waits = items(&vcpus).filter_map(wait).collect();

        details.memory = self.balloon_statistics().await;
        details
    }

    async fn balloon_statistics(&self) -> Option<GuestMemory> {
        let request = json!({ "path": BALLOON, "property": "guest-stats" });
        let report = self.call("qom-get", request).await.ok()?;

        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_secs();
        if now.abs_diff(report["last-update"].as_u64()?) > BALLOON_AGE_MAX {
            let property = "guest-stats-polling-interval";
            let request =
                json!({ "path": BALLOON, "property": property, "value": BALLOON_INTERVAL });
            self.call("qom-set", request).await.ok()?;
            return None;
        }

        // A value that the guest does not report is -1, signed or not.
        let bytes = |name: &str| {
            report["stats"][name].as_u64().filter(|value| *value != u64::MAX).map(Bytes)
        };
        Some(GuestMemory {
            total: bytes("stat-total-memory"),
            available: bytes("stat-available-memory"),
            swapped_in: bytes("stat-swap-in"),
        })
    }
}

fn disk_details(serial: String, device: &Value) -> DiskDetails {
    let count = |name: &str| device["stats"][name].as_u64().unwrap_or(0);
    let time = |name: &str| Duration::from_micros(count(name) / 1000);
    DiskDetails {
        serial,
        counters: disk_counters(device),
        flushes: count("flush_operations"),
        read_time: time("rd_total_time_ns"),
        write_time: time("wr_total_time_ns"),
        flush_time: time("flush_total_time_ns"),
    }
}

/// Field 12 of `/proc/PID/stat`.
fn major_faults(stat: &str) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(9)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tap_counters_are_seen_from_the_guest() {
        let taps = Taps::parse(
            "  eth0: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n\
             nc0000000000abb: 1000 2 0 1 0 0 0 0 300 3 0 4 0 0 0 0\n",
        );
        let nic = NicDetails {
            index: 11,
            bytes: NetworkCounters { sent: 1000, received: 300 },
            packets: NetworkCounters { sent: 2, received: 3 },
            dropped_packets: 5,
        };
        assert_eq!(taps.nics_of(Uuid::from_u128(0xab)), [nic]);
        assert_eq!(taps.nics_of(Uuid::from_u128(0xac)), []);
    }
}
