//! Metrics, events and the audit log.

pub mod audit;
pub mod event;
pub mod history;
pub mod metrics;
pub mod query;
