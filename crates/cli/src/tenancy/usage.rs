//! `novacron usage`: metered vCPU, memory and storage hours per project.

use std::path::PathBuf;

use clap::Args;
use novacron_model::Time;
use serde_json::{Value, json};

use crate::client::path::query;
use crate::failure::Result;
use crate::monitoring::history::{parse_time, place};
use crate::session::{Session, now};
use crate::table::{self, Column, text};
use crate::{download, output};

const COLUMNS: &[Column] = &[
    Column::new("From", |row, _| text(row, "/start")),
    Column::new("Project", |row, _| text(row, "/project")),
    Column::new("vCPU hours", |row, _| hours(row, "vcpu_hours")).right(),
    Column::new("Memory GiB hours", |row, _| hours(row, "memory_gib_hours")).right(),
    Column::new("Storage GiB hours", |row, _| hours(row, "storage_gib_hours")).right(),
];

fn hours(row: &Value, of: &str) -> String {
    format!("{:.2}", row["used"][of].as_f64().unwrap_or_default())
}

#[derive(Debug, Clone, Args)]
pub struct UsageArgs {
    /// Start of the report: a duration (7d) or 2026-01-01 [default: the first of the month]
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    since: Option<Time>,
    /// End of the report (exclusive)
    #[arg(long, value_name = "WHEN", value_parser = parse_time)]
    until: Option<Time>,
    /// Period that each row covers, in UTC
    #[arg(long, value_parser = ["hour", "day", "month"], default_value = "month")]
    by: String,
    /// Include all projects, even deleted ones
    #[arg(long)]
    all: bool,
    /// Write the report as CSV to this file, or - for stdout
    #[arg(long, value_name = "FILE")]
    csv: Option<PathBuf>,
}

pub async fn run(session: &Session, args: &UsageArgs) -> Result<()> {
    let [since, until] = [args.since, args.until].map(|time| time.map(|time| time.to_string()));
    let format = args.csv.as_ref().map(|_| "csv");
    let pairs = [
        ("since", since.as_deref()),
        ("until", until.as_deref()),
        ("by", Some(&args.by)),
        ("format", format),
    ];
    let pairs = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let path = format!("{}/usage{}", place(session, args.all), query(pairs));
    if let Some(file) = &args.csv {
        return download::save(session, path, file, None).await;
    }
    let report = session.client.get(&path).await?;
    let mut rows = report["rows"].as_array().cloned().unwrap_or_default();
    if rows.len() != 1 {
        rows.push(json!({"start": "total", "used": report["total"]}));
    }
    output::value(session.format, &report, || table::list(COLUMNS, &rows, now()))
}
