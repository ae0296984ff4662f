//! `lb traffic` and `lb logs`: live data from a load balancer's proxy.

use std::time::Duration;

use clap::Args;
use novacron_model::network::balancer::traffic::{AccessLogEntry, LOG_ENTRIES_MAX, Traffic};
use serde_json::{Value, json};

use super::NOUN;
use crate::client::now;
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::Result;
use crate::output;
use crate::session::Session;
use crate::table::{Column, detail_view, lines, seconds, size, text};

const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

const COLUMNS: &[Column<Traffic>] = &[
    Column::detail("Connections", |traffic| {
        format!("{} open, {} in total", traffic.open_connections, traffic.connections)
    }),
    Column::detail("Requests", |traffic| {
        format!(
            "{}, with {} errors and {} retries",
            traffic.requests, traffic.errors, traffic.retries
        )
    }),
    Column::detail("Rejected", |traffic| traffic.rejected.to_string()),
    Column::detail("Received", |traffic| size(novacron_model::Bytes(traffic.received_bytes))),
    Column::detail("Sent", |traffic| size(novacron_model::Bytes(traffic.sent_bytes))),
    Column::detail("Targets", |traffic| {
        lines(traffic.targets.iter().map(|target| {
            let counts = format!(
                "{} active, {} in total, {} failed",
                target.active, target.total, target.failures
            );
            format!("{} ({}): {counts}", target.vm, target.backend)
        }))
    }),
    Column::detail("Blocked", |traffic| {
        lines(traffic.blocked.iter().map(|block| {
            let until = block.until.map(|until| format!(" until {}", seconds(until)));
            format!(
                "{} ({}){}",
                block.source,
                block.reason.replace('_', " "),
                until.unwrap_or_default()
            )
        }))
    }),
];

async fn fetch(session: &Session, name: &str, after: u64, limit: u64) -> Result<Value> {
    let path = NOUN.path(&session.project, name);
    session.client.get(&format!("{path}/traffic?log_after={after}&log_limit={limit}")).await
}

pub(super) async fn show(session: &Session, name: &str) -> Result<()> {
    let response = fetch(session, name, 0, 0).await?;
    session.print(&response, |traffic: &Traffic| detail_view(COLUMNS, traffic, now()))
}

#[derive(Debug, Clone, Args)]
pub struct AccessLogArgs {
    /// Name of the load balancer
    #[arg(value_name = "LB")]
    name: String,
    /// Keep printing new entries
    #[arg(short, long)]
    follow: bool,
    /// Number of recent entries to print
    #[arg(long, value_name = "N", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=LOG_ENTRIES_MAX))]
    tail: u64,
}

impl AccessLogArgs {
    pub(super) async fn run(self, session: &Session) -> Result<()> {
        let mut after = 0;
        let mut limit = self.tail;
        loop {
            let traffic: Traffic = decode(&fetch(session, &self.name, after, limit).await?)?;
            for entry in &traffic.log {
                if after > 0 && entry.sequence > after + 1 {
                    output::note(format!("{} entries were skipped", entry.sequence - after - 1));
                }
                after = entry.sequence;
                output::streamed(session.format, &json!(entry), || format_entry(entry))?;
            }
            if !self.follow {
                return Ok(());
            }
            limit = LOG_ENTRIES_MAX;
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }
}

fn format_entry(entry: &AccessLogEntry) -> String {
    let AccessLogEntry { client, method, host, path, sent_bytes, duration_us, .. } = entry;
    let status = text(&Some(entry.status).filter(|status| *status != 0));
    let rejection = entry.rejection_reason.as_ref().map(|reason| format!(" rejected: {reason}"));
    one_line(&format!(
        "{} {client} {} {} {status} {} {sent_bytes} B {}.{} ms{}",
        seconds(entry.time),
        text(method),
        text(&format!("{host}{path}")),
        text(&entry.vm),
        duration_us / 1000,
        duration_us / 100 % 10,
        rejection.unwrap_or_default(),
    ))
}
