//! Metrics, events and the audit log.

pub(crate) mod metrics;
mod series;
