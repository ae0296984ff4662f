//! Live data of a load balancer. It is read from the proxy and never stored.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::Time;

/// The number of access log entries that a proxy keeps.
pub const LOG_ENTRIES_MAX: u64 = 1000;

/// Selects the most recent entries of the access log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TrafficQuery {
    /// Only entries with a higher sequence number.
    pub log_after: u64,
    pub log_limit: u64,
}

/// Counters since the proxy started, and its current state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = LoadBalancerTraffic)]
pub struct Traffic {
    pub time: Time,
    pub open_connections: u64,
    pub connections: u64,
    pub requests: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    pub retries: u64,
    /// Connections and requests that the protection rejected.
    pub rejected: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub targets: Vec<TargetTraffic>,
    /// The deny list, then the automatic bans.
    pub blocked: Vec<BlockedSource>,
    /// The most recent entries of the access log, oldest first.
    pub log: Vec<AccessLogEntry>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TargetTraffic {
    pub vm: String,
    pub backend: String,
    /// Open requests or connections.
    pub active: u64,
    pub total: u64,
    pub failures: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BlockedSource {
    pub source: String,
    /// `deny_list`, or the violation that caused the ban.
    pub reason: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}

/// A request, or a TCP connection or UDP session that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AccessLogEntry {
    /// Increases by one with each entry, until the proxy restarts.
    pub sequence: u64,
    pub time: Time,
    pub client: String,
    /// The HTTP method, `TCP` or `UDP`; empty for a rejection outside of a valid request.
    pub method: String,
    pub host: String,
    /// Without the query, which may hold secrets.
    pub path: String,
    /// 0 without an HTTP response.
    pub status: u16,
    /// The VM that served it; empty if none did.
    pub vm: String,
    pub sent_bytes: u64,
    pub duration_us: u64,
    /// Why the flood protection rejected it. At most 10 rejections per second are logged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejection_reason: Option<String>,
}
