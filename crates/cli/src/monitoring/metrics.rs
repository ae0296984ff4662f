//! `top` and `metrics`: current metrics of VMs and nodes, and those of the last hour.
//!
//! Requests use the deprecated `figures` paths, which servers of the previous release also serve.

use clap::Args;
use novacron_model::monitoring::metrics::{MetricSample, MetricSeries, MetricSummary};
use novacron_model::{Kind, MilliCpu};
use serde_json::Value;

use crate::client::now;
use crate::client::path::query;
use crate::decode::decode;
use crate::failure::Result;
use crate::output;
use crate::partial::field;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{self, Column, NONE, seconds, size, text};
use crate::verbs::list::Page;

#[derive(Debug, Clone, Args)]
pub struct TopArgs {
    /// Show only these VMs [default: all VMs in the project]
    #[arg(value_name = "VM")]
    names: Vec<String>,
}

/// Columns of `top`: one row per VM or node.
const TOP_COLUMNS: &[Column<MetricSummary>] = &[
    Column::new("Name", |item| text(&item.name)),
    Column::number("CPU", |item| cpu_percent(item.now.and_then(|now| now.cpu), item.cpus)),
    Column::number("CPUs", |item| text(&item.cpus)),
    Column::number("Memory", |item| size(item.now.and_then(|now| now.memory))),
    Column::number("Max", |item| size(item.memory_max)),
    Column::number("Read/s", |item| size(item.now.and_then(|now| now.disk_read))),
    Column::number("Written/s", |item| size(item.now.and_then(|now| now.disk_written))),
    Column::number("Received/s", |item| size(item.now.and_then(|now| now.network_received))),
    Column::number("Sent/s", |item| size(item.now.and_then(|now| now.network_sent))),
];

/// One sample, with the CPU count that its CPU usage refers to.
struct Sample {
    metrics: MetricSample,
    cpus: u32,
}

/// Columns of `metrics`: one row per sample.
const SAMPLE_COLUMNS: &[Column<Sample>] = &[
    Column::new("Time", |point| seconds(point.metrics.time)),
    Column::number("CPU", |point| cpu_percent(point.metrics.cpu, point.cpus)),
    Column::number("Memory", |point| size(point.metrics.memory)),
    Column::number("Read/s", |point| size(point.metrics.disk_read)),
    Column::number("Written/s", |point| size(point.metrics.disk_written)),
    Column::number("Received/s", |point| size(point.metrics.network_received)),
    Column::number("Sent/s", |point| size(point.metrics.network_sent)),
];

/// Prints the current metrics of VMs, sorted by CPU usage.
pub async fn vms(session: &Session, args: &TopArgs) -> Result<()> {
    let path = format!("/v1/projects/{}/figures", crate::client::path::segment(&session.project));
    let names = args.names.join(",");
    let pairs = (!names.is_empty()).then_some(("names", names.as_str()));
    let items = top(session, &(path + &query(pairs))).await?;

    for name in &args.names {
        if !items.iter().any(|item| field!(MetricSummary, name).equals(item, name)) {
            output::note(format!("there is no VM \"{name}\""));
        }
    }
    show(session, items, !args.names.is_empty(), "no VM is reporting metrics")
}

/// Prints the current metrics of nodes, sorted by CPU usage.
pub async fn nodes(session: &Session) -> Result<()> {
    let items = top(session, "/v1/figures").await?;
    show(session, items, false, "no node is reporting metrics")
}

/// Prints the last hour of metrics of one VM or node.
pub async fn print_last_hour<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    name: &str,
) -> Result<()> {
    let path = noun.path(&session.project, name) + "/figures";
    let metrics = session.client.get(&path).await?;
    if !session.is_table() {
        return session.report("", &metrics);
    }
    let MetricSeries { points, cpus, .. } = decode(&metrics)?;
    if points.is_empty() {
        output::note(format!("no metrics in the last hour for {}", noun.display_name(name)));
        return Ok(());
    }
    let samples: Vec<_> = points.into_iter().map(|metrics| Sample { metrics, cpus }).collect();
    output::line(table::list(SAMPLE_COLUMNS, &samples, now()))
}

async fn top(session: &Session, path: &str) -> Result<Vec<Value>> {
    let mut items = Page::fetch(session, path).await?.items;
    items.sort_by_cached_key(|item| std::cmp::Reverse(current(item).and_then(|now| now.cpu)));
    Ok(items)
}

/// The newest sample of a VM or node, if it is reporting metrics.
fn current(item: &Value) -> Option<MetricSample> {
    field!(MetricSummary, now?).decode(item).ok()
}

/// Prints the items. A table omits items without metrics unless they were `named`; JSON and YAML
/// include all.
fn show(session: &Session, mut items: Vec<Value>, named: bool, none: &str) -> Result<()> {
    if session.is_table() {
        items.retain(|item| named || current(item).is_some());
        if items.is_empty() {
            output::note(none);
            return Ok(());
        }
    }
    session.print_list(TOP_COLUMNS, &items)
}

/// Formats CPU usage, given in thousandths of a CPU, as a percentage of all `cpus`.
fn cpu_percent(cpu: Option<MilliCpu>, cpus: u32) -> String {
    let Some(MilliCpu(cpu)) = cpu else { return NONE.to_owned() };
    let cpus = u64::from(cpus);
    if cpus == 0 {
        return NONE.to_owned();
    }

    let tenths = cpu / cpus;
    if tenths < 100 {
        return format!("{}.{}%", tenths / 10, tenths % 10);
    }
    format!("{}%", (tenths + 5) / 10)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;
    use serde_json::json;

    use super::*;

    #[test]
    fn missing_metrics_are_not_shown_as_zero() {
        let item = json!({
            "name": "web", "cpus": 2, "memory_max": 2_147_483_648_u64,
            "trend": [],
            "now": {"time": "1970-01-01T00:00:00Z", "cpu": 1250,
                "memory": 1_048_576, "disk_read": 0, "disk_written": 4096},
        });
        expect![[r"
            NAME  CPU  CPUS  MEMORY    MAX  READ/S  WRITTEN/S  RECEIVED/S  SENT/S
            web   63%     2   1 MiB  2 GiB     0 B      4 KiB           -       -"]]
        .assert_eq(&table::list_json(TOP_COLUMNS, &[item], Time(0)));
    }

    #[test]
    fn small_shares_have_a_decimal() {
        let cpu_percent = |cpu: u64| cpu_percent(Some(MilliCpu(cpu)), 4);
        assert_eq!(
            [cpu_percent(0), cpu_percent(13), cpu_percent(399), cpu_percent(4000)],
            ["0.0%", "0.3%", "9.9%", "100%"]
        );
    }
}
