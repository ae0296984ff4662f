//! The shutdown of the whole cluster: first its guests, then its hosts.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::{Seconds, Time};

/// Body of `POST /v1/cluster/shutdown`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterShutdownRequest {
    /// How long a guest may take to shut down before it is powered off. Defaults to 60 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guest_timeout_seconds: Option<Seconds>,
    /// How long guests wait for those with a higher start order: at most one hour. After that, all
    /// shut down at once. Defaults to 3 minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub order_timeout_seconds: Option<Seconds>,
}

/// The progress of a shutdown. Writer: the leader; admission creates it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterShutdown {
    /// How long a guest may take to shut down.
    pub guest_timeout_seconds: Seconds,
    /// From this time on, no guest waits for another.
    pub order_ends_at: Time,
    /// What the shutdown is waiting for, or how it ended.
    pub summary: String,
    /// The guests that did not stop, and the hosts that stay on.
    #[serde(default)]
    pub warnings: Vec<String>,
}
