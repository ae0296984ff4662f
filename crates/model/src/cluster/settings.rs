//! Settings that apply to the whole cluster.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::lease::UNSTATED_LENGTH;
use crate::units::Seconds;

/// The limits of [`ClusterSettings::ha_timeout_seconds`].
pub const HA_TIMEOUTS: RangeInclusive<u64> = 5..=300;

/// The key of the record with the [`ClusterSettings`].
pub const KEY: &str = "cluster/settings";

/// Response of `GET /v1/cluster/settings`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
}

impl ClusterSettings {
    /// Its HA timeout outlasts two elections.
    pub const NEW_CLUSTER: Self = Self {
        reserve_stopped_vms: false,
        encrypt_overlay: false,
        ha_timeout_seconds: Seconds(15),
    };
    /// The settings of a cluster that has stored none.
    pub const UPGRADED_CLUSTER: Self = Self {
        reserve_stopped_vms: true,
        encrypt_overlay: false,
        ha_timeout_seconds: UNSTATED_LENGTH,
    };
}

fn upgraded_ha_timeout() -> Seconds {
    UNSTATED_LENGTH
}

/// Body of `PATCH /v1/cluster/settings`. An omitted setting is unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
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
}
