//! Metrics, alerts, traces and anomalies.

mod alerts;
mod noisy_neighbour;
mod receiver;
mod traces;
