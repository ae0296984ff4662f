//! The status of the cluster CA.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::Time;

/// Response of `GET /v1/cluster/ca`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CaStatus {
    /// The SHA-256 fingerprint of the CA with which the responding node issues certificates.
    pub fingerprint: String,
    /// When the last rotation finished; absent if there has been none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotated_at: Option<Time>,
    /// A rotation is running or was interrupted. Until one finishes, members may trust an earlier
    /// CA, and no node can join.
    pub rotating: bool,
}
