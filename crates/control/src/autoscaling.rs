//! Templates and scaling groups.
//!
//! ```text
//!  metrics ─▶ signals ─▶ decide, vertical ─▶ #autoscaler ─▶ fleet ─▶ member VMs
//!  └───── evaluation: run by the autoscaler ─────┘          └─ the planner ─┘
//! ```
//!
//! The autoscaler only stores the desired size. The planner creates and removes members, and needs
//! no metrics.

pub(crate) mod alerts;
mod balancer;
mod check;
pub mod decide;
pub mod evaluation;
mod fleet;
pub mod group;
pub mod replay;
pub mod signals;
pub mod template;
mod vertical;

pub(crate) use fleet::plan;

/// Index of the groups that use a template: (`template`, template key). Set on a group's spec and
/// on its `#fleet`.
const TEMPLATE_INDEX: &str = "template";
/// Status section with the members of a group.
const FLEET: &str = "fleet";
