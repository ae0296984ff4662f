//! Settings that apply to the whole cluster.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::lease::UNSTATED_LENGTH;
use crate::units::Seconds;

/// The limits of [`ClusterSettings::ha_timeout_seconds`].
pub const HA_TIMEOUTS: RangeInclusive<u64> = 5..=300;

/// The largest [`ClusterSettings::ha_reserve`].
pub const HA_RESERVE_MAX: u32 = 8;

/// The key of the record with the [`ClusterSettings`].
pub const KEY: &str = "cluster/settings";

/// Response of `GET /v1/cluster/settings`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSettings {
    /// Every stopped VM keeps its CPUs and memory reserved on its node. It is off in a new cluster,
    /// and on in one that was created before cluster version 5.
    pub reserve_stopped_vms: bool,
    /// The traffic of managed networks and replicated pools passes between nodes through WireGuard.
    #[serde(default)]
    pub encrypt_overlay: bool,
    /// How long a node may be silent before its HA guests are frozen and their VMs fail over. It is
    /// 15 in a new cluster, and 5 in one that was created before cluster version 6.
    #[serde(default = "upgraded_ha_timeout")]
    pub ha_timeout_seconds: Seconds,
    /// Guests that connect through their host leave it only by `egress_links`, get no privileged
    /// source port, and reach neither storage, BMCs nor the cluster's ports. It is on in a new
    /// cluster, and off in one that was created before cluster version 7.
    #[serde(default)]
    pub restrict_egress: bool,
    /// The names of the hosts' links by which guests may leave. `default` stands for the link of the
    /// default route, and so does an empty list.
    #[serde(default)]
    pub egress_links: Vec<String>,
    /// HA guests migrate off a node that has lost a link, and restart elsewhere if it has lost their
    /// pool. It is on in a new cluster, and off in one that was created before cluster version 7.
    #[serde(default)]
    pub evacuate_impaired_nodes: bool,
    /// A start is refused if it would leave the HA VMs no room after the loss of this many hosts.
    #[serde(default)]
    pub ha_reserve: u32,
    /// What the console calls this cluster; empty if it has no name.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

impl ClusterSettings {
    /// Its HA timeout outlasts two elections.
    pub const NEW_CLUSTER: Self = Self {
        reserve_stopped_vms: false,
        encrypt_overlay: false,
        ha_timeout_seconds: Seconds(15),
        restrict_egress: true,
        evacuate_impaired_nodes: true,
        ha_reserve: 0,
        name: String::new(),
        egress_links: Vec::new(),
    };
    /// The settings of a cluster that has stored none.
    pub const UPGRADED_CLUSTER: Self = Self {
        reserve_stopped_vms: true,
        encrypt_overlay: false,
        ha_timeout_seconds: UNSTATED_LENGTH,
        restrict_egress: false,
        evacuate_impaired_nodes: false,
        ha_reserve: 0,
        name: String::new(),
        egress_links: Vec::new(),
    };
}

fn upgraded_ha_timeout() -> Seconds {
    UNSTATED_LENGTH
}

/// Body of `PATCH /v1/cluster/settings`. An omitted setting is unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClusterSettingsPatch {
    /// Whether every stopped VM keeps its CPUs and memory reserved on its node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve_stopped_vms: Option<bool>,
    /// Whether the traffic of managed networks and replicated pools is encrypted between nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypt_overlay: Option<bool>,
    /// How long a node may be silent before its VMs fail over: 5 to 300 seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ha_timeout_seconds: Option<Seconds>,
    /// Whether guests are kept from storage, BMCs, the cluster's ports and other links.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restrict_egress: Option<bool>,
    /// The names of the hosts' links by which guests may leave; `default` is that of the default
    /// route. It replaces the list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 32)]
    pub egress_links: Option<Vec<String>>,
    /// Whether HA guests leave a node that has lost a link or their pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evacuate_impaired_nodes: Option<bool>,
    /// The number of hosts for whose loss room is kept free, up to 8. With 0, no start is refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(maximum = 8)]
    pub ha_reserve: Option<u32>,
    /// What the console calls this cluster. An empty one removes the name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_length = 40)]
    pub name: Option<String>,
}
