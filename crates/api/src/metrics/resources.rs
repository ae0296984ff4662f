//! VM and node usage in Prometheus's text format. Rendered on each scrape from the VMs running
//! then, so no stale series accumulate. The settings limit the number of VMs.

use std::collections::BTreeSet;
use std::fmt::Write;

use novacron_model::monitoring::collect::{Scrape, float};
use novacron_model::monitoring::metrics::Reading;
use novacron_model::monitoring::query::format_value;
use novacron_model::{Bytes, Node, Object, Vm};
use novacron_store::object;

use crate::resource_metrics::{size_of_node, size_of_vm};
use crate::state::Api;

const REVISION: &str = "novacron_store_revision";

/// One metric of VMs and of nodes.
struct Metric {
    /// The suffix after `novacron_vm_` or `novacron_node_`.
    name: &'static str,
    kind: &'static str,
    help: &'static str,
    value: fn(&Row) -> Option<f64>,
}

/// One VM or node.
struct Row {
    labels: String,
    cpus: u32,
    memory_max: Bytes,
    reading: Reading,
}

const fn gauge(name: &'static str, help: &'static str, value: fn(&Row) -> Option<f64>) -> Metric {
    Metric { name, kind: "gauge", help, value }
}

const fn counter(name: &'static str, help: &'static str, value: fn(&Row) -> Option<f64>) -> Metric {
    Metric { name, kind: "counter", help, value }
}

const METRICS: [Metric; 10] = [
    gauge("cpus", "Number of CPUs.", |row| Some(f64::from(row.cpus))),
    counter("cpu_seconds_total", "CPU time used.", |row| {
        row.reading.totals.cpu.map(|cpu| cpu.as_secs_f64())
    }),
    gauge("memory_max_bytes", "Total memory.", |row| Some(float(row.memory_max.0))),
    gauge("memory_bytes", "Host memory in use.", |row| {
        row.reading.totals.memory.map(|memory| float(memory.0))
    }),
    counter("disk_read_bytes_total", "Bytes read from disks.", |row| {
        row.reading.totals.disk.map(|disk| float(disk.read))
    }),
    counter("disk_written_bytes_total", "Bytes written to disks.", |row| {
        row.reading.totals.disk.map(|disk| float(disk.written))
    }),
    counter("disk_reads_total", "Read operations of disks.", |row| {
        row.reading.totals.disk.map(|disk| float(disk.reads))
    }),
    counter("disk_writes_total", "Write operations of disks.", |row| {
        row.reading.totals.disk.map(|disk| float(disk.writes))
    }),
    counter("network_received_bytes_total", "Bytes received.", |row| {
        row.reading.totals.network.map(|network| float(network.received))
    }),
    counter("network_sent_bytes_total", "Bytes sent.", |row| {
        row.reading.totals.network.map(|network| float(network.sent))
    }),
];

/// Renders the metrics of running nodes and VMs.
pub async fn render(api: &Api) -> String {
    let mut text = String::new();
    head(&mut text, REVISION, "gauge", "The revision of the state.");
    let _ = writeln!(text, "{REVISION} {}", api.store.snapshot().revision());
    write_all(&mut text, "novacron_node_", &nodes(api).await);
    let mut vms = vms(api).await;
    let included = vms.len().min(api.config.metrics_vms);
    let left_out = vms.split_off(included).len();
    write_all(&mut text, "novacron_vm_", &vms);
    let name = "novacron_vms_left_out";
    head(&mut text, name, "gauge", "Running VMs omitted by the metrics_vms limit.");
    // Writing to a string cannot fail.
    let _ = writeln!(text, "{name} {left_out}");
    let included = (left_out > 0).then(|| vms.iter().map(|row| row.labels.as_str()).collect());
    write_scrape(&mut text, &api.config.metrics.last_scrape(), included.as_ref());
    text
}

/// Writes the other series that this node collects. With `vms`, those of other VMs are omitted.
fn write_scrape(text: &mut String, scrape: &Scrape, vms: Option<&BTreeSet<&str>>) {
    for (name, family) in &scrape.families {
        let suffix = name.strip_prefix("novacron_vm_").or(name.strip_prefix("novacron_node_"));
        if *name == REVISION || METRICS.iter().any(|metric| Some(metric.name) == suffix) {
            continue;
        }
        match histogram_of(scrape, name) {
            // The families are sorted by name, so the buckets precede the count and the sum.
            Some(base) if name.ends_with("_bucket") => head(text, base, "histogram", family.help),
            Some(_) => {}
            None => head(text, name, family.metric_type.name(), family.help),
        }
        for series in &family.values {
            if let (Some(vms), Some(project), Some(vm)) =
                (vms, series.label("project"), series.label("vm"))
                && !vms.contains(vm_labels(project, vm).as_str())
            {
                continue;
            }
            let pairs = series.labels.iter().map(|(label, value)| {
                let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
                format!("{label}=\"{value}\"")
            });
            let labels = pairs.collect::<Vec<_>>().join(",");
            let _ = writeln!(text, "{name}{{{labels}}} {}", format_value(series.value));
        }
    }
}

/// The name of the histogram whose buckets, count or sum the metric `name` holds.
fn histogram_of<'a>(scrape: &Scrape, name: &'a str) -> Option<&'a str> {
    let (base, part) = name.rsplit_once('_')?;
    let is_part = matches!(part, "bucket" | "count" | "sum");
    (is_part && scrape.families.contains_key(format!("{base}_bucket").as_str())).then_some(base)
}

fn vm_labels(project: &str, vm: &str) -> String {
    format!("project=\"{project}\",vm=\"{vm}\"")
}

async fn nodes(api: &Api) -> Vec<Row> {
    let nodes = object::list::<Node>(&api.store.snapshot(), None);
    let readings = api.gateway.node_readings(&nodes).await;
    let row = |(node, reading): (&Object<Node>, Reading)| {
        let (cpus, memory_max) = size_of_node(node);
        let labels = format!("node=\"{}\"", node.meta.name);
        Row { labels, cpus, memory_max, reading }
    };
    nodes.iter().zip(readings).filter(|(_, reading)| reading.now.is_some()).map(row).collect()
}

/// Running VMs, sorted by project and name.
async fn vms(api: &Api) -> Vec<Row> {
    let mut vms = object::list::<Vm>(&api.store.snapshot(), None);
    vms.sort_by(|a, b| (&a.meta.project, &a.meta.name).cmp(&(&b.meta.project, &b.meta.name)));
    let readings = api.gateway.vm_readings(&vms).await;
    let row = |(vm, reading): (&Object<Vm>, Reading)| {
        let (cpus, memory_max) = size_of_vm(vm);
        let project = vm.meta.project.as_ref().map(ToString::to_string).unwrap_or_default();
        let labels = vm_labels(&project, &vm.meta.name);
        Row { labels, cpus, memory_max, reading }
    };
    vms.iter().zip(readings).filter(|(_, reading)| reading.now.is_some()).map(row).collect()
}

/// Names need no escapes: they are DNS labels.
fn write_all(text: &mut String, prefix: &str, rows: &[Row]) {
    for metric in &METRICS {
        let name = format!("{prefix}{}", metric.name);
        head(text, &name, metric.kind, metric.help);
        for row in rows {
            if let Some(value) = (metric.value)(row) {
                let _ = writeln!(text, "{name}{{{}}} {value}", row.labels);
            }
        }
    }
}

fn head(text: &mut String, name: &str, kind: &str, help: &str) {
    let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_histogram_share_one_type() {
        let mut scrape = Scrape::default();
        scrape.counter("a_seconds_sum", "Time.", &[], 2.0);
        scrape.counter("a_seconds_count", "Time.", &[], 1.0);
        scrape.counter("a_seconds_bucket", "Time.", &[("le", "+Inf")], 1.0);
        scrape.gauge("b_count", "Items.", &[], 3.0);
        let mut text = String::new();
        write_scrape(&mut text, &scrape, None);
        let types: Vec<&str> = text.lines().filter_map(|it| it.strip_prefix("# TYPE ")).collect();
        assert_eq!(types, ["a_seconds histogram", "b_count gauge"]);
        assert_eq!(text.lines().filter(|line| !line.starts_with('#')).count(), 4);
    }
}
