//! `top` and `metrics`: current metrics of VMs and nodes, and those of the last hour.
//!
//! Requests use the deprecated `figures` paths, which servers of the previous release also serve.

use clap::Args;
use novacron_model::Bytes;
use serde_json::Value;

use crate::client::path::query;
use crate::failure::Result;
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::{Session, now};
use crate::table::{self, Column, NONE, seconds, text};

#[derive(Debug, Clone, Args)]
pub struct TopArgs {
    /// Show only these VMs [default: all VMs in the project]
    #[arg(value_name = "VM")]
    names: Vec<String>,
}

/// Columns of `top`: one row per VM or node.
const TOP_COLUMNS: &[Column] = &[
    Column::new("Name", |item, _| text(item, "/name")),
    Column::new("CPU", |item, _| share(&item["now"]["cpu"], &item["cpus"])).right(),
    Column::new("CPUs", |item, _| text(item, "/cpus")).right(),
    Column::new("Memory", |item, _| amount(&item["now"]["memory"])).right(),
    Column::new("Max", |item, _| amount(&item["memory_max"])).right(),
    Column::new("Read/s", |item, _| amount(&item["now"]["disk_read"])).right(),
    Column::new("Written/s", |item, _| amount(&item["now"]["disk_written"])).right(),
    Column::new("Received/s", |item, _| amount(&item["now"]["network_received"])).right(),
    Column::new("Sent/s", |item, _| amount(&item["now"]["network_sent"])).right(),
];

/// Columns of `metrics`: one row per sample.
const SAMPLE_COLUMNS: &[Column] = &[
    Column::new("Time", |point, _| seconds(&text(point, "/time"))),
    Column::new("CPU", |point, _| share(&point["cpu"], &point["cpus"])).right(),
    Column::new("Memory", |point, _| amount(&point["memory"])).right(),
    Column::new("Read/s", |point, _| amount(&point["disk_read"])).right(),
    Column::new("Written/s", |point, _| amount(&point["disk_written"])).right(),
    Column::new("Received/s", |point, _| amount(&point["network_received"])).right(),
    Column::new("Sent/s", |point, _| amount(&point["network_sent"])).right(),
];

/// Prints the current metrics of VMs, sorted by CPU usage.
pub async fn vms(session: &Session, args: &TopArgs) -> Result<()> {
    let path = format!("/v1/projects/{}/figures", crate::client::path::segment(&session.project));
    let names = args.names.join(",");
    let pairs = (!names.is_empty()).then_some(("names", names.as_str()));
    let items = top(session, &(path + &query(pairs))).await?;
    for name in args.names.iter().filter(|name| !items.iter().any(|item| item["name"] == **name)) {
        output::note(format!("there is no VM \"{name}\""));
    }
    show(session, items, !args.names.is_empty(), "no VM is reporting metrics")
}

/// Prints the current metrics of nodes, sorted by CPU usage.
pub async fn nodes(session: &Session) -> Result<()> {
    let items = top(session, "/v1/figures").await?;
    show(session, items, false, "no node is reporting metrics")
}

/// Prints the last hour of metrics of one VM or node.
pub async fn print_last_hour(session: &Session, noun: &ResourceKind, name: &str) -> Result<()> {
    let path = noun.path(&session.project, name) + "/figures";
    let metrics = session.client.get(&path).await?;
    let mut points: Vec<Value> =
        metrics["points"].as_array().map(Vec::as_slice).unwrap_or_default().to_vec();
    if session.is_table() && points.is_empty() {
        output::note(format!("no metrics in the last hour for {}", noun.display_name(name)));
        return Ok(());
    }
    for point in &mut points {
        point["cpus"] = metrics["cpus"].clone();
    }
    output::value(session.format, &metrics, || table::list(SAMPLE_COLUMNS, &points, now()))
}

async fn top(session: &Session, path: &str) -> Result<Vec<Value>> {
    let mut list = session.client.get(path).await?;
    let items = list.get_mut("items").and_then(Value::as_array_mut).map(std::mem::take);
    let mut items = items.unwrap_or_default();
    items.sort_by_key(|item| std::cmp::Reverse(item["now"]["cpu"].as_u64()));
    Ok(items)
}

/// Prints the items. A table omits items without metrics unless they were `named`; JSON and YAML
/// include all.
fn show(session: &Session, mut items: Vec<Value>, named: bool, none: &str) -> Result<()> {
    if session.is_table() {
        items.retain(|item| named || item["now"].is_object());
        if items.is_empty() {
            output::note(none);
            return Ok(());
        }
    }
    let value = Value::Array(items.clone());
    output::value(session.format, &value, || table::list(TOP_COLUMNS, &items, now()))
}

/// Formats CPU usage, given in thousandths of a CPU, as a percentage of all `cpus`.
fn share(cpu: &Value, cpus: &Value) -> String {
    let (Some(cpu), Some(cpus @ 1..)) = (cpu.as_u64(), cpus.as_u64()) else {
        return NONE.to_owned();
    };
    let tenths = cpu / cpus;
    if tenths < 100 {
        return format!("{}.{}%", tenths / 10, tenths % 10);
    }
    format!("{}%", (tenths + 5) / 10)
}

fn amount(bytes: &Value) -> String {
    bytes.as_u64().map_or_else(|| NONE.to_owned(), |bytes| Bytes(bytes).to_string())
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use novacron_model::Time;
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_not_known_is_no_zero() {
        let item = json!({
            "name": "web", "cpus": 2, "memory_max": 2_147_483_648_u64,
            "now": {"cpu": 1250, "memory": 1_048_576, "disk_read": 0, "disk_written": 4096},
        });
        expect![[r"
            NAME  CPU  CPUS  MEMORY    MAX  READ/S  WRITTEN/S  RECEIVED/S  SENT/S
            web   63%     2   1 MiB  2 GiB     0 B      4 KiB           -       -"]]
        .assert_eq(&table::list(TOP_COLUMNS, &[item], Time(0)));
    }

    #[test]
    fn small_shares_have_a_decimal() {
        let share = |cpu: u64| share(&json!(cpu), &json!(4));
        assert_eq!(
            [share(0), share(13), share(399), share(4000)],
            ["0.0%", "0.3%", "9.9%", "100%"]
        );
    }
}
