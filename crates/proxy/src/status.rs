//! What a proxy reports about itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::config::Blocked;

/// The upper bounds of the request duration histogram, in microseconds.
pub const DURATION_BUCKETS: [u64; 12] = [
    1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000,
    10_000_000,
];

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub pid: u32,
    pub open_connections: u64,
    pub counters: Counters,
    pub targets: Vec<TargetStatus>,
    /// Automatic bans.
    pub bans: Vec<Blocked>,
    /// The requested part of the access log, oldest first.
    pub log: Vec<LogEntry>,
}

/// Totals since the process started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    pub connections: u64,
    /// Responses by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    pub retries: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// Requests per bucket of [`DURATION_BUCKETS`]; not cumulative.
    pub durations: [u64; DURATION_BUCKETS.len()],
    pub duration_micros: u64,
    /// Connections and requests that the protection rejected, by reason.
    pub rejected: BTreeMap<String, u64>,
}

impl Counters {
    pub(crate) fn merge(&mut self, other: Self) {
        self.connections += other.connections;
        self.retries += other.retries;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.duration_micros = self.duration_micros.saturating_add(other.duration_micros);
        self.responses.iter_mut().zip(other.responses).for_each(|(sum, count)| *sum += count);
        self.durations.iter_mut().zip(other.durations).for_each(|(sum, count)| *sum += count);
        for (reason, count) in other.rejected {
            *self.rejected.entry(reason).or_default() += count;
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetStatus {
    pub id: String,
    pub health: Health,
    /// Why it is not healthy.
    pub reason: Option<String>,
    /// Open requests or connections.
    pub active: u64,
    pub total: u64,
    pub failures: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// No check has passed yet.
    #[default]
    Pending,
    Healthy,
    Unhealthy,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogEntry {
    pub sequence: u64,
    /// When it ended, in milliseconds since the Unix epoch.
    pub time: i64,
    pub client: String,
    pub method: String,
    pub host: String,
    pub path: String,
    pub status: u16,
    /// The target's name.
    pub target: String,
    pub sent_bytes: u64,
    pub duration_micros: u64,
    /// Why the protection rejected it.
    pub rejection_reason: Option<String>,
}

/// Selects the most recent entries of the access log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    /// Only entries with a higher sequence number.
    pub after: u64,
    pub limit: usize,
}
