//! Publishes the labelled series of a node and its pools; [`vm`] adds those of its guests.

mod vm;

use async_trait::async_trait;
use novacron_model::Pool;
use novacron_model::monitoring::collect::{MetricSource, Scrape, float};
use novacron_model::monitoring::metrics::Counters;
use novacron_store::object;

use crate::AgentHandle;
use crate::node::Node;

/// The names of the metrics that VMs and nodes share, in the order of [`write_totals`].
macro_rules! total_names {
    ($prefix:literal) => {
        [
            concat!($prefix, "cpu_seconds_total"),
            concat!($prefix, "disk_read_bytes_total"),
            concat!($prefix, "disk_written_bytes_total"),
            concat!($prefix, "disk_reads_total"),
            concat!($prefix, "disk_writes_total"),
            concat!($prefix, "network_received_bytes_total"),
            concat!($prefix, "network_sent_bytes_total"),
        ]
    };
}

const NODE_TOTALS: [&str; 7] = total_names!("novacron_node_");
const VM_TOTALS: [&str; 7] = total_names!("novacron_vm_");

/// Writes series that have the same labels. A value of `None` is left out.
struct Writer<'a> {
    out: &'a mut Scrape,
    labels: &'a [(&'a str, &'a str)],
}

impl Writer<'_> {
    fn record(&mut self, name: &'static str, value: impl Into<Option<f64>>) {
        if let Some(value) = value.into() {
            self.out.record(name, self.labels, value);
        }
    }
}

/// A duration as a short decimal number of seconds, which compresses well.
fn seconds(duration: std::time::Duration) -> f64 {
    float(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)) / 1e6
}

#[async_trait]
impl MetricSource for AgentHandle {
    async fn collect(&self, out: &mut Scrape) {
        write_node(&self.node, out);
        write_pools(&self.node, out);
        self.node.site_replication.write_metrics(self.node.now(), out);
        vm::write_all(&self.node, out).await;
    }
}

fn write_totals(writer: &mut Writer<'_>, names: [&'static str; 7], totals: &Counters) {
    let Counters { cpu, disk, network, .. } = *totals;
    let values = [
        cpu.map(seconds),
        disk.map(|disk| float(disk.read)),
        disk.map(|disk| float(disk.written)),
        disk.map(|disk| float(disk.reads)),
        disk.map(|disk| float(disk.writes)),
        network.map(|network| float(network.received)),
        network.map(|network| float(network.sent)),
    ];
    for (name, value) in names.into_iter().zip(values) {
        writer.record(name, value);
    }
}

fn write_node(node: &Node, out: &mut Scrape) {
    let host = &node.config.host;
    let totals = node.config.load.totals();
    let details = node.config.load.details();

    let labels = [("node", node.name())];
    let mut writer = Writer { out, labels: &labels };
    write_totals(&mut writer, NODE_TOTALS, &totals);
    writer.record("novacron_node_cpus", f64::from(host.cpus));
    writer.record("novacron_node_memory_max_bytes", float(host.memory.0));
    let used = totals.memory.map(|used| float(used.0));
    writer.record("novacron_node_memory_bytes", used);
    writer.record("novacron_node_load1", details.load);
    writer.record("novacron_node_cpu_steal_seconds_total", details.steal.map(seconds));

    for (resource, stalled) in details.pressure {
        let labels = [labels[0], ("resource", resource)];
        out.record("novacron_node_pressure_seconds_total", &labels, seconds(stalled));
    }
}

fn write_pools(node: &Node, out: &mut Scrape) {
    let pools = object::list::<Pool>(&node.store.snapshot(), None);
    for (pool, usage) in node.metrics.pool_usage(&pools) {
        let labels = [("pool", pool.name()), ("node", node.name())];
        let mut writer = Writer { out, labels: &labels };
        let up = f64::from(u8::from(usage.is_some()));
        writer.record("novacron_pool_up", up);

        let Some(usage) = usage else { continue };
        let total = float(usage.total.0);
        let free = float(usage.free.0);
        writer.record("novacron_pool_capacity_bytes", total);
        writer.record("novacron_pool_used_bytes", total - free);
        writer.record("novacron_pool_free_bytes", free);

        if !usage.paths.is_empty() {
            let active = usage.paths.iter().filter(|path| path.error.is_none()).count();
            writer.record("novacron_pool_paths", float(usage.paths.len() as u64));
            writer.record("novacron_pool_active_paths", float(active as u64));
        }
    }
}
