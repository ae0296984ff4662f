//! Rebalancing: how unevenly nodes are allocated, and which VMs to migrate.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::error::Error;
use crate::meta::ObjectRef;
use crate::name::Name;

/// A plan of migrations that evens out node load. A node's load is the larger of its allocated CPU
/// and memory fractions; the imbalance is the mean absolute deviation of the loads. All values are
/// in thousandths.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Balance {
    /// One-sentence summary.
    pub summary: String,
    /// The imbalance when this was proposed.
    pub before: u32,
    /// The predicted imbalance after all moves.
    pub predicted: u32,
    /// The measured imbalance after the last move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub measured: Option<u32>,
    /// The moves, in execution order.
    pub moves: Vec<Move>,
}

/// One migration of a balancing plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Move {
    pub vm: ObjectRef,
    pub from: Name,
    pub to: Name,
    /// The predicted imbalance after this move.
    pub predicted: u32,
    /// The migration task, once it has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<Uuid>,
    /// Why the migration was rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<Error>,
}
