//! Nodes, cluster membership and leases.

pub(crate) mod baseline;
pub(crate) mod conditions;
pub(crate) mod eviction;
pub(crate) mod frozen_guests;
pub(crate) mod host_command;
pub(crate) mod host_report;
pub mod lease;
pub(crate) mod lease_pause;
pub(crate) mod rejoin;
pub(crate) mod rpc;
pub(crate) mod stop_guests;
