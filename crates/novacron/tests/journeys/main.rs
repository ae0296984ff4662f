//! End-to-end tests of the built binary with real guests, in one module per area.
//!
//! `make test` runs the smoke set that `.config/nextest.toml` lists; `make nightly AREA=NAME` runs
//! a whole module.

#![expect(clippy::unwrap_used, reason = "a panic shows where a test failed")]

mod automation;
mod autoscaling;
mod backup;
mod cluster;
mod compute;
mod containers;
mod hosts;
mod hyperv;
mod identity;
mod import;
mod integrity;
mod large;
mod metrics;
mod migration;
mod monitoring;
mod network;
mod node;
mod release;
mod replication;
mod san;
mod sites;
mod storage;
mod support;
mod validation;
mod vsphere;
mod xen;
