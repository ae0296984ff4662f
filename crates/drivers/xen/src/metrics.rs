//! The counters of guests: CPU time and memory from Xen, traffic from the vifs, and disk I/O from
//! the back ends. They start at zero with each domain.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::{Handle, Metrics};
use novacron_model::Result;
use novacron_model::monitoring::details::{GuestDetails, NicDetails};
use novacron_model::monitoring::metrics::{Counters, DiskCounters, NetworkCounters};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use uuid::Uuid;

use crate::XenHypervisor;
use crate::config::DomainConfig;
use crate::network::Nic;
use crate::xl::{self, Domain};

const QMP_TIMEOUT: Duration = Duration::from_secs(2);
const QMP_REQUESTS: &[u8] =
    b"{\"execute\":\"qmp_capabilities\"}\n{\"execute\":\"query-blockstats\"}\n";
const SECTOR: u64 = 512;

#[async_trait]
impl Metrics for XenHypervisor {
    async fn totals(&self, handle: &Handle) -> Result<Option<Counters>> {
        let domains = xl::domains().await?;
        Ok(self.measure(handle, &domains).await.map(|details| details.totals))
    }

    async fn details(&self, handles: &[Handle]) -> Vec<(Uuid, GuestDetails)> {
        let mut measured = Vec::new();
        if handles.is_empty() {
            return measured;
        }

        let domains = xl::domains().await.unwrap_or_default();
        for handle in handles {
            measured
                .extend(self.measure(handle, &domains).await.map(|details| (handle.uid, details)));
        }
        measured
    }
}

impl XenHypervisor {
    async fn measure(&self, handle: &Handle, domains: &[Domain]) -> Option<GuestDetails> {
        // The stored record needs no lock, which a reboot holds for seconds.
        let record =
            self.host.run_dir(handle.uid).load().ok()?.filter(|record| record.handle == *handle)?;
        let domain = domains.iter().find(|domain| domain.uuid == handle.uid)?;

        let numbered = record.config.nics.iter().enumerate();
        let nics: Vec<NicDetails> =
            numbered.filter_map(|(index, nic)| self.measure_nic(handle.uid, index, nic)).collect();
        let network = (!nics.is_empty()).then(|| NetworkCounters {
            received: nics.iter().map(|nic| nic.bytes.received).sum(),
            sent: nics.iter().map(|nic| nic.bytes.sent).sum(),
        });

        let disk = disk_counters(domain.id, &record.config).await;
        let cpu = Some(domain.cpu_time);
        let memory = Some(domain.memory);
        let totals = Counters { cpu, memory, disk, network };
        Some(GuestDetails { totals, nics, ..GuestDetails::default() })
    }

    fn measure_nic(&self, uid: Uuid, index: usize, nic: &Nic) -> Option<NicDetails> {
        let name = nic.port(uid, index)?.link_name();
        let namespace = self.host.networks.namespace(nic).ok()?;
        let table =
            namespace.enter(|| std::fs::read_to_string("/proc/thread-self/net/dev")).ok()?;
        parse_link(&table, &name, index)
    }
}

/// Reads a line of `/proc/net/dev`. The guest sends what the vif receives.
fn parse_link(table: &str, name: &str, index: usize) -> Option<NicDetails> {
    let mut lines = table.lines().filter_map(|line| line.split_once(':'));
    let (_, values) = lines.find(|(link, _)| link.trim() == name)?;
    let values: Vec<u64> =
        values.split_whitespace().filter_map(|field| field.parse().ok()).collect();

    let from_guest = values.get(..4)?;
    let to_guest = values.get(8..12)?;
    Some(NicDetails {
        index,
        bytes: NetworkCounters { received: to_guest[0], sent: from_guest[0] },
        packets: NetworkCounters { received: to_guest[1], sent: from_guest[1] },
        dropped_packets: to_guest[3] + from_guest[3],
    })
}

async fn disk_counters(domain: u32, config: &DomainConfig) -> Option<DiskCounters> {
    let mut parts = block_device_counters(domain);
    if config.disks.iter().any(|disk| disk.is_file) {
        parts.extend(tokio::time::timeout(QMP_TIMEOUT, file_counters(domain)).await.ok()??);
    }

    parts.into_iter().reduce(|sum, part| DiskCounters {
        read: sum.read + part.read,
        written: sum.written + part.written,
        reads: sum.reads + part.reads,
        writes: sum.writes + part.writes,
    })
}

/// Asks the domain's QEMU on the QMP socket that Xen provides for statistics.
async fn file_counters(domain: u32) -> Option<Vec<DiskCounters>> {
    let mut socket = UnixStream::connect(format!("/run/xen/qmp-libxenstat-{domain}")).await.ok()?;
    socket.write_all(QMP_REQUESTS).await.ok()?;

    let mut lines = BufReader::new(socket).lines();
    loop {
        let message: Value = serde_json::from_str(&lines.next_line().await.ok()??).ok()?;
        let Some(devices) = message["return"].as_array() else { continue };

        let counters = |device: &Value| {
            let value = |name: &str| device["stats"][name].as_u64().unwrap_or(0);
            DiskCounters {
                read: value("rd_bytes"),
                written: value("wr_bytes"),
                reads: value("rd_operations"),
                writes: value("wr_operations"),
            }
        };
        return Some(devices.iter().map(counters).collect());
    }
}

fn block_device_counters(domain: u32) -> Vec<DiskCounters> {
    let prefix = format!("vbd-{domain}-");
    let counters = |device: &Path| {
        let value = |name: &str| -> Option<u64> {
            std::fs::read_to_string(device.join("statistics").join(name)).ok()?.trim().parse().ok()
        };
        Some(DiskCounters {
            read: value("rd_sect")? * SECTOR,
            written: value("wr_sect")? * SECTOR,
            reads: value("rd_req")?,
            writes: value("wr_req")?,
        })
    };

    let devices = std::fs::read_dir("/sys/bus/xen-backend/devices").into_iter().flatten().flatten();
    let own = devices.filter(|device| device.file_name().to_string_lossy().starts_with(&prefix));
    own.filter_map(|device| counters(&device.path())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_is_counted_from_the_side_of_the_guest() {
        let table = " face |bytes\n  nc00: 9 9 9 9 9 9 9 9 9 9 9 9\n\
            nc0:1000 10 0 1 0 0 0 0 2000 20 0 2 0 0 0 0\n";
        let nic = parse_link(table, "nc0", 3).unwrap();
        assert_eq!(nic.bytes, NetworkCounters { received: 2000, sent: 1000 });
        assert_eq!((nic.index, nic.packets.received, nic.dropped_packets), (3, 20, 3));
        assert_eq!(parse_link(table, "nc1", 0), None);
    }
}
