//! The queries for the metrics of VMs and nodes, and the reading of long ranges.

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_ml::{MINUTE, Sample};
use novacron_model::monitoring::anomaly::ResourceMetric;
use novacron_model::monitoring::query::{Labels, MetricsQuery, Query, Series};
use novacron_model::{Object, Result, Time, Vm};

/// The scraped samples that one query should load at most, well below the server's limit.
const SAMPLES_PER_QUERY: i64 = 1_000_000;
const STEPS_PER_QUERY: i64 = 10_000;
/// The number of VMs whose long histories are held in memory at once.
pub const BATCH: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Vm,
    Node,
}

/// The query for a metric. `matchers` selects the subjects; rates average `window` milliseconds.
pub fn expression(subject: Subject, metric: ResourceMetric, matchers: &str, window: i64) -> String {
    let kind = if subject == Subject::Vm { "vm" } else { "node" };
    let gauge = |name: &str| format!("novacron_{kind}_{name}{{{matchers}}}");
    let rate =
        |name: &str| format!("rate({}[{}s])", gauge(&format!("{name}_total")), window / 1000);
    let sum = |first: &str, second: &str| format!("({} + {})", rate(first), rate(second));
    let host_memory = format!("{} / {}", gauge("memory_bytes"), gauge("memory_max_bytes"));

    match metric {
        ResourceMetric::Cpu => format!("{} / {}", rate("cpu_seconds"), gauge("cpus")),
        ResourceMetric::CpuSteal => format!("{} / {}", rate("cpu_steal_seconds"), gauge("cpus")),
        ResourceMetric::Memory if subject == Subject::Node => host_memory,
        ResourceMetric::Memory => format!(
            "(1 - {} / {}) or ({host_memory})",
            gauge("guest_memory_available_bytes"),
            gauge("guest_memory_total_bytes")
        ),
        ResourceMetric::DiskLatency => format!(
            "{} / ({} > 0)",
            sum("disk_read_seconds", "disk_write_seconds"),
            sum("disk_reads", "disk_writes")
        ),
        ResourceMetric::DiskRead => rate("disk_read_bytes"),
        ResourceMetric::DiskWrite => rate("disk_written_bytes"),
        ResourceMetric::Network => sum("network_received_bytes", "network_sent_bytes"),
    }
}

/// The window of a rate at this step. Downsampled history needs two of its points.
pub fn rate_window(step: i64) -> i64 {
    (2 * step).max(MINUTE)
}

pub fn project_of(vm: &Object<Vm>) -> &str {
    vm.meta.project.as_ref().map_or("", |project| project.as_str())
}

/// The label matchers for VMs of one project. Names hold no character that needs escaping.
pub fn matchers_for(vms: &[Object<Vm>]) -> String {
    let names: Vec<&str> = vms.iter().map(Object::name).collect();
    format!("project=\"{}\",vm=~\"{}\"", vms.first().map_or("", project_of), names.join("|"))
}

/// Splits VMs, which are listed by project, into batches within one project.
pub fn batches(vms: &[Object<Vm>]) -> Vec<&[Object<Vm>]> {
    vms.chunk_by(|a, b| a.meta.project == b.meta.project)
        .flat_map(|project_vms| project_vms.chunks(BATCH))
        .collect()
}

pub fn samples_of(series: &Series) -> Vec<Sample> {
    let samples = series.points.iter().map(|point| Sample::new(point.time.0, point.value));
    samples.filter(Sample::is_usable).collect()
}

/// Times in Unix milliseconds from `start` to `end`, inclusive.
#[derive(Debug, Clone, Copy)]
pub struct Range {
    pub start: i64,
    pub end: i64,
    pub step: i64,
}

impl Range {
    /// Up to `steps` steps that end at `end` and do not begin before 1970.
    pub fn ending(end: i64, step: i64, steps: i64) -> Self {
        Self { start: end - steps.min(end / step) * step, end, step }
    }

    pub fn query(self, expression: &str) -> Query {
        let step = Duration::from_millis(self.step as u64);
        Query::range(expression, Time(self.start), Time(self.end), step)
    }
}

#[derive(Debug, Default)]
pub struct History {
    pub series: BTreeMap<Labels, Vec<Sample>>,
    /// Whether a node did not respond.
    pub is_partial: bool,
}

impl History {
    /// Reads `range` in as many queries as about `series` input series need.
    pub async fn read(
        metrics: &dyn MetricsQuery,
        expression: &str,
        range: Range,
        series: usize,
    ) -> Result<Self> {
        let per_step = (range.step / 15_000).max(1) * series.max(1) as i64;
        let steps = (SAMPLES_PER_QUERY / per_step).clamp(1, STEPS_PER_QUERY);

        let mut history = Self::default();
        let mut start = range.start;
        while start <= range.end {
            let end = range.end.min(start + (steps - 1) * range.step);
            let result = metrics.query(Range { start, end, ..range }.query(expression)).await?;
            history.is_partial |= result.is_partial();
            for found in result.series {
                let samples = samples_of(&found);
                history.series.entry(found.labels).or_default().extend(samples);
            }
            start = end + range.step;
        }
        Ok(history)
    }

    /// The samples of a VM, without those of an earlier VM of the same name.
    pub fn of_vm(&self, vm: &Object<Vm>) -> Vec<Sample> {
        let is_vm = |labels: &Labels| {
            label(labels, "vm") == vm.name() && label(labels, "project") == project_of(vm)
        };
        let samples =
            self.series.iter().filter(|(labels, _)| is_vm(labels)).flat_map(|(_, samples)| samples);
        samples.copied().filter(|sample| sample.time >= vm.meta.created.0).collect()
    }
}

/// The value of a label; empty if it is absent.
pub fn label<'a>(labels: &'a Labels, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}
