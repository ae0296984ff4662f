//! Metrics, alerts, traces and anomalies.

mod alerts;
mod receiver;
mod traces;
