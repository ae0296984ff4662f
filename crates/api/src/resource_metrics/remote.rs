//! Completes lists of current metrics with the VMs and nodes of other members, from their stores.

use std::collections::BTreeMap;
use std::time::Duration;

use novacron_model::monitoring::metrics::{
    MetricHistory, MetricSample, MetricSummary, STEP, TREND,
};
use novacron_model::monitoring::query::{Projects, Query, QueryResult};
use novacron_model::{Bytes, MilliCpu, Result, Seconds, Time};

use crate::entropy;
use crate::state::Api;

/// A list is shown without the missing values rather than late.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The label that distinguishes the parts of the combined query.
const FIELD: &str = "field";

type Setter = fn(&mut MetricSample, u64);

/// The suffix of each metric, and where its value goes.
const FIELDS: [(&str, Setter); 8] = [
    ("cpu_seconds_total", |sample, value| sample.cpu = Some(MilliCpu(value))),
    ("memory_bytes", |sample, value| sample.memory = Some(Bytes(value))),
    ("disk_read_bytes_total", |sample, value| sample.disk_read = Some(Bytes(value))),
    ("disk_written_bytes_total", |sample, value| sample.disk_written = Some(Bytes(value))),
    ("disk_reads_total", |sample, value| sample.disk_reads = Some(value)),
    ("disk_writes_total", |sample, value| sample.disk_writes = Some(value)),
    ("network_received_bytes_total", |sample, value| sample.network_received = Some(Bytes(value))),
    ("network_sent_bytes_total", |sample, value| sample.network_sent = Some(Bytes(value))),
];

/// Fills in these items. `kind` is `vm` or `node`: the label, and the start of the metric names.
pub async fn complete(api: &Api, kind: &str, projects: Projects, items: Vec<&mut MetricSummary>) {
    if items.is_empty() {
        return;
    }
    // Names are DNS labels, so they need no escapes. A long list is cheaper to filter afterwards.
    let names: Vec<&str> = items.iter().map(|item| item.name.as_str()).collect();
    let pattern = if names.len() > 20 { ".+".to_owned() } else { names.join("|") };
    let value_of = |suffix: &str| {
        let series = format!("novacron_{kind}_{suffix}{{{kind}=~\"{pattern}\"}}");
        match suffix {
            "memory_bytes" => series,
            "cpu_seconds_total" => format!("(1000 * irate({series}[3m]) and {series})"),
            _ => format!("irate({series}[3m])"),
        }
    };
    let parts = FIELDS
        .map(|(it, _)| format!(r#"label_replace({}, "{FIELD}", "{it}", "", "")"#, value_of(it)));
    let (now, span) = (entropy::now(), Seconds(STEP * (TREND as u64 - 1)));
    let start = Time(now.0 - Time(0).plus(span).0);
    let run = |query: Query| {
        api.config
            .metrics
            .query(Query { timeout: Some(TIMEOUT), ..query.in_projects(projects.clone()) })
    };
    let cpu = Query::range(value_of(FIELDS[0].0), start, now, Duration::from_secs(STEP));
    let (current, trends) = tokio::join!(run(Query::instant(parts.join(" or "), now)), run(cpu));
    fill(kind, items, &current.unwrap_or_default(), &trends.unwrap_or_default(), start);
}

/// The CPU and memory usage of a VM or host on a remote hypervisor, which no agent measures.
pub async fn history(
    api: &Api,
    kind: &str,
    name: &str,
    projects: Projects,
    from: Time,
) -> Result<MetricHistory> {
    let (now, step) = (entropy::now(), STEP.cast_signed() * 1000);
    // The last point is the present.
    let start = Time(now.0 - (now.0 - from.0).max(0) / step * step);
    let mut samples: BTreeMap<Time, MetricSample> = BTreeMap::new();
    for (suffix, set) in &FIELDS[..2] {
        let series = format!("novacron_{kind}_{suffix}{{{kind}=\"{name}\"}}");
        let text = match *suffix {
            "memory_bytes" => series,
            _ => format!("1000 * irate({series}[3m]) and {series}"),
        };
        let query = Query::range(text, start, now, Duration::from_secs(STEP));
        let result = api.config.metrics.query(query.in_projects(projects.clone())).await?;
        for point in result.series.iter().flat_map(|series| &series.points) {
            let empty = MetricSample { time: point.time, ..MetricSample::default() };
            set(samples.entry(point.time).or_insert(empty), whole(point.value));
        }
    }
    Ok(MetricHistory { now: samples.get(&now).copied(), points: samples.into_values().collect() })
}

fn fill(
    kind: &str,
    items: Vec<&mut MetricSummary>,
    current: &QueryResult,
    trends: &QueryResult,
    start: Time,
) {
    let mut items: BTreeMap<String, &mut MetricSummary> =
        items.into_iter().map(|item| (item.name.to_string(), item)).collect();
    for series in &current.series {
        let field = FIELDS.iter().find(|(suffix, _)| series.label(FIELD) == Some(*suffix));
        let item = series.label(kind).and_then(|name| items.get_mut(name));
        if let (Some((_, set)), Some(item), Some(point)) = (field, item, series.points.first()) {
            let empty = MetricSample { time: point.time, ..MetricSample::default() };
            set(item.now.get_or_insert(empty), whole(point.value));
        }
    }
    for series in &trends.series {
        let Some(item) = series.label(kind).and_then(|name| items.get_mut(name)) else { continue };
        item.trend.resize(TREND, None);
        for point in &series.points {
            let step = usize::try_from(point.time.since(start) / 1000 / STEP).unwrap_or(TREND);
            if let Some(value) = item.trend.get_mut(step) {
                *value = u32::try_from(whole(point.value)).ok();
            }
        }
    }
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
fn whole(value: f64) -> u64 {
    value.round() as u64
}
