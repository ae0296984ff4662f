//! Settings that apply to the whole cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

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
}

impl ClusterSettings {
    pub const NEW_CLUSTER: Self = Self { reserve_stopped_vms: false, encrypt_overlay: false };
    /// The settings of a cluster that has stored none.
    pub const UPGRADED_CLUSTER: Self = Self { reserve_stopped_vms: true, encrypt_overlay: false };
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
}
