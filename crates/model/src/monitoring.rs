//! Metrics, events and the audit log.

pub mod audit;
pub mod chain;
pub mod event;
pub mod history;
pub mod metrics;
