//! `novacron usage`: metered vCPU, memory and storage hours per project.

use std::path::PathBuf;

use clap::Args;
use novacron_model::tenancy::usage::{Consumption, UsageReport};
use novacron_model::{ProjectName, Time};

use crate::client::now;
use crate::client::path::query;
use crate::download;
use crate::failure::Result;
use crate::monitoring::history::{parse_time, scope_path};
use crate::session::Session;
use crate::table::{self, Column, text};

const COLUMNS: &[Column<Row>] = &[
    Column::new("From", |row| text(&row.start)),
    Column::new("Project", |row| text(&row.project)),
    Column::number("vCPU hours", |row| format!("{:.2}", row.used.vcpu_hours)),
    Column::number("Memory GiB hours", |row| format!("{:.2}", row.used.memory_gib_hours)),
    Column::number("Storage GiB hours", |row| format!("{:.2}", row.used.storage_gib_hours)),
];

/// The usage of one project in one period, or the total.
struct Row {
    start: String,
    project: Option<ProjectName>,
    used: Consumption,
}

fn format_report(report: &UsageReport) -> String {
    let mut rows: Vec<Row> = report
        .rows
        .iter()
        .map(|row| Row {
            start: row.start.to_string(),
            project: Some(row.project.clone()),
            used: row.used,
        })
        .collect();
    if rows.len() != 1 {
        rows.push(Row { start: "total".to_owned(), project: None, used: report.total });
    }
    table::list(COLUMNS, &rows, now())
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
    let path = format!("{}/usage{}", scope_path(session, args.all), query(pairs));

    if let Some(file) = &args.csv {
        return download::save(session, path, file, None).await;
    }
    session.print(&session.client.get(&path).await?, format_report)
}
