//! Alerting and dashboards: admission, and the decisions of the leader's alerting service.
//!
//! ```text
//!  rule ─▶ findings ─▶ evaluate ─▶ alerts ─▶ silence ─▶ notify ─▶ notifications
//! ```
//!
//! Alerts and the record of what each route has sent are in the store, so a new leader continues
//! where the old one stopped.
//!
//! `evaluate` decides how alerts change, and `notify` which notifications are due. To add a
//! built-in rule, list it in `built_in`.

pub mod built_in;
mod checks;
mod dashboard;
pub mod evaluate;
mod finding;
mod guests;
mod host_health;
mod impairments;
mod interruptions;
pub mod notify;
mod predictions;
pub mod problems;
pub mod quorum_loss;
pub mod route;
mod rule;
pub mod silence;
mod template;
mod validate;

pub use finding::Finding;
