//! Metrics: the store, queries across the cluster, the Prometheus API and external servers.

mod cluster;
mod fixture;
mod prometheus_api;
mod remote;
mod store;
